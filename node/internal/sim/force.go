package sim

import "github.com/treequorum/dmutex/node"

// forcedLease is a lease that an operator has tried to force. A call of zero stands for every lease
// of the request.
type forcedLease struct {
	request node.RequestID
	call    node.CallID
}

// mayEndEarly reports whether the simulator has given a core a reason to end a lease before its
// deadline. The reason that the core reports is not enough.
func (p *process) mayEndEarly(lost *node.Event) bool {
	forced := p.sim.callers.forced
	if lost.Loss == node.LossForced {
		return forced[forcedLease{lost.ID, lost.Call}] || forced[forcedLease{lost.ID, 0}]
	}
	return lost.Loss == node.LossClosed && p.closing
}

// watchedBy makes an operator look up a lease and force it a little later, possibly after the lock
// has passed to another caller.
func (s *callers) watchedBy(c *call, d node.Duration) {
	s.after(upTo(s.rand, d), func() {
		c.who.awake(c.life, func() {
			if s.calls[c.id] != c || !c.holds {
				return
			}
			now := c.who.now()
			report := c.who.core.Report(now, c.lock, "")
			c.who.collect(now)
			for _, l := range report.List {
				if l.Name == c.held && l.Lease != 0 {
					s.forceLater(c.lock, c.who.name, l.ID, l.Lease)
				}
			}
		})
	})
}

func (s *callers) forceLater(lock, holder string, id node.RequestID, lease node.CallID) {
	p := s.procs[s.rand.IntN(len(s.procs))]
	life := p.life
	if chance(s.rand, 0.3) {
		lease = 0 // Members know only the request, and not the lease.
	}
	s.after(upTo(s.rand, s.opt.TTL/2), func() {
		p.awake(life, func() {
			s.trace("%s forces %s of %x call %d", p.name, lock, id.Counter, lease)
			now := p.now()
			for _, member := range s.voters {
				p.core.Inspect(now, member.name, 1, lock, "")
				p.collect(now)
			}
			s.forced[forcedLease{id, lease}] = true
			p.core.Act(now, 1, &node.Action{Kind: node.ActionForce, Lock: lock, Node: holder, ID: id, Lease: lease, Operator: "operator"})
			p.collect(now)
		})
	})
}
