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

// leftovers describes the background work of a command that has succeeded: the processes that it has
// forgotten to wait for, and that are no daemons. They keep the lock.
type leftovers struct {
	exitedAt  time.Duration
	members   []procStat // The result of the latest search.
	searchDue time.Duration
	borrower  int // The group that was last given the terminal. At first, it is the command's.
	reported  bool
	stopped   bool // They belong to a server.
}

// awaitLeftovers postpones the release while there is background work, and reports whether there may be
// any. It stops that of a server instead, because nothing checks its health.
func (s *supervisor) awaitLeftovers() bool {
	const patience = 3 * time.Second
	waited := leaseclock.Now() - s.leftovers.exitedAt
	switch {
	case s.common.cfg.LeavesBackground:
		return false
	case waited < machine.Spread: // A daemon may be about to detach itself.
	case !s.hasLeftovers():
		return false
	case s.common.cfg.IsServer:
		s.leftovers.stopped = true
		s.common.post(machine.Event{Kind: machine.Stop})
		return true
	case waited >= patience && !s.leftovers.reported:
		s.leftovers.reported = true
		go s.common.cfg.Warn(fmt.Errorf("the command has exited, but its background processes keep the lock: %s; "+
			"it is released when they end; %s", describeProcesses(s.leftovers.members), BackgroundAdvice))
	}
	s.common.post(machine.Event{Kind: machine.InUse})
	return true
}

// hasLeftovers reports whether there is background work.
func (s *supervisor) hasLeftovers() bool {
	const searchInterval = time.Second
	l, group := &s.leftovers, s.guard.group
	if len(l.members) > 0 && leaseclock.Now() < l.searchDue {
		if now, err := readStat(l.members[0].pid); err == nil && now.running() && !daemonsOf(group)(now) {
			return true
		}
	}
	l.searchDue = leaseclock.Now() + searchInterval
	l.members = backgroundWork(group)
	if len(l.members) == 0 { // One search can miss a process whose parent exits meanwhile.
		l.members = backgroundWork(group)
	}
	s.shareTerminal()
	return len(l.members) > 0
}

// shareTerminal lends the terminal to the group of a process that has stopped, because only the command's
// own stops are reported. It takes the terminal back when that group has ended, or another one needs it.
func (s *supervisor) shareTerminal() {
	l, terminal := &s.leftovers, s.jobControl.terminal
	stopped := slices.IndexFunc(l.members, func(p procStat) bool { return p.state == 'T' })
	isInUse := slices.ContainsFunc(l.members, func(p procStat) bool { return p.pgrp == l.borrower })
	if stopped >= 0 || !isInUse {
		terminal.reclaim(l.borrower)
	}
	if stopped >= 0 && terminal.lend(l.members[stopped].pgrp) {
		l.borrower = l.members[stopped].pgrp
		_ = unix.Kill(-l.borrower, unix.SIGCONT)
	}
}

func backgroundWork(group Group) []procStat {
	processes, _ := descendants(group.ID, group.Guard)
	return slices.DeleteFunc(processes, daemonsOf(group))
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
