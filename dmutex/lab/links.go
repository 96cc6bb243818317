package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"

	"github.com/treequorum/dmutex/dmutex"
)

// LinksConfig names the nodes that [Links] connects.
type LinksConfig struct {
	// Members are the names of the cluster's members.
	Members []string
	// Clients are the names of client nodes, which dial members but are never dialed.
	Clients []string
	// Seed drives the random delays, losses and bit flips. Each direction has its own random
	// source.
	Seed uint64
}

// names returns all nodes, sorted.
func (c *LinksConfig) names() []string {
	all := slices.Concat(c.Members, c.Clients)
	slices.Sort(all)
	return all
}

// linked reports whether two nodes communicate, which requires one of them to be a member.
func (c *LinksConfig) linked(a, b string) bool {
	return slices.Contains(c.Members, a) || slices.Contains(c.Members, b)
}

// Links is a set of fault-injecting TCP relays on loopback, one for each ordered pair of nodes. The
// nodes may run in this process or in others.
//
// Each node must use the peers that [Links.Peers] returns for it. These lists are compatible,
// because nodes compare only the names of their peers.
//
// The relays differ from a real network in three ways. First, a connection attempt succeeds even
// during a partition. The connection then stays silent until both directions have healed. Second, a
// connection to a stopped node is accepted and then reset, instead of being refused. Third, held
// data arrives as soon as a partition heals, whereas a kernel may take seconds to retransmit it.
//
// All methods are safe for concurrent use.
type Links struct {
	members []string // The names of the members, sorted.
	*matrix
	ctx    context.Context //nolint:containedctx // The context lives as long as the Links.
	cancel context.CancelFunc
	wg     sync.WaitGroup
	relays map[pair]*relay // One relay from each node to each member. The map never changes.

	mu      sync.Mutex
	closed  bool
	targets map[string]string
	conns   map[*conn]struct{}
}

var _ Faults = (*Links)(nil)

// NewLinks opens one TCP listener for each pair of a node and another member. A relay resets its
// connections until [Links.SetTarget] has supplied the member's address. The caller must close the
// Links. NewLinks fails inside a [testing/synctest] bubble.
func NewLinks(cfg LinksConfig) (*Links, error) {
	if inBubble() {
		return nil, errors.New("dmutextest: " +
			"real sockets do not work inside a testing/synctest bubble, because waiting for " +
			"a socket stops the bubble's clock: use NewMemory or StartMemory")
	}
	all := cfg.names()
	if len(slices.Compact(slices.Clone(all))) != len(all) || slices.Contains(all, "") || len(cfg.Members) == 0 {
		return nil, fmt.Errorf(
			"dmutextest: nodes %q: there must be at least one member, and all names must be unique and not empty", all)
	}
	l := &Links{
		members: slices.Sorted(slices.Values(cfg.Members)),
		relays:  make(map[pair]*relay),
		targets: make(map[string]string),
		conns:   make(map[*conn]struct{}),
	}
	l.matrix = newMatrix(cfg)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	for _, from := range all {
		for _, to := range l.members {
			if from == to {
				continue
			}
			r, err := newRelay(l, from, to)
			if err != nil {
				return nil, errors.Join(err, l.Close())
			}
			l.relays[pair{from, to}] = r
		}
	}
	for _, r := range l.relays {
		l.wg.Go(r.accept)
	}
	return l, nil
}

// inBubble reports whether the caller runs in a synctest bubble. Only a stack trace reveals this.
func inBubble() bool {
	var text [128]byte // The first line reads "goroutine 7 [running, synctest bubble 1]:".
	head, _, _ := bytes.Cut(text[:runtime.Stack(text[:], false)], []byte("\n"))
	return bytes.Contains(head, []byte("synctest bubble"))
}

// Peers returns the list of peers for one node, with each other member at the address of its relay.
// The node's own entry is the address from SetTarget, or 127.0.0.1:0 before that. The caller owns
// the slice.
func (l *Links) Peers(from string) []dmutex.Peer {
	peers := make([]dmutex.Peer, 0, len(l.members))
	for _, to := range l.members {
		addr := "127.0.0.1:0"
		switch own := l.target(to); {
		case from != to:
			addr = l.Addr(from, to)
		case own != "":
			addr = own
		}
		peers = append(peers, dmutex.Peer{Name: to, Addr: addr})
	}
	return peers
}

// Addr returns the address at which one node reaches a member. It does not change.
func (l *Links) Addr(from, to string) string {
	r := l.relays[pair{from, to}]
	if r == nil {
		panic(fmt.Sprintf("dmutextest: no relay from %q to %q: members are %q", from, to, l.members))
	}
	return r.tcp.Addr().String()
}

// SetTarget sets the address ("host:port") on which a member listens. Open connections are not
// affected. An empty address means that the member is down, and new connections to it are reset.
func (l *Links) SetTarget(name, addr string) error {
	if !slices.Contains(l.members, name) {
		return fmt.Errorf("dmutextest: %q is not a member: members are %q", name, l.members)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.targets[name] = addr
	return nil
}

func (l *Links) target(name string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.targets[name]
}

// Break implements [Faults].
func (l *Links) Break(a, b string) {
	l.check(a, b)
	for _, c := range l.open() {
		aToB := c.relay.from == a && c.relay.to == b
		bToA := c.relay.from == b && c.relay.to == a
		if aToB || bToA {
			c.reset()
		}
	}
}

// Close resets all connections and closes all listeners. It returns when all goroutines have
// exited. Further calls do nothing.
func (l *Links) Close() error {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.cancel()
	for _, r := range l.relays {
		r.close()
	}
	for _, c := range l.open() {
		c.reset()
	}
	l.wg.Wait()
	return nil
}

// open returns the connections that are open.
func (l *Links) open() []*conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.conns))
}

// add registers a connection. It returns false if the Links are closed or the relay is full.
func (l *Links) add(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || c.relay.open >= maxConns {
		return false
	}
	c.relay.open++
	l.conns[c] = struct{}{}
	return true
}

func (l *Links) remove(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
	c.relay.open--
}
