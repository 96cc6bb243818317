package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// A request may have its own TTL, which is shorter than that of the members (R72). A member then
// ends the request's grant after that much silence, although the session continues. Later replies
// do not show that, so only the time proves that a grant still exists. member_ttl.go has the
// member's side.

// ownTTL is the TTL of a request (R72). It never changes under one request ID.
type ownTTL struct {
	duration Duration // Zero means that the request has the members' TTL.
	timing   *timing  // The times that follow from duration, or nil if duration is zero.
	since    Instant  // When the KeepAlives began to follow duration.
}

// timingOf returns the durations that apply to a request.
func (env *environment) timingOf(r *request) *timing { return cmp.Or(r.ttl.timing, &env.timing) }

// newOwnTiming returns the durations of a request with the given TTL.
func (env *environment) newOwnTiming(ttl Duration) *timing {
	return new(newTiming(min(ttl, env.timing.ttl), env.cfg.Drift))
}

// setTTL gives a request its own TTL, or none if ttl is zero. The request's ID must not have been
// sent to any member.
func (rt *requestTable) setTTL(r *request, ttl Duration) {
	if r.ttl.duration != 0 {
		i, _ := slices.BinarySearchFunc(rt.short, r, compareTTLs)
		rt.short = slices.Delete(rt.short, i, i+1)
	}
	r.ttl.duration = ttl
	r.ttl.timing = nil
	if ttl == 0 {
		return
	}
	r.ttl.timing = rt.env.newOwnTiming(ttl)
	r.ttl.since = rt.env.now
	i, _ := slices.BinarySearchFunc(rt.short, r, compareTTLs)
	rt.short = slices.Insert(rt.short, i, r)
	rt.env.timers.setEarlier(&rt.env.peerTimer, rt.env.now) // The KeepAlives may have to become faster.
}

func compareTTLs(a, b *request) int {
	return cmp.Or(cmp.Compare(a.ttl.duration, b.ttl.duration), cmp.Compare(a.local.name, b.local.name))
}

// shortestTiming returns the durations of the request with the shortest TTL.
func (rt *requestTable) shortestTiming() *timing {
	if len(rt.short) == 0 {
		return &rt.env.timing
	}
	return rt.short[0].ttl.timing
}

// servesNextCaller reports whether the request has the TTL that the first waiting caller wants.
func (r *request) servesNextCaller() bool { return r.local.queue[0].ttl == r.ttl.duration }

// countFromGrant starts the validity of a grant at the echo in its Grant message. A later echo that
// has arrived first must not count, because the member may have ended the grant in between.
func (rq *requester) countFromGrant(r *request, pr *progress, m *Message) {
	if pr.number != m.Number || pr.inc != m.FromIncarnation {
		pr.until = 0
	}
	if r.ttl.duration != 0 && m.renewsGrants(rq.env.now) {
		pr.until = max(pr.until, m.Echo.Add(r.ttl.timing.grantValidity))
	}
}

// extendShortGrants lets a KeepAliveAck extend the grants of the requests with their own TTLs. A
// grant that has expired is requested again.
func (rq *requester) extendShortGrants(p *peer, m *Message) {
	if !m.renewsGrants(rq.env.now) {
		return
	}
	for _, r := range rq.table.short {
		switch pr := &r.progress[p.id]; {
		case pr.until == 0, pr.inc != m.FromIncarnation:
		case pr.until > rq.env.now: // R72: only a grant that is still valid is extended.
			pr.until = max(pr.until, m.Echo.Add(r.ttl.timing.grantValidity))
		default:
			pr.until = 0
			rq.table.schedulePaced(r)
		}
	}
}

// upFor returns the members that are up, and that answer in time for the TTL of a request (R21). If
// the steady members suffice, it leaves out the others.
func (env *environment) upFor(r *request) quorum.Set {
	up := env.upSet()
	if r.ttl.duration != 0 && env.now < r.ttl.since.Add(r.ttl.timing.grantValidity) {
		return up
	}
	if steady := env.steadyFor(r, up); steady == up || env.hasQuorum(steady) {
		return steady
	}
	return env.answeringWithin(up, env.timingOf(r).grantValidity)
}

// steadyFor returns the members in up that answer so early that their grants last until the next
// KeepAlive is answered. If replies take almost a TTL, each of them brings its member up for a
// moment, but its grant expires before the next one.
func (env *environment) steadyFor(r *request, up quorum.Set) quorum.Set {
	tm := env.timingOf(r)
	return env.answeringWithin(up, tm.grantValidity-tm.keepAliveWaiting)
}

// preferLongerTTL moves the first caller with a longer TTL to the head of the local queue, if the
// members are too slow only for the request's TTL. Otherwise that caller would wait forever.
func (rq *requester) preferLongerTTL(r *request) {
	if r.ttl.duration == 0 || !rq.env.hasQuorum(rq.env.upSet()) {
		return
	}
	queue := r.local.queue
	if i := slices.IndexFunc(queue, func(c *caller) bool { return c.ttl == 0 || c.ttl > r.ttl.duration }); i > 0 {
		longer := queue[i]
		copy(queue[1:], queue[:i])
		queue[0] = longer
	}
}

// reissueWithNextTTL gives a request the TTL of its next caller (R72). The request keeps its
// timestamp, but needs a new ID.
func (rq *requester) reissueWithNextTTL(r *request) {
	rq.table.withdraw(r)
	rq.table.setTTL(r, r.local.queue[0].ttl)
}
