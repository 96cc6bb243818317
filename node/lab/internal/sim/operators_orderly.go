package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// This file contains the operators who follow the guide. They start the new hosts, give the list to
// one member after the other, wait until the change is complete, and switch the removed hosts off.
// Clients keep their first list.

// changeInOrder makes one change, and then schedules the next one.
func (s *operators) changeInOrder() {
	list := s.drawList()
	opt := &s.opt.Change
	// Fewer than three members cannot grant locks while one of them restarts.
	tooFew := opt.Restart > 0 && len(list) < 3
	if s.history.latest == nil || !s.ready() || tooFew {
		s.next()
		return
	}
	before := s.history.latest.Names()
	s.stats.Edits++
	s.trace("NEW LIST %v instead of %v", list, before)
	leaving := without(before, list)
	if 2*len(leaving) < len(before) && chance(s.rand, opt.Dead) {
		for _, name := range leaving {
			s.switchOff(s.byName[name])
		}
	}
	next := settings{peers: list, ttl: s.opt.TTL}
	for _, name := range without(list, before) {
		p := s.byName[name]
		if chance(s.rand, 0.5) {
			s.wipe(p)
		}
		s.give(p, next, byReload)
	}
	running := slices.DeleteFunc(before, func(name string) bool { return s.byName[name].down })
	s.rand.Shuffle(len(running), func(i, j int) { running[i], running[j] = running[j], running[i] })
	s.rollOut(next, running)
}

// rollOut gives the settings to the named members, one after the other. It restarts a member only
// while all other nodes are ready.
func (s *operators) rollOut(next settings, names []string) {
	if len(names) == 0 {
		s.awaitChange(next.peers, s.now.add(convergedWithin*s.opt.TTL))
		return
	}
	s.after(upTo(s.rand, s.opt.TTL/4), func() {
		how := s.drawMethod()
		safe := how == byReload || s.ready()
		if !s.quiet && safe {
			s.give(s.byName[names[0]], next, how)
			names = names[1:]
		}
		if !s.quiet {
			s.rollOut(next, names)
		}
	})
}

// awaitChange waits until the listed hosts are the settled voters, and switches the others off.
func (s *operators) awaitChange(list []string, deadline moment) {
	switch {
	case s.quiet:
	case s.repair.reached(list):
		for _, p := range s.hosts() {
			if !slices.Contains(list, p.name) {
				p.sayGoodbye()
				s.switchOff(p)
			}
		}
		s.next()
	case s.now > deadline:
		s.report(&Violation{
			Kind: "converged",
			Text: fmt.Sprintf(
				"an orderly change to %v has stalled at %s", list, describeConfiguration(s.history.latest)),
		})
	default:
		s.after(s.opt.TTL/8, func() { s.awaitChange(list, deadline) })
	}
}

// ready reports whether every running machine has ended its startup wait, and the other nodes know
// it.
func (s *operators) ready() bool {
	wait := s.opt.TTL*node.Duration(million+s.opt.Drift)/node.Duration(million-s.opt.Drift) + s.opt.TTL/2
	return !slices.ContainsFunc(s.procs, func(p *process) bool {
		settled := p.core != nil && !p.stopping && s.now >= p.began.add(wait)
		return !p.down && !settled
	})
}
