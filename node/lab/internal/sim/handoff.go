package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// handoff is an operator's attempt to move a lock from one call to another (R68, R69). Only one is
// in progress at a time, but the messages of earlier ones may still arrive.
type handoff struct {
	operator  *process
	life      int
	round     uint64 // It changes with the action, so that a late reply is ignored.
	action    node.Action
	holder    *call
	successor *call // It is nil if any waiter may be next.
	began     moment
	delivered bool // The holder has been asked to step down.
}

// host returns a name that differs for each simulated application, if operators hand locks off.
func (c *call) host() string {
	if c.who.sim.opt.Calls.Handoff == 0 {
		return ""
	}
	return fmt.Sprint(c.who.name, "/", c.slot)
}

// planHandoff makes an operator begin a handoff within d, unless another one is in progress.
func (s *callers) planHandoff(holder *call, d node.Duration) {
	s.after(upTo(s.rand, d), func() {
		busy := s.handoff != nil && s.now < s.handoff.began.add(2*s.opt.TTL)
		if busy || s.healed || s.calls[holder.id] != holder || holder.who.core == nil {
			return
		}
		p := s.procs[s.rand.IntN(len(s.procs))]
		if p.isClient() && chance(s.rand, 0.8) { // Few handoffs from a client can succeed.
			p = pick(s.rand, s.voters...)
		}
		h := &handoff{operator: p, life: p.life, holder: holder, began: s.now}
		s.handoff = h
		if waiters := s.exclusiveWaiters(holder.lock); len(waiters) > 0 && holder.held == holder.lock &&
			chance(s.rand, 0.8) {
			h.successor = waiters[s.rand.IntN(len(waiters))]
			w := h.successor.who
			s.setAction(h, node.Action{
				Kind: node.ActionPromote,
				Node: w.name,
				ID:   w.core.Request(w.now(), holder.lock).ID,
			})
			return
		}
		s.askToStepDown(h)
	})
}

// exclusiveWaiters returns the calls that wait for a lock and could be promoted.
func (s *callers) exclusiveWaiters(lock string) (waiters []*call) {
	for _, p := range s.procs {
		for i := range p.slots {
			c := p.slots[i].call
			if c == nil || p.core == nil || c.lock != lock {
				continue
			}
			if !c.holds && !c.try && !c.shared && c.limit == 0 {
				waiters = append(waiters, c)
			}
		}
	}
	return waiters
}

func (s *callers) askToStepDown(h *handoff) {
	c := h.holder
	c.named = c.named || h.operator.mayActOn(c.who.name)
	s.setAction(h, node.Action{
		Kind:     node.ActionStepDown,
		Node:     c.who.name,
		ID:       c.request,
		Lease:    c.id,
		Operator: "operator",
	})
}

// setAction starts the next step of a handoff.
func (s *callers) setAction(h *handoff, a node.Action) {
	a.Lock = h.holder.lock
	if h.successor != nil {
		a.Successor = h.successor.host()
	}
	s.rounds++
	h.round = firstHandoffRound + s.rounds
	h.action = a
	s.repeatAction(h, h.round, 0)
}

// firstHandoffRound is above the round of all forced unlocks.
const firstHandoffRound = 1

// repeatAction sends the action of a round after a delay, and again until that round ends or the
// operator gives up.
func (s *callers) repeatAction(h *handoff, round uint64, delay node.Duration) {
	p := h.operator
	s.after(delay, func() {
		p.awake(h.life, func() {
			if h.round != round || s.now > h.began.add(s.opt.TTL) {
				return
			}
			now := p.now()
			if h.action.Time == 0 {
				h.action.Time = p.core.Timestamp(now)
			}
			s.trace("%s sends action %d for %s to %s", p.name, h.action.Kind, h.action.Lock, h.action.Node)
			s.act(p, now, round, &h.action)
			s.repeatAction(h, round, s.opt.TTL/16)
		})
	})
}

// actionReplied continues a handoff. Some operators give up after a promotion.
func (s *callers) actionReplied(p *process, e *node.Event) {
	h := s.handoff
	if h == nil || h.operator != p || h.round != e.Round {
		return
	}
	h.round = 0
	if e.Done && h.action.Kind == node.ActionPromote && chance(s.rand, 0.8) {
		s.askToStepDown(h)
	}
}

// steppingDown makes a holder unlock soon after an operator has asked it to.
func (s *callers) steppingDown(p *process, e *node.Event) {
	c := s.calls[e.Call]
	if c == nil || c.who != p || !c.holds || !c.named {
		s.report(&Violation{
			Kind: "handoff",
			Text: fmt.Sprintf("%s call %d is asked to step down, but no operator has named it", p.name, e.Call),
		})
		return
	}
	if h := s.handoff; h != nil && h.holder == c && h.action.Kind == node.ActionStepDown {
		h.delivered = true
	}
	s.after(upTo(s.rand, s.opt.TTL/4), func() { p.awake(c.life, func() { s.unlock(c) }) })
}

// checkSuccessor checks that the next call that acquires a lock after a step-down is the chosen
// one. Like the bounds on overtaking, that is promised only without faults.
func (s *callers) checkSuccessor(c *call) {
	h := s.handoff
	if h == nil || !h.delivered || h.holder.lock != c.lock {
		return
	}
	s.handoff = nil
	s.stats.Handoffs++
	stillWaits := h.successor != nil && s.calls[h.successor.id] == h.successor
	faultless := h.began >= s.overtaking.since && !s.half // The final phase may begin with a partition.
	if stillWaits && h.successor != c && faultless {
		s.report(&Violation{
			Kind: "handoff",
			Text: fmt.Sprintf("%s call %d acquires %s, which was handed to call %d of %s",
				c.who.name, c.id, c.lock, h.successor.id, h.successor.who.name),
		})
	}
}
