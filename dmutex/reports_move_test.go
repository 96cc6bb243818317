package dmutex

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// moving is a cluster on real sockets whose names lead to other addresses when a node
// moves, as those of a name server do.
type moving struct {
	t *testing.T

	mu    sync.Mutex
	addrs map[string]string
}

// start runs a member at a new address.
func (m *moving) start(name string, peers []Peer) *Node {
	m.t.Helper()
	cfg := DefaultLocalConfig()
	cfg.Name, cfg.Peers, cfg.hooks.NoRotation = name, peers, true
	cfg.LeaseTTL = 3 * time.Second // a busy machine may stand still for some
	// Not one from which systems choose the source ports of connections: nobody is to
	// listen at the address of before.
	cfg.Listen = freePeers(m.t, 1)[0].Addr
	cfg.hooks.Lookup = m.lookup
	m.mu.Lock()
	m.addrs[name] = cfg.Listen
	m.mu.Unlock()
	n, err := Start(cfg)
	if err != nil {
		m.t.Fatal(err)
	}
	return n
}

// lookup is the name server.
func (m *moving) lookup(_ context.Context, addr string) ([]netip.AddrPort, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	name, _, _ := strings.Cut(addr, ":")
	at, err := netip.ParseAddrPort(m.addrs[name])
	return []netip.AddrPort{at}, err
}

// A node that came back under its name at another address was taken for a second one,
// and kept out.
func TestB24MovedNodeIsTheSameNode(t *testing.T) {
	if underRace {
		t.Skip("real sockets and leases of a second: too slow with the race detector")
	}
	m := &moving{t: t, addrs: make(map[string]string)}
	var peers []Peer
	for _, name := range []string{"n01", "n02", "n03", "n04", "n05", "n06", "n07"} {
		peers = append(peers, Peer{Name: name, Addr: name + ":1"})
	}
	nodes := make([]*Node, 0, len(peers))
	for _, p := range peers {
		nodes = append(nodes, m.start(p.Name, peers))
	}
	defer func() { closeAll(t, nodes) }()
	root := 3 // n04: the most is asked of it
	move := func() (old string) {
		m.mu.Lock()
		old = m.addrs["n04"]
		m.mu.Unlock()
		crash(nodes[root]) // so that nobody hears of it
		nodes[root] = m.start("n04", peers)
		return old
	}
	mustUnlock(t, mustLock(t, nodes[0].Mutex("warm-up")))

	// While it waits: its new life asks anew, the old wish holds nobody up.
	held := mustLock(t, nodes[0].Mutex("x"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	told := make(chan status.Waiting, 16)
	waiting := lockLater(ctx, nodes[root].Mutex("x", OnWaiting(func(f status.Waiting) { told <- f })))
	for receive(t, told).Holder != "n01" { // at first it may only know who has not answered yet
	}
	// From T/3 on a holder has spare grants: whoever waits gave up what it had been granted.
	m.until(30*time.Second, "the holder has the grants of all", func() bool {
		l, err := nodes[0].InspectLock(ctx, "x")
		return err == nil && l.Holder != nil && len(l.Holder.Granted) == len(peers)
	})
	old := move()
	if g := receive(t, waiting); !errors.Is(g.err, ErrClosed) {
		t.Errorf("the call of the node that moved: %v, want ErrClosed", g.err)
	}
	waiting = lockLater(ctx, nodes[root].Mutex("x"))
	if conn, err := net.Dial("tcp", old); err == nil {
		conn.Close()
		t.Errorf("somebody listens at %s still", old)
	}
	moved := time.Now()
	m.until(30*time.Second, "all see n04 again", func() bool { return allSee(nodes, nodes[root]) })
	t.Logf("moved while it waited: all see it after %v", time.Since(moved).Round(time.Millisecond))
	mustUnlock(t, held)
	g := receive(t, waiting)
	if g.err != nil {
		t.Fatalf("the node that moved: %v", g.err)
	}

	// While it holds: the old hold lapses once, when its session ends.
	token, err := g.lease.Token(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	moved = time.Now()
	next := lockLater(ctx, nodes[1].Mutex("x"))
	move()
	if err := context.Cause(g.lease.Context()); !errors.Is(err, ErrLost) {
		t.Errorf("the lease of before: %v, want it lost", err)
	}
	second := receive(t, next)
	if second.err != nil {
		t.Fatal(second.err)
	}
	took := second.at.Sub(moved)
	t.Logf("moved while it held: the next one had the lock after %v", took.Round(time.Millisecond))
	if ttl := nodes[0].cfg.LeaseTTL; took < ttl*8/10 || took > ttl*11/10+patience { // TestNextHolderAfterACrash wants it within 2 s
		t.Errorf("the next one had the lock after %v, want T(1-d) at least, and T(1+d) and what a busy machine takes at most", took)
	}
	if after, err := second.lease.Token(t.Context()); err != nil || after <= token {
		t.Errorf("token %d after %d, %v; want a higher one", after, token, err)
	}
	mustUnlock(t, second.lease)
	m.until(30*time.Second, "all see n04 again", func() bool { return allSee(nodes, nodes[root]) })
	mustUnlock(t, mustLock(t, nodes[root].Mutex("x")))
}

func (m *moving) until(limit time.Duration, what string, ok func() bool) {
	m.t.Helper()
	for deadline := time.Now().Add(limit); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			m.t.Fatalf("not within %v: %s", limit, what)
		}
	}
}

// allSee reports whether the node's quarantine is over, and all others have heard of
// its present life and count on it again.
func allSee(nodes []*Node, moved *Node) bool {
	self := statusOf(moved)
	if self.Quarantined {
		return false
	}
	for _, n := range nodes {
		for _, p := range statusOf(n).Peers {
			if p.Name == moved.Name() && !p.Self && (p.Incarnation != self.Incarnation || !p.Up || p.Vote == node.VoteNone) {
				return false
			}
		}
	}
	return true
}
