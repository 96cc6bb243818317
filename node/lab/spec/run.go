package spec

import (
	"fmt"
	"maps"
	"math/bits"
	"slices"
)

// The solvers do not read this file. The translator has its own definitions of Quorum.Has, every,
// all, monitor.rule and monitor.require, and it refuses a specification that uses anything else
// from here.

// Quorum is a set of members, with one bit for each. To the solvers it is a name that stands for a
// set of any size.
type Quorum uint64

// Has reports whether m is in q.
func (q Quorum) Has(m Member) bool { return q>>m&1 != 0 }

// With returns the union of q and m, which must be less than 64.
func (q Quorum) With(m Member) Quorum { return q | 1<<m }

// every reports whether ok is true for each member of q.
func every(q Quorum, ok func(Member) bool) bool {
	for ; q != 0; q &= q - 1 {
		if !ok(Member(bits.TrailingZeros64(uint64(q)))) {
			return false
		}
	}
	return true
}

// all reports whether ok is true for each element of a set.
func all[K comparable](set map[K]bool, ok func(K) bool) bool {
	for key, contained := range set {
		if contained && !ok(key) {
			return false
		}
	}
	return true
}

// monitor records which conditions were false while the specification ran.
type monitor struct {
	err    error  // The first required condition that was false.
	failed string // The latest condition that was false.
	waived string // A condition that a test treats as true, to show what the condition prevents.
}

// rule gives a condition a name, and returns its value.
func (m *monitor) rule(name string, holds bool) bool {
	if holds || name == m.waived {
		return true
	}
	m.failed = name
	return false
}

// require states a condition without which the current step is not allowed.
func (m *monitor) require(name string, holds bool) {
	if !m.rule(name, holds) && m.err == nil {
		m.err = fmt.Errorf("violated %q", name)
	}
}

// Err returns an error that names the first condition that a step has violated, or nil if all steps
// were allowed. The state is meaningless after a violation.
func (m *monitor) Err() error { return m.err }

// Why returns the name of the condition that makes a predicate such as [Lock.Grants] false. It
// returns the empty string if the predicate is true.
func (m *monitor) Why(predicate func() bool) string {
	m.failed = ""
	if predicate() {
		return ""
	}
	return m.failed
}

// New returns the initial state of a lock. A Lock is not safe for concurrent use. It keeps the
// Evidence of each lease that is passed to a step, so the caller must not modify that map
// afterwards.
func New(settings Settings) *Lock {
	return &Lock{
		Settings:     settings,
		running:      map[Member]Incarnation{},
		replaced:     map[Process]bool{},
		repliedAt:    map[Member]Time{},
		waitEnds:     map[Member]Time{},
		timedOut:     map[Grant]bool{},
		counted:      map[Grant]Time{},
		reclaims:     map[request]bool{},
		voteReclaims: map[Process]bool{},
		session:      map[Link]int{},
		echoed:       map[Link]Time{},
		grant:        map[Process]Grant{},
		vote:         map[Process]Vote{},
		votedAt:      map[Process]Time{},
		ended:        map[Owner]int{},
		yielded:      map[request]int{},
		lease:        map[Owner]Lease{},
		grants:       map[Grant]bool{},
		replies:      map[Reply]bool{},
		tokens: tokens{
			mark:          map[Member]Token{},
			proposing:     map[Owner]bool{},
			proposal:      map[Owner]Proposal{},
			proposals:     map[Proposal]bool{},
			acceptances:   map[acceptance]bool{},
			commits:       map[commit]bool{},
			ceiling:       map[Member]Token{},
			acceptedUnder: map[acceptance]Version{},
			early:         map[earlyAcceptance]bool{},
			delivered:     map[Owner]int{},
			latestEarly:   map[Member]Proposal{},
		},
		versions: versions{
			versionMark: map[Version]Token{},
			named:       map[Member]Version{},
			validUntil:  map[naming]Time{},
			settledAt:   map[Member]Time{},
			promised:    map[Member]Version{},
			promises:    map[Promise]bool{},
		},
		moves: moves{
			movable:   map[Grant]bool{},
			offerEnds: map[Grant]Time{},
			moved:     map[Grant]bool{},
			began:     map[Owner]Time{},
			claims:    map[Claim]bool{},
		},
	}
}

// Run gives the code that executes a Lock what the specification itself does not need: a view of
// the state, and ways to discard parts of it. None of its own methods is a step.
type Run struct{ *Lock }

// Now returns the current time.
func (s Run) Now() Time { return s.now }

// Session returns the number of a link's current session.
func (s Run) Session(l Link) int { return s.session[l] }

// Rivals returns the grants that must end before g may be given, in the order of their numbers.
func (s Run) Rivals(g Grant) []Grant {
	var rivals []Grant
	for h := range s.grants {
		if s.IsRival(h, g) {
			rivals = append(rivals, h)
		}
	}
	slices.SortFunc(rivals, func(a, b Grant) int { return a.Number - b.Number })
	return rivals
}

// GrantsTo returns the grants that have not ended among those of one request on a link.
func (s Run) GrantsTo(l Link, share Share, id int) []Grant {
	var grants []Grant
	for g := range s.grants {
		if requestOf(g) == (request{l, share, id}) && !s.hasEnded(g) {
			grants = append(grants, g)
		}
	}
	return grants
}

// MayExtend reports whether the step Extend is allowed.
func (s Run) MayExtend(g Grant, r Reply) bool {
	return s.replies[r] && r.Link == g.Link && s.now < s.counted[g]+g.OwnTTL
}

// Return treats a grant as if its owner had yielded it, even if that owner holds the lock.
func (s Run) Return(g Grant) { s.yielded[requestOf(g)] = max(s.yielded[requestOf(g)], g.Number) }

// Lease returns the latest lease of an owner.
func (s Run) Lease(o Owner) Lease { return s.lease[o] }

// ForgetReturned frees the memory of grants that were returned. Such grants cannot justify a lease
// or prevent a step, so ForgetReturned does not change which steps are allowed.
func (s Run) ForgetReturned() {
	maps.DeleteFunc(s.grants, func(g Grant, _ bool) bool { return s.IsReturned(g) })
}

// Named returns the version that a member names.
func (s Run) Named(m Member) Version { return s.named[m] }

// Latest returns the latest version that was chosen.
func (s Run) Latest() Version { return s.latest }

// Compact frees the memory of replies that have expired. Such replies cannot justify a lease, so
// Compact does not change which steps are allowed.
func (s Run) Compact() {
	maps.DeleteFunc(s.replies, func(r Reply, _ bool) bool { return r.Echo+s.TTL <= s.now })
}
