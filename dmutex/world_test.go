package dmutex

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/meter"
	"github.com/treequorum/dmutex/dmutex/internal/testhook"
	"github.com/treequorum/dmutex/node"
)

// world is a cluster on an in-memory network. Inside a synctest bubble its time is virtual, so the
// time bounds in the tests hold exactly. Unlike dmutextest, which imports this package, a world can
// drop individual messages, pause a node and replace its clocks.
type world struct {
	t     *testing.T
	net   *fakeNetwork
	tap   *wiretap
	epoch time.Time
	peers []Peer
	nodes map[string]*Node
	jump  atomic.Int64 // an offset for all clocks, which simulates a pause of all nodes
}

const (
	oneWay = 10 * time.Millisecond // the default delay of a message in a world
	lanTTL = 3 * time.Second       // the lease TTL of DefaultLANConfig
)

func newWorld(t *testing.T, members int) *world {
	t.Helper()
	w := &world{
		t: t, epoch: time.Now(), nodes: make(map[string]*Node), tap: newWiretap(),
		net: newFakeNetwork(faults{seed: 1, minDelay: oneWay, maxDelay: oneWay}),
	}
	for i := range members {
		name := fmt.Sprintf("n%02d", i+1)
		w.peers = append(w.peers, Peer{Name: name, Addr: name + ":1"})
	}
	return w
}

// start starts one node. If change is not nil, it may alter the node's configuration.
func (w *world) start(name string, change func(*Config)) *Node {
	w.t.Helper()
	cfg := DefaultLANConfig()
	cfg.Name, cfg.Peers = name, w.peers
	cfg.hooks = testhook.Hooks{
		Now:       func() time.Duration { return time.Since(w.epoch) + time.Hour + time.Duration(w.jump.Load()) },
		Transport: w.tap.on(w.net.Join(name)), Seed: uint64(len(w.nodes) + 1),
		NewMutex: newPausable,
	}
	if change != nil {
		change(&cfg)
	}
	n, err := Start(cfg)
	if err != nil {
		w.t.Fatalf("start %s: %v", name, err)
	}
	w.nodes[name] = n
	return n
}

// pausable is a mutex that lets virtual time advance while a goroutine waits for it. See pause.
type pausable chan struct{}

func newPausable() sync.Locker { return make(pausable, 1) }

func (p pausable) Lock()   { p <- struct{}{} }
func (p pausable) Unlock() { <-p }

// startAll starts all members, and waits until their startup wait is over.
func (w *world) startAll() *world { return w.startEach(nil) }

func (w *world) startEach(change func(*Config)) *world {
	w.t.Helper()
	var ttl time.Duration
	for _, p := range w.peers {
		ttl = w.start(p.Name, change).cfg.LeaseTTL
	}
	time.Sleep(ttl * 4 / 3) // The startup wait is 1.1 lease TTLs.
	return w
}

func (w *world) close() {
	for name, n := range w.nodes {
		if err := n.Close(context.Background()); err != nil {
			w.t.Errorf("close %s: %v", name, err)
		}
	}
}

func (w *world) node(i int) *Node { return w.nodes[w.peers[i-1].Name] }

// crash ends a node as the death of its process would.
func crash(n *Node) {
	close(n.cfg.hooks.Crash)
	<-n.Done()
}

// withPID sets the option that only a proxy can set.
func withPID(pid int) Option { return func(o *lockOptions) { o.pid = pid } }

// snapshot returns the figures that package metrics exports.
func snapshot(n *Node) meter.Snapshot {
	s, _ := proxyNode{n}.Snapshot()
	return s
}

// crash stops a node without any message to the other nodes.
func (w *world) crash(name string) {
	w.t.Helper()
	w.net.Isolate(name, true)
	if err := w.nodes[name].Close(context.Background()); err != nil {
		w.t.Fatalf("close %s: %v", name, err)
	}
	delete(w.nodes, name)
	w.net.Isolate(name, false)
}

// sameTree gives all locks the same quorum tree. With seven members, n04 is the root, and n04, n02
// and n01 form a path.
func sameTree(c *Config) { c.hooks.NoRotation = true }

// startWithSameTree is startAll with the same quorum tree for all locks.
func (w *world) startWithSameTree() *world { return w.startEach(sameTree) }

// client starts a client with the settings of the members, and lets it measure its round trips.
func (w *world) client(name string) *Node {
	w.t.Helper()
	cfg := w.node(1).cfg
	n := w.start(name, func(c *Config) {
		c.Client, c.LeaseTTL, c.hooks.NoRotation, c.hooks.TreeOnly = true, cfg.LeaseTTL, cfg.hooks.NoRotation, cfg.hooks.TreeOnly
	})
	time.Sleep(cfg.LeaseTTL / 3)
	return n
}

// link blocks or unblocks both directions between two nodes.
func (w *world) link(a, b string, up bool) {
	w.net.SetLink(a, b, up)
	w.net.SetLink(b, a, up)
}

// restart crashes a node, and starts it again without any state.
func (w *world) restart(name string) *Node {
	w.t.Helper()
	cfg := w.nodes[name].cfg
	w.crash(name)
	return w.start(name, func(c *Config) {
		c.Client, c.LeaseTTL, c.hooks.NoRotation, c.hooks.TreeOnly = cfg.Client, cfg.LeaseTTL, cfg.hooks.NoRotation, cfg.hooks.TreeOnly
	})
}

// holdByOnePath makes client a hold lock x with the grants of only three of seven members.
func (w *world) holdByOnePath() *Lease {
	w.t.Helper()
	held := mustLock(w.t, w.client("a").Mutex("x"))
	if got := w.tap.granters("a", "x"); len(got) != 3 || !slices.Contains(got, "n04") {
		w.t.Fatalf("a holds by %v, want three members with the root", got)
	}
	return held
}

// sent returns the number of messages that all nodes have sent.
func (w *world) sent() (sum uint64) {
	for _, n := range w.nodes {
		s := n.Status().Counters
		sum += s.LockMessages + s.KeepAlives
	}
	return sum
}

// sinceDeadline returns the time since the last known deadline of a lease.
func (w *world) sinceDeadline(l *Lease) time.Duration {
	return time.Duration(l.node.now()) - (proxyLease{l}).Deadline()
}

// expectNoState fails the test if any node still has a lock or a request.
func (w *world) expectNoState() {
	w.t.Helper()
	for name, n := range w.nodes {
		if s := statusOf(n); s.Locks != 0 || s.Requests != 0 {
			w.t.Errorf("%s still has %d locks and %d requests, want 0", name, s.Locks, s.Requests)
		}
	}
}

// pause stalls a node for d, like a stopped process. The node sends nothing, and incoming messages
// wait. The returned channel is closed when the node resumes.
func pause(n *Node, d time.Duration) <-chan struct{} {
	resumed := make(chan struct{})
	go func() {
		n.step(func(*loop) { time.Sleep(d) })
		close(resumed)
	}()
	return resumed
}

// statusOf returns the status of a node's core.
func statusOf(n *Node) (s node.Status) {
	n.step(func(l *loop) { s = l.core.Status(l.now) })
	return s
}
