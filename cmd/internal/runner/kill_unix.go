//go:build unix

package runner

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// killAll sends SIGKILL to the group and to every descendant of this process except spared. It
// returns the results of descendants. Processes that are forked meanwhile are killed by the next
// call.
func killAll(group, spared int) (living []procStat, complete bool) {
	_ = unix.Kill(-group, unix.SIGKILL)
	living, complete = descendants(group, spared)
	for _, s := range living {
		_ = unix.Kill(s.pid, unix.SIGKILL)
	}
	return living, complete
}

// descendants returns the running members of the group and the running descendants of this process,
// except spared. It includes the descendants of zombies. If complete is false, the list of
// processes could not be read, and further processes may be running.
func descendants(group, spared int) (living []procStat, complete bool) {
	parents := make(map[int]int)
	complete = scanProcesses(func(s procStat) {
		parents[s.pid] = s.ppid
		if s.running() {
			living = append(living, s)
		}
	})
	self := os.Getpid()
	return slices.DeleteFunc(living, func(s procStat) bool {
		if s.pid == self || s.pid == spared {
			return true
		}
		return s.pgrp != group && !isDescendant(s.pid, self, parents)
	}), complete
}

// isDescendant reports whether pid descends from ancestor. The table is not an atomic snapshot and
// may contain a cycle, so the number of steps is limited.
func isDescendant(pid, ancestor int, parents map[int]int) bool {
	for range len(parents) {
		parent, ok := parents[pid]
		if !ok || parent == 0 {
			return false
		}
		if parent == ancestor {
			return true
		}
		pid = parent
	}
	return false
}
