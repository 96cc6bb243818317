package sim

import (
	"fmt"
	"math"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// This file checks what watchers are told. These conditions hold at all times:
//
//   - Each holder that is shown has reported that it holds the lock. At the time of that report, no
//     other node had a conflicting lease.
//   - The holders that are shown together do not conflict.
//   - A member has named each of them in an answer that arrived within 3/4 of a lease TTL.
//
// On a healthy cluster, a view also equals the true holders, except for recent changes.

// tenure describes a request that has held its lock.
type tenure struct {
	node string
	name string // The internal name of the lock, share or slot.
	last moment // The latest time at which the request is known to have held the lock.
}

// bound returns by how much a view may lag behind the true holders on a healthy cluster. It covers
// one renewal of the watch on a slow clock, and the messages from the holder to the watcher.
func (s *watchers) bound() node.Duration { return 3*s.opt.TTL/4 + 4*s.opt.longestDelay() }

func (s *watchers) violate(p *process, format string, args ...any) {
	s.report(&Violation{Kind: "watch", Text: p.name + " " + fmt.Sprintf(format, args...)})
}

// sent records a message in which a request reports that it holds its lock.
func (s *watchers) sent(p *process, m *node.Message) {
	if !reportsHolding(m) || s.opt.Kinds.Watchers == 0 {
		return
	}
	if t := s.tenures[m.ID]; t != nil {
		t.last = s.now
		return
	}
	name := m.Lock
	s.tenures[m.ID] = &tenure{node: p.name, name: name, last: s.now}
	s.announced = append(s.announced, &claim{
		target:    targetOf(name),
		who:       p.name,
		clock:     &p.clock,
		deadline:  math.MaxInt64,
		announced: true,
		counts:    func() quorum.Set { return p.counts(name) },
	})
}

// reportsHolding reports whether a message states that its request holds the lock.
func reportsHolding(m *node.Message) bool {
	if m.Type == node.MsgRequest {
		return m.Holding
	}
	return m.Type == node.MsgValidateReply && m.State == node.StateHolding
}

// received records the holders in a member's answer.
func (s *watchers) received(p *process, m *node.Message) {
	if m.Type != node.MsgWatchReply || p.view(m.Lock) == nil {
		return
	}
	for _, g := range m.Report.List[0].Grants {
		if g.Holds {
			p.view(m.Lock).heard[g.ID] = p.now()
		}
	}
}

// noteHeld records that a request has held its lock until now.
func (s *watchers) noteHeld(c *call) {
	if t := s.tenures[c.request]; t != nil {
		t.last = s.now
	}
}

// checkStep checks a process after an input.
func (s *watchers) checkStep(p *process, now node.Instant) {
	for _, c := range s.announced {
		if parsed, _ := node.ParseLockName(c.lock); parsed.Role != node.RoleTurn {
			c.cluster = p.cluster()
			s.report(s.exclusion.check(s.now, c))
		}
	}
	s.announced = s.announced[:0]
	s.checkAnswerAges(p, now)
}

// checkAnswerAges checks that a recent answer has named each holder that a process shows.
//
// The simulator drops inputs that have become obsolete, for example during a pause. The core has
// not learned the time in that case, so its timers are still due. The check runs after they have
// fired.
func (s *watchers) checkAnswerAges(p *process, now node.Instant) {
	if p.closing || p.core.NextTick() <= now {
		return
	}
	ttl := p.core.LeaseTTL()
	for _, v := range p.views {
		for i := range v.holders {
			v.ttl = max(v.ttl, ttl)
			if age := now.Sub(v.heard[v.holders[i].ID]); age > 3*v.ttl/4 {
				s.violate(p, "shows %v, but no answer of the last %s has named holder %d", v, seconds(age), i+1)
			}
		}
	}
}

// checkHolders checks that the holders in an event have held what the event says.
func (s *watchers) checkHolders(p *process, e *node.Event) {
	var shown []target
	for _, h := range e.Holders {
		t := s.tenures[h.ID]
		claimed := target{e.Lock, h.Shared, h.Slot}
		switch {
		case t == nil || t.node != h.Node || targetOf(t.name) != claimed:
			s.violate(p, "shows %s#%d as a holder of %q, which that request has never held",
				h.Node, h.ID.Counter, claimed.lock)
		case slices.ContainsFunc(shown, claimed.conflicts):
			s.violate(p, "shows the conflicting holders %s", describeHolders(e.Holders))
		}
		shown = append(shown, claimed)
	}
}

// checkViews periodically compares all views with the true holders while the cluster is healthy.
func (s *watchers) checkViews() {
	s.after(s.opt.TTL/8, s.checkViews)
	// A late message renews the session of a dead holder, whose grants must expire first.
	if s.now < max(s.callers.healthySince(), s.net.lateUntil.add(settleTime*s.opt.TTL)) {
		return
	}
	for _, p := range s.procs {
		for _, v := range p.views {
			if s.now.sub(v.began) > s.bound() {
				s.checkView(p, v)
			}
		}
	}
}

func (s *watchers) checkView(p *process, v *view) {
	s.stats.SettledViews++
	if !v.known {
		s.violate(p, "has %v on a healthy cluster", v)
	}
	for _, holder := range s.procs {
		for i := range holder.slots {
			c := holder.slots[i].call
			if c == nil || !c.holds {
				continue
			}
			s.noteHeld(c)
			name, _ := node.ParseLockName(c.held)
			if name.Lock == v.lock && name.Role != node.RoleTurn && s.now.sub(c.acquired) > s.bound() &&
				!v.shows(c.request) {
				s.violate(p, "shows %v, but call %d of %s has held it since %s",
					v, c.id, holder.name, seconds(node.Duration(c.acquired)))
			}
		}
	}
	for _, h := range v.holders {
		if last := s.tenures[h.ID].last; s.now.sub(last) > s.bound() {
			s.violate(p, "shows %v, but %s has not held it since %s", v, h.Node, seconds(node.Duration(last)))
		}
	}
}
