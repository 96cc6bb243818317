package sim

import "github.com/treequorum/dmutex/node"

// watchedBy makes an operator look up a lease and force it a little later, possibly after the lock
// has passed to another caller. The checkers treat a forced lease like any other lost lease.
func (s *callers) watchedBy(c *call, d node.Duration) {
	s.after(upTo(s.rand, d), func() {
		c.who.awake(c.life, func() {
			if s.calls[c.id] != c || !c.holds {
				return
			}
			now := c.who.now()
			report := c.who.core.Report(now, c.lock, "")
			c.who.collect(now)
			if len(report.List) == 1 && report.List[0].Lease != 0 {
				s.forceLater(c.lock, c.who.name, report.List[0].ID, report.List[0].Lease)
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
			for _, member := range s.procs[:s.opt.Members] {
				p.core.Inspect(now, member.name, 1, lock, "")
				p.collect(now)
			}
			p.core.Force(now, 1, lock, holder, id, lease, "operator")
			p.collect(now)
		})
	})
}
