package sim

import "github.com/treequorum/dmutex/node"

// watchedBy has an operator at some node see a hold, sometime while it lasts or just
// after, and end it by force a little later: also too late, when somebody else has the
// lock. The checkers know nothing of it: a hold that ends by force is a lease that is lost.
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
		lease = 0 // as far as members know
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
