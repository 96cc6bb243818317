package dmutex

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node"
)

// leaseTTLs holds the TTLs from which a node derives its timeouts. A client learns the members' TTL
// while it runs, so they can change. The methods are safe for concurrent use.
type leaseTTLs struct{ ownNanos, membersNanos atomic.Int64 }

// newLeaseTTLs returns the TTLs that apply until the core has started.
func newLeaseTTLs(cfg *Config) *leaseTTLs {
	t := new(leaseTTLs)
	ttl := node.Duration(cmp.Or(cfg.LeaseTTL, DefaultLANConfig().LeaseTTL))
	t.set(ttl, ttl)
	return t
}

// own returns the TTL of this node's leases.
func (t *leaseTTLs) own() time.Duration { return time.Duration(t.ownNanos.Load()) }

// members returns the TTL of the members. It applies to waits that no lease depends on.
func (t *leaseTTLs) members() time.Duration { return time.Duration(t.membersNanos.Load()) }

func (t *leaseTTLs) set(own, members node.Duration) {
	t.ownNanos.Store(int64(own))
	t.membersNanos.Store(int64(members))
}

// followTTLs applies the TTLs of the core if they have changed.
func (l *loop) followTTLs() {
	ttl := l.node.ttl
	own, members := l.core.LeaseTTL()
	if time.Duration(own) == ttl.own() && time.Duration(members) == ttl.members() {
		return
	}
	ttl.set(own, members)
	if tcp := l.node.net.tcp; tcp != nil {
		tcp.SetLimits(connectionLimits(ttl.own()))
	}
	l.checkBy(l.after(ttl.own() / 16))
}

// ttlConflict explains why the lease TTL keeps this node from using one of the named members. It
// returns an empty string if the TTL is not the cause.
func ttlConflict(s *node.Status, members []string) string {
	if s.MembersTTL != 0 && s.LeaseTTL > s.MembersTTL {
		return fmt.Sprintf("the lease TTL of this client is %v, which is longer than the members' %v: "+
			"lower it, or leave it unset to use the members'", time.Duration(s.LeaseTTL), time.Duration(s.MembersTTL))
	}
	for i := range s.Peers {
		p := &s.Peers[i]
		if p.LeaseTTL != 0 && p.LeaseTTL != s.MembersTTL && slices.Contains(members, p.Name) {
			return fmt.Sprintf("%s has a lease TTL of %v instead of %v: give all members the same one",
				p.Name, time.Duration(p.LeaseTTL), time.Duration(s.MembersTTL))
		}
	}
	return ""
}
