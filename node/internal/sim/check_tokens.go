package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// tokens checks that the fencing tokens of a lock rise from lease to lease (I3), even across
// restarts. Members with state directories have no excuse within one cluster. Members with a fixed
// list are excused if wall clocks are wrong and a majority has lost its state.
type tokens struct {
	members int
	walls   bool // The members have a fixed list, and their wall clocks are wrong.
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
	lease   int
	token   uint64
	who     string
	cluster uint64
}

func newTokens(members int, walls bool, excuse func(Excuse) bool) *tokens {
	return &tokens{
		members: members, walls: walls, excuse: excuse,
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
	if t.walls && t.members-t.recovered.Len() > t.members/2 {
		for _, l := range t.locks {
			l.excused = l.leases
		}
	}
}

// committed checks a token. It must be above the tokens of earlier leases and below those of later
// leases.
func (t *tokens) committed(lock string, c leasedToken) *Violation {
	t.noteExcuses()
	l := t.lock(lock)
	for _, o := range l.committed {
		if o.lease == c.lease || (o.lease < c.lease) == (o.token < c.token) && o.token != c.token {
			continue
		}
		switch earlier := min(o.lease, c.lease); {
		case o.cluster != c.cluster && t.excuse(excuseSecondBootstrap):
		case earlier <= l.doubted && t.excuse(excuseDuplicateTokens):
		case earlier <= l.excused && t.excuse(excuseForgottenTokens):
		default:
			return &Violation{Kind: "tokens", Text: fmt.Sprintf("lease %d of %s, of %s, has token %d, lease %d, of %s, has %d",
				c.lease, lock, c.who, c.token, o.lease, o.who, o.token)}
		}
	}
	// The oldest token of a cluster can be dropped. A token that falls below it also falls below
	// the newer ones that remain.
	oldest := slices.IndexFunc(l.committed, func(o leasedToken) bool { return o.cluster == c.cluster })
	if l.committed = append(l.committed, c); oldest >= 0 && len(l.committed)-oldest > 48 {
		l.committed = slices.Delete(l.committed, oldest, oldest+1)
	}
	return nil
}

// watchHighWater polls whether a restarted member with a fixed list has relearned the highest
// fencing tokens. Noticing that late only makes the token checker slightly more lenient.
func (p *process) watchHighWater(now node.Instant) {
	s := p.sim
	if s.opt.Directories || p.place >= s.opt.Members || s.tokens.recovered.Has(p.place) || now < p.polledAt.Add(s.opt.TTL/8) {
		return
	}
	p.polledAt = now
	s.tokens.setRecovered(p.place, p.core.Status(now).HighWaterKnown)
}
