package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// tokens checks that the fencing tokens of a lock rise from lease to lease (I3), even across
// restarts. The one exception requires both wrong wall clocks and a majority that has lost its
// state or was given up on (R41).
type tokens struct {
	lists func() []quorum.Set // Returns the member lists that may be in use.
	walls bool                // Wall clocks are wrong.
	// The running members that have relearned the highest tokens since their start.
	recovered quorum.Set
	locks     map[string]*lockTokens
	excuse    func(Excuse) bool
	doubting  func() bool // Reports whether a member runs twice or recently did. It may be nil.
}

type lockTokens struct {
	leases    int           // The number of leases that have begun.
	committed []leasedToken // The tokens, in lease order.
	excused   int           // Later tokens need not exceed those of the leases up to this number.
	// The last lease whose token may be forgotten because a member ran twice.
	doubted int
}

type leasedToken struct {
	lease int
	token uint64
	who   string
}

func newTokens(members int, walls bool, excuse func(Excuse) bool) *tokens {
	only := []quorum.Set{quorum.All(members)}
	return &tokens{
		lists: func() []quorum.Set { return only }, walls: walls, excuse: excuse,
		locks: make(map[string]*lockTokens),
	}
}

func (t *tokens) lock(name string) *lockTokens {
	l := t.locks[name]
	if l == nil {
		l = &lockTokens{}
		t.locks[name] = l
	}
	return l
}

// lease returns the number of a new lease.
func (t *tokens) lease(lock string) int {
	t.noteExcuses()
	l := t.lock(lock)
	l.leases++
	return l.leases
}

// setRecovered records whether a member is running and has relearned the highest fencing tokens
// since its start.
func (t *tokens) setRecovered(member int, knows bool) {
	if t.recovered.Has(member) != knows {
		t.noteExcuses() // The lists may have changed since the last check.
		if t.recovered = t.recovered.Without(member); knows {
			t.recovered = t.recovered.With(member)
		}
		t.noteExcuses()
	}
}

// noteExcuses allows later tokens to be lower than those issued so far if wall clocks are wrong and
// a majority has lost its state. It allows the same if a member runs twice or recently did, because
// neither process knows the tokens that the other accepted.
func (t *tokens) noteExcuses() {
	if t.doubting != nil && t.doubting() {
		for _, l := range t.locks {
			l.doubted = l.leases
		}
	}
	if t.walls && slices.ContainsFunc(t.lists(), func(l quorum.Set) bool { return l.Minus(t.recovered).Len() > l.Len()/2 }) {
		t.forget()
	}
}

// forget records that the leases so far do not constrain later tokens.
func (t *tokens) forget() {
	for _, l := range t.locks {
		l.excused = l.leases
	}
}

// committed checks a token. It must be above the tokens of earlier leases and below those of later
// leases.
func (t *tokens) committed(lock string, lease int, token uint64, who string) *Violation {
	t.noteExcuses()
	l := t.lock(lock)
	for _, o := range l.committed {
		if o.lease == lease || (o.lease < lease) == (o.token < token) && o.token != token {
			continue
		}
		if earlier := min(o.lease, lease); earlier <= l.doubted && t.excuse(excuseDuplicateTokens) ||
			earlier <= l.excused && t.excuse(excuseForgottenTokens) {
			continue
		}
		return &Violation{Kind: "tokens", Text: fmt.Sprintf("lease %d of %s, of %s, has token %d, lease %d, of %s, has %d",
			lease, lock, who, token, o.lease, o.who, o.token)}
	}
	l.committed = append(l.committed, leasedToken{lease, token, who})
	// Old tokens can be dropped. A token that falls below them also falls below the newer ones that
	// remain.
	if len(l.committed) > 64 {
		l.committed = append(l.committed[:0], l.committed[32:]...)
	}
	return nil
}

// watchHighWater polls whether a restarted member has relearned the highest fencing tokens.
// Noticing that late only makes the token checker slightly more lenient.
func (s *sim) watchHighWater(p *process, now node.Instant) {
	if s.tokens.recovered.Has(p.place) || now < p.polledAt.Add(s.opt.TTL/8) || !slices.Contains(p.runs.list, p.name) {
		return
	}
	p.polledAt = now
	status := p.core.Status(now)
	s.tokens.setRecovered(p.place, status.HighWaterKnown)
	// R41: the member stops waiting for the others.
	if s.tokens.walls && len(status.Lists) > 1 && s.now.sub(p.born) > 4*p.runs.ttl {
		s.tokens.forget()
	}
}
