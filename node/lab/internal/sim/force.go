package sim

import (
	"strings"

	"github.com/treequorum/dmutex/node"
)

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

// isClient reports whether the members take the running process for a client. They recognize a new
// member by its directory ID, which it sends only after its first write has completed (R35).
func (p *process) isClient() bool {
	if p.sim.opt.Directories {
		return !p.hasDirectory || p.written.Membership.Directory == 0
	}
	return p.sim.opt.isClient(p.place)
}

// mayActOn reports whether an operator on this process may end a lease of the named node (R35). An
// operator on a client tries nevertheless, and the members must drop those messages.
func (p *process) mayActOn(holder string) bool { return !p.isClient() || holder == p.name }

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
	if s.opt.scenario != nil { // A scenario needs an operator who may act.
		p = s.voters[0]
	}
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
			if p.mayActOn(holder) {
				s.forced[forcedLease{id, lease}] = true
			}
			s.act(p, now, 1, &node.Action{
				Kind:     node.ActionForce,
				Lock:     lock,
				Node:     holder,
				ID:       id,
				Lease:    lease,
				Operator: "operator",
			})
		})
	})
}

// act performs an operator's action. It records the clients whose actions the members will drop.
func (s *callers) act(p *process, now node.Instant, round uint64, a *node.Action) {
	if p.isClient() {
		s.actingClients[p.name] = true
	}
	p.core.Act(now, round, a)
	p.collect(now)
}

// dropped fails the run unless a member has dropped the action of a client (R35).
func (s *callers) dropped(p *process, e *node.Event) {
	if !s.actingClients[e.Peer] || !strings.HasPrefix(e.Text, "a client may not") {
		s.fail("%s: %s", p.name, describeEvent(e, p.now()))
	}
}
