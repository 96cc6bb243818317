package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// maxAgents limits the number of addresses, and the number of agents that a client uses.
	maxAgents = 64
	// lookupPatience is how long a slow lookup of one name delays the use of the other addresses.
	lookupPatience = time.Second
	// A name is looked up again when its answer is older than maxAnswerAge. After a failure of an
	// agent, the limit is minAnswerAge.
	maxAnswerAge = 30 * time.Second
	minAnswerAge = 500 * time.Millisecond
	// silenceMemory is how long an agent that has not responded in time is ranked last.
	silenceMemory = 5 * time.Second
)

// agentList knows the agents of all addresses, and the order in which a client prefers them. Only
// the first calls wait for a name server. Later lookups run in the background, and the previous
// answer remains if they fail. It is safe for concurrent use.
type agentList struct {
	addresses []*address
	invalid   error  // The reason why there are no addresses, or nil.
	seed      string // It determines the order of all, and differs between clients.
	lookup    func(ctx context.Context, network, host string) ([]netip.Addr, error)
	isOwnIP   func(netip.Addr) bool

	mu       sync.Mutex
	all      []agent             // The agents of all addresses. The slice is replaced, never modified.
	used     bool                // A call has waited for the first lookups.
	silentAt map[agent]time.Time // When each agent last failed to respond in time.
	own      map[netip.Addr]bool // The recent results of isOwnIP.
	ownAt    time.Time           // When own was last emptied.
}

// ranked returns the agents, best first. An agent that was silent recently comes last. Otherwise a
// local agent precedes the remote ones. The caller owns the result. If no agent is known yet,
// ranked waits for the lookups, for timeout at most.
func (l *agentList) ranked(ctx context.Context, timeout time.Duration) ([]agent, error) {
	if l.invalid != nil {
		return nil, l.invalid
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refresh(ctx, maxAnswerAge)
	if !l.used {
		if err := l.awaitLookups(ctx, timeout); err != nil {
			return nil, err
		}
		l.used = true
	}
	maps.DeleteFunc(l.silentAt, func(_ agent, at time.Time) bool { return time.Since(at) >= silenceMemory })
	var local, remote, silent []agent
	for _, a := range l.all {
		switch {
		case !l.silentAt[a].IsZero():
			silent = append(silent, a)
		case l.isLocal(a):
			local = append(local, a)
		default:
			remote = append(remote, a)
		}
	}
	return slices.Concat(local, remote, silent), nil
}

// noteSilence records that an agent has not responded in time.
func (l *agentList) noteSilence(a agent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silentAt[a] = time.Now()
}

// forgetSilence records that an agent has responded after all.
func (l *agentList) forgetSilence(a agent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.silentAt, a)
}

// locals returns the agents on this host, if there are several agents. The caller owns the result.
func (l *agentList) locals() []agent {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.all), func(a agent) bool { return !l.isLocal(a) })
}

// isLocal reports whether an agent is on this host, and is preferred to others for that reason. The
// caller must hold l.mu.
func (l *agentList) isLocal(a agent) bool {
	if len(l.all) == 1 || !a.ip.IsValid() {
		return false
	}
	if time.Since(l.ownAt) >= minAnswerAge { // A host that is booting may receive its address late.
		l.own = map[netip.Addr]bool{}
		l.ownAt = time.Now()
	}
	if _, known := l.own[a.ip]; !known {
		l.own[a.ip] = l.isThisHost(a.ip)
	}
	return l.own[a.ip]
}

// isOnlyLocal reports whether there is one agent, and it is on this host.
func (l *agentList) isOnlyLocal() bool {
	all := l.known()
	return len(all) == 1 && all[0].ip.IsValid() && l.isThisHost(all[0].ip)
}

func (l *agentList) isThisHost(ip netip.Addr) bool {
	return ip.IsLoopback() || ip.IsUnspecified() || l.isOwnIP(ip)
}

// isBesideSocket reports whether an agent is a port of this host, although a socket is listed. Any
// local user can take that port while the agent restarts, so it must not replace the socket.
func (l *agentList) isBesideSocket(a agent) bool {
	hasSocket := slices.ContainsFunc(l.addresses, (*address).isSocket)
	return hasSocket && !a.address.isSocket() && a.ip.IsValid() && l.isThisHost(a.ip)
}

// recheck looks up the names again in the background, because an agent has failed.
func (l *agentList) recheck(ctx context.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refresh(ctx, minAnswerAge)
}

// known returns all agents. The caller must not modify the result.
func (l *agentList) known() []agent {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all
}

func (l *agentList) hasSeveral() bool { return len(l.known()) > 1 }

// awaitLookups waits for the running lookups, and returns an error if no agent is known then. The
// caller must hold l.mu, which awaitLookups releases while it blocks.
func (l *agentList) awaitLookups(ctx context.Context, timeout time.Duration) error {
	l.refresh(ctx, minAnswerAge)
	for began := time.Now(); ctx.Err() == nil; {
		i := slices.IndexFunc(l.addresses, func(a *address) bool { return a.lookups.Running != nil })
		left := timeout - time.Since(began)
		if len(l.all) > 0 {
			left = min(timeout/2, lookupPatience) - time.Since(began)
		}
		if i < 0 || left <= 0 {
			break
		}
		done := l.addresses[i].lookups.Running
		l.mu.Unlock()
		select {
		case <-done:
		case <-time.After(min(left, lookupPatience)):
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	if len(l.all) > 0 {
		return nil
	}
	first := l.addresses[0]
	slow := &net.DNSError{Name: first.host, Err: "the name server does not answer", IsTimeout: true}
	return cmp.Or[error](context.Cause(ctx), &UnreachableError{
		Addr: first.hostPort,
		Err:  cmp.Or[error](first.lookups.Err, slow),
	})
}

// refresh starts a lookup of each name whose answer has reached the given age. The caller must hold
// l.mu.
func (l *agentList) refresh(ctx context.Context, age time.Duration) {
	for _, a := range l.addresses {
		if a.isName && a.lookups.Begin(age) {
			go l.lookUp(context.WithoutCancel(ctx), a)
		}
	}
}

// lookUp resolves the host of an address, and replaces its agents if the lookup succeeds.
func (l *agentList) lookUp(ctx context.Context, a *address) {
	lookup := func(ctx context.Context) ([]netip.Addr, error) { return l.lookup(ctx, "ip", a.host) }
	a.lookups.Run(ctx, &l.mu, lookup, func(ips []netip.Addr) {
		a.agents = nil
		for _, ip := range ips[:min(len(ips), maxAgents)] {
			a.agents = append(a.agents, a.agentAt(ip))
		}
		l.collect()
	})
}

// collect rebuilds l.all. The order is pseudorandom, so that callers spread over the agents, and
// does not depend on the order of a name server's answer. The caller must hold l.mu.
func (l *agentList) collect() {
	l.all = nil
	for _, a := range l.addresses {
		for _, found := range a.agents {
			if len(l.all) < maxAgents && !slices.Contains(l.all, found) && !l.isBesideSocket(found) {
				l.all = append(l.all, found)
			}
		}
	}
	slices.SortStableFunc(l.all, func(a, b agent) int { return bytes.Compare(l.weight(a), l.weight(b)) })
}

// weight returns the sort key of an agent, which differs between clients.
func (l *agentList) weight(a agent) []byte {
	hash := sha256.Sum256([]byte(l.seed + " " + a.ipPort + a.address.prefix))
	return hash[:]
}
