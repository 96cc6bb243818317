package sim

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// These constants are in lease TTLs.
const (
	longestRamp = 8 // The longest time in which a link reaches its full delay.
	// How long a caller of a slow node may delay the callers behind it. It can only use round trips
	// of less than a lease TTL, and needs one each for the grants, the token and the Release.
	slowTurn = 3
)

// slowdown is the extra delay of one direction of a link. It grows linearly from zero.
type slowdown struct {
	delay  node.Duration // The full delay.
	jitter node.Duration // The maximum random addition to the full delay.
	began  moment
	ramp   node.Duration // The time until the delay is full, or zero if it is full at once.
	period node.Duration // If set, the delay is only a tenth as long in the first quarter of each period.
}

// draw returns the extra delay of a message that is sent now.
func (d *slowdown) draw(r *rand.Rand, now moment) node.Duration {
	if d.delay == 0 {
		return 0
	}
	full := d.delay + upTo(r, d.jitter)
	switch age := now.sub(d.began); {
	case age < d.ramp:
		return node.Duration(float64(full) * float64(age) / float64(d.ramp))
	case d.period > 0 && age%d.period < d.period/4:
		return full / 10
	}
	return full
}

// slowFor makes the links of a process slow for d.
func (s *injector) slowFor(p *process, d node.Duration) {
	s.slowDown(p, pick(s.net.rand, 0, upTo(s.net.rand, d)))
	s.after(d, func() {
		if s.quiet {
			return // All links have already been restored.
		}
		for _, other := range s.procs {
			s.net.slow[p.index][other.index] = slowdown{}
			s.net.slow[other.index][p.index] = slowdown{}
		}
	})
}

// slowDown gives the links of a process longer round trips. They are all equally long, or each has
// its own. The two directions of a link may differ.
func (s *injector) slowDown(p *process, ramp node.Duration) {
	r := s.net.rand
	ttl := cmp.Or(s.opt.drawCallTTL(r), s.opt.TTL)
	trip := drawRoundTrip(r, ttl)
	uneven := chance(r, 0.3)
	period := pick(r, 0, 0, upTo(r, 2*ttl))
	s.trace("%s becomes SLOW within %s (round trip %s, uneven %v, period %s)",
		p.name, seconds(ramp), seconds(trip), uneven, seconds(period))
	for _, other := range s.procs {
		if uneven {
			trip = pick(r, 0, drawRoundTrip(r, ttl))
		}
		out := pick(r, trip/2, trip/2, upTo(r, trip))
		jitter := pick(r, 0, 0, trip/50, trip/5)
		s.net.slow[p.index][other.index] = slowdown{out, jitter, s.now, ramp, period}
		s.net.slow[other.index][p.index] = slowdown{trip - out, jitter, s.now, ramp, period}
	}
}

// drawRoundTrip returns up to four lease TTLs. It favors the round trips at which votes or grants
// are about to expire when they arrive.
func drawRoundTrip(r *rand.Rand, ttl node.Duration) node.Duration {
	return pick(r, ttl/5+upTo(r, ttl/4), ttl*3/5+upTo(r, ttl*3/5), upTo(r, ttl), upTo(r, 4*ttl))
}

// keepSlow leaves good links only to a majority of the members and to some clients. Each of the
// other nodes is slow or down. All callers continue until the links have their full delay.
func (s *injector) keepSlow() {
	r := s.net.rand
	var healthy []*process
	for i := range s.aMajority().All() {
		healthy = append(healthy, s.voters[i].running())
	}
	ramp := pick(r, 0, upTo(r, longestRamp*s.opt.TTL))
	down := pick(r, 0, 0.5, 1)
	for _, p := range s.procs {
		isVoter := slices.ContainsFunc(s.voters, func(v *process) bool { return v.running() == p })
		switch {
		case slices.Contains(healthy, p):
		case isVoter && chance(r, down):
			s.stayDown(p)
		case isVoter || chance(r, 0.7):
			s.slowDown(p, ramp)
			s.served.bound += slowNodeCost(s.opt)
		}
	}
	s.half = true
	s.lastCallsAt = s.now.add(ramp + upTo(r, 4*s.opt.TTL))
}

// slowNodeCost returns how long the callers of one slow node may delay another call. That call
// waits behind each of them once in each queue that it has to pass.
func slowNodeCost(o Options) node.Duration {
	queues := 1
	if o.Kinds.Limit > 0 { // The turn comes before the slots.
		queues++
	}
	if o.Kinds.Several > 0 {
		queues *= o.Locks
	}
	return node.Duration(queues*o.Calls.Slots) * slowTurn * o.TTL
}

// isSlow reports whether the links of a process are still slow in the liveness phase.
func (s *sim) isSlow(p *process) bool { return s.opt.Half == KeepSlow && s.lacksMajority(p) }
