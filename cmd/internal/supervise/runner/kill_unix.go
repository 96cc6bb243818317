//go:build unix

package runner

import (
	"os"

	"golang.org/x/sys/unix"
)

// killAll sends SIGKILL to the group and to every descendant of this process except spared. It
// reports false if the processes could not be listed.
//
// The children of a killed process move to a subreaper, where the current pass may have looked
// already. So killAll repeats the search for as long as it finds new processes.
func killAll(group, spared int) (complete bool) {
	const maxPasses = 100 // The caller must handle its other events too.
	_ = unix.Kill(-group, unix.SIGKILL)
	known := map[int]bool{spared: true}
	for range maxPasses {
		before := len(known)
		complete = visitDescendants(group, func(pid int) {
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

// descendants returns the running members of the group and the running descendants of this process,
// except spared. If complete is false, further processes may be running.
func descendants(group, spared int) (living []procStat, complete bool) {
	complete = visitDescendants(group, func(pid int) {
		if s, err := readStat(pid); err == nil && pid != spared && s.running() {
			living = append(living, s)
		}
	})
	return living, complete
}

// scanDescendants is visitDescendants for a kernel that cannot list the children of a process. It
// reads the status of every process on the machine.
func scanDescendants(group int, visit func(pid int)) (complete bool) {
	parents := make(map[int]int)
	groups := make(map[int]int)
	complete = scanProcesses(func(s procStat) {
		parents[s.pid] = s.ppid
		groups[s.pid] = s.pgrp
	})
	self := os.Getpid()
	for pid, pgrp := range groups {
		if pgrp == group || isDescendant(pid, self, parents) {
			visit(pid)
		}
	}
	return complete
}

// isDescendant is like hasAncestor, for a table of the parents of all processes.
func isDescendant(pid, ancestor int, parents map[int]int) bool {
	return reachesAncestor(pid, ancestor, len(parents), func(child int) int { return parents[child] })
}
