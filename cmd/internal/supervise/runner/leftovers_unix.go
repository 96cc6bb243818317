//go:build unix

package runner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// leftovers describes the processes that remain in the group of a command that has succeeded. They
// are work that the command has forgotten to wait for, so they keep the lock.
type leftovers struct {
	exitedAt  time.Duration
	members   []procStat // The result of the latest search.
	searchDue time.Duration
	found     bool // They have outlived the command by more than a moment.
	reported  bool
}

// awaitLeftovers postpones the release while the command's group has a process. It stops those of a
// server instead, because nothing checks their health.
func (s *supervisor) awaitLeftovers() {
	const patience = 3 * time.Second
	waited := leaseclock.Now() - s.leftovers.exitedAt
	if waited < machine.Spread || !s.hasLeftovers() { // At first, a daemon may be about to leave the group.
		return
	}
	s.leftovers.found = true
	switch {
	case s.common.cfg.IsServer:
		s.common.post(machine.Event{Kind: machine.Stop})
		return
	case waited >= patience && !s.leftovers.reported:
		s.leftovers.reported = true
		go s.common.cfg.Warn(fmt.Errorf("the command has exited, but its background processes keep the lock: %s; "+
			`end the script with "wait", or start a daemon with "setsid"`, describeProcesses(s.leftovers.members)))
	}
	s.common.post(machine.Event{Kind: machine.InUse})
}

// hasLeftovers reports whether the command's group has a process. It lends the terminal to those that
// have stopped, because only the command's own stops are reported.
func (s *supervisor) hasLeftovers() bool {
	const searchInterval = time.Second
	l, group := &s.leftovers, s.guard.group.ID
	if len(l.members) > 0 && leaseclock.Now() < l.searchDue {
		if now, err := readStat(l.members[0].pid); err == nil && now.pgrp == group && now.running() {
			return true
		}
	}
	l.searchDue = leaseclock.Now() + searchInterval
	l.members = s.groupMembers()
	if len(l.members) == 0 { // One search can miss a process whose parent exits meanwhile.
		l.members = s.groupMembers()
	}
	hasStopped := slices.ContainsFunc(l.members, func(p procStat) bool { return p.state == 'T' })
	if hasStopped && s.jobControl.terminal.lend(group) {
		s.guard.signal(unix.SIGCONT)
	}
	return len(l.members) > 0
}

func (s *supervisor) groupMembers() []procStat {
	group := s.guard.group
	processes, _ := descendants(group.ID, group.Guard)
	return slices.DeleteFunc(processes, func(p procStat) bool { return p.pgrp != group.ID })
}

// describeProcesses names the first few processes.
func describeProcesses(processes []procStat) string {
	const maxNames = 5
	var names []string
	for _, p := range processes[:min(len(processes), maxNames)] {
		name := cmp.Or(strings.TrimSpace(readProc(p.pid, "comm")), "a process")
		names = append(names, fmt.Sprintf("%s (pid %d)", name, p.pid))
	}
	if len(processes) > maxNames {
		names = append(names, fmt.Sprint(len(processes)-maxNames, " more"))
	}
	return strings.Join(names, ", ")
}
