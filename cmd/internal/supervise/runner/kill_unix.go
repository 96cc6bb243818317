//go:build unix

package runner

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// killer carries out the action KillAll.
type killer struct {
	began    time.Time
	reported bool
}

// kill calls killAll. Once at most, it returns an error about a process that may survive.
func (k *killer) kill(group, root int) error {
	const patience, maxSurvivors = time.Second, 5
	k.began = cmp.Or(k.began, time.Now())
	complete := killAll(group, root)
	if k.reported || time.Since(k.began) < patience {
		return nil
	}
	k.reported = true
	if !complete {
		return errors.New("cannot read /proc, " +
			"so processes that have left the command's group may outlive its lock: " +
			"check that /proc is mounted, and the limits of open files and memory")
	}
	var errs []error
	survivors, _ := descendants(group, root)
	for _, s := range survivors[:min(len(survivors), maxSurvivors)] {
		remedy := "check whether it hangs on a disk"
		if errors.Is(unix.Kill(s.pid, 0), unix.EPERM) {
			remedy = `end it as root, and next time use "sudo dmutex lock" or grant CAP_KILL`
		}
		errs = append(errs, fmt.Errorf("cannot kill process %d (%q), so it can run beside the next holder: %s",
			s.pid, strings.TrimSpace(readProc(s.pid, "comm")), remedy))
	}
	return errors.Join(errs...)
}

// killAll sends SIGKILL to the group and to every descendant of root. It reports false if the
// processes could not be listed.
//
// The children of a killed process move to a subreaper, where the current pass may have looked
// already. So killAll repeats the search for as long as it finds new processes.
func killAll(group, root int) (complete bool) {
	const maxPasses = 100 // The caller must handle its other events too.
	_ = unix.Kill(-group, unix.SIGKILL)
	known := make(map[int]bool)
	for range maxPasses {
		before := len(known)
		complete = visitDescendants(group, root, func(pid int) {
			if !known[pid] {
				known[pid] = true
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		})
		if len(known) == before {
			break
		}
	}
	return complete
}

// descendants returns the running members of the group and the running descendants of root,
// except for each dead man's switch. If complete is false, further processes may be running.
func descendants(group, root int) (living []procStat, complete bool) {
	complete = visitDescendants(group, root, func(pid int) {
		if s, err := readStat(pid); err == nil && s.running() && !isDeadman(pid) {
			living = append(living, s)
		}
	})
	return living, complete
}

// scanDescendants is visitDescendants for a kernel that cannot list the children of a process. It
// reads the status of every process on the machine.
func scanDescendants(group, root int, visit func(pid int)) (complete bool) {
	parents := make(map[int]int)
	groups := make(map[int]int)
	complete = scanProcesses(func(s procStat) {
		parents[s.pid] = s.ppid
		groups[s.pid] = s.pgrp
	})
	for pid, pgrp := range groups {
		if pgrp == group || isDescendant(pid, root, parents) {
			visit(pid)
		}
	}
	return complete
}

// isDescendant is like hasAncestor, for a table of the parents of all processes.
func isDescendant(pid, ancestor int, parents map[int]int) bool {
	return reachesAncestor(pid, ancestor, len(parents), func(child int) int { return parents[child] })
}
