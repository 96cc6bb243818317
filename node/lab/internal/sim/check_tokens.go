package sim

import (
	"fmt"
	"slices"
)

// tokens checks that the fencing tokens of a lock rise from lease to lease (I3), even across
// restarts. There is no excuse within one cluster.
type tokens struct {
	locks  map[string]*lockTokens
	excuse func(Excuse) bool
}

type lockTokens struct {
	leases    int           // The number of leases that have begun.
	committed []leasedToken // The tokens, in lease order.
}

type leasedToken struct {
	lease   int
	token   uint64
	who     string
	cluster uint64
}

func newTokens(excuse func(Excuse) bool) *tokens {
	return &tokens{excuse: excuse, locks: make(map[string]*lockTokens)}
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
	l := t.lock(lock)
	l.leases++
	return l.leases
}

// committed checks a token. It must be above the tokens of earlier leases and below those of later
// leases.
func (t *tokens) committed(lock string, c leasedToken) *Violation {
	l := t.lock(lock)
	for _, o := range l.committed {
		ordered := o.token != c.token && (o.lease < c.lease) == (o.token < c.token)
		if o.lease == c.lease || ordered {
			continue
		}
		if o.cluster == c.cluster || !t.excuse(excuseSecondCluster) {
			return &Violation{
				Kind: "tokens",
				Text: fmt.Sprintf("lease %d of %s, of %s, has token %d, lease %d, of %s, has %d",
					c.lease, lock, c.who, c.token, o.lease, o.who, o.token),
			}
		}
	}
	// The oldest token of a cluster can be dropped. A token that falls below it also falls below
	// the newer ones that remain.
	oldest := slices.IndexFunc(l.committed, func(o leasedToken) bool { return o.cluster == c.cluster })
	l.committed = append(l.committed, c)
	if oldest >= 0 && len(l.committed)-oldest > 48 {
		l.committed = slices.Delete(l.committed, oldest, oldest+1)
	}
	return nil
}
