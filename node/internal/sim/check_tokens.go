package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// tokens is the promise that fencing tokens of one lock rise with each lease that
// has one (I3), whatever restarts. There is one exception: when a majority of the
// members of a list has lost its memory, or was given up on (R41), and wall clocks are wrong as well.
type tokens struct {
	lists    func() []quorum.Set // of members, that may be in force
	walls    bool                // wall clocks are wrong
	knows    quorum.Set          // members that run and know their floors
	locks    map[string]*lockTokens
	excused  uint64
	doubting func() bool // whether two members of one name run, or ran recently; nil: never
	doubted  uint64      // put down to them
}

type lockTokens struct {
	leases  int           // so many leases began
	fixed   []leasedToken // in the order of the leases
	excused int           // leases up to this one prove nothing about later ones
	doubted int           // the same, because of a pair of members
}

type leasedToken struct {
	lease int
	token uint64
	who   string
}

func newTokens(members int, walls bool) *tokens {
	only := []quorum.Set{quorum.All(members)}
	return &tokens{lists: func() []quorum.Set { return only }, walls: walls, locks: make(map[string]*lockTokens)}
}

func (t *tokens) lock(name string) *lockTokens {
	l := t.locks[name]
	if l == nil {
		l = &lockTokens{}
		t.locks[name] = l
	}
	return l
}

// lease numbers a lease that begins.
func (t *tokens) lease(lock string) int {
	t.excuse()
	l := t.lock(lock)
	l.leases++
	return l.leases
}

// memory notes whether a member runs and knows its floors.
func (t *tokens) memory(member int, knows bool) {
	if t.knows.Has(member) != knows {
		t.excuse() // the lists may have changed since the last look
		if t.knows = t.knows.Without(member); knows {
			t.knows = t.knows.With(member)
		}
		t.excuse()
	}
}

// excuse notes that the exception holds now, or that two members of one name run, or ran
// so recently that what both granted may still count: what one takes the other does not know.
func (t *tokens) excuse() {
	if t.doubting != nil && t.doubting() {
		for _, l := range t.locks {
			l.doubted = l.leases
		}
	}
	if t.walls && slices.ContainsFunc(t.lists(), func(l quorum.Set) bool { return l.Minus(t.knows).Len() > l.Len()/2 }) {
		t.forget()
	}
}

// forget notes that the leases so far prove nothing about later ones.
func (t *tokens) forget() {
	for _, l := range t.locks {
		l.excused = l.leases
	}
}

// fixed judges a token. Others of later leases must be higher, those of earlier
// ones lower.
func (t *tokens) fixed(lock string, lease int, token uint64, who string) *Violation {
	t.excuse()
	l := t.lock(lock)
	for _, o := range l.fixed {
		if o.lease == lease || (o.lease < lease) == (o.token < token) && o.token != token {
			continue
		}
		if min(o.lease, lease) <= l.doubted {
			t.doubted++
			continue
		}
		if min(o.lease, lease) <= l.excused {
			t.excused++
			continue
		}
		return &Violation{Kind: "tokens", Text: fmt.Sprintf("lease %d of %s, of %s, has token %d, lease %d, of %s, has %d",
			lease, lock, who, token, o.lease, o.who, o.token)}
	}
	l.fixed = append(l.fixed, leasedToken{lease, token, who})
	// Later leases are far above the ones that are dropped, unless something is
	// wrong, which the ones that stay show as well.
	if len(l.fixed) > 64 {
		l.fixed = append(l.fixed[:0], l.fixed[32:]...)
	}
	return nil
}

// watchMemory notes which members know their floors. It asks each T/8: to learn of it
// late can only excuse a little more.
func (s *sim) watchMemory(p *process, now node.Instant) {
	if s.tokens.knows.Has(p.place) || now < p.asked.Add(s.opt.TTL/8) || !slices.Contains(p.runs.list, p.name) {
		return
	}
	p.asked = now
	status := p.core.Status(now)
	s.tokens.memory(p.place, status.HighWaterKnown)
	if s.tokens.walls && len(status.Lists) > 1 && s.now.sub(p.born) > 4*p.runs.ttl { // R41: it gives up on the others
		s.tokens.forget()
	}
}
