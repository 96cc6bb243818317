package dmutex

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/meter"
	"github.com/treequorum/dmutex/dmutex/internal/testhook"
)

// world is a cluster on an in-memory network. Inside a synctest bubble its time is
// virtual: the bounds that tests state hold exactly.
type world struct {
	t     *testing.T
	net   *fakeNetwork
	tap   *wiretap
	epoch time.Time
	peers []Peer
	nodes map[string]*Node
	jump  atomic.Int64 // added to every node's clock: as if all had been stopped
}

const oneWay = 10 * time.Millisecond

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

// start starts one node; change may alter its configuration.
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

// pausable is a mutex that lets virtual time go on while somebody waits for it, see pause.
type pausable chan struct{}

func newPausable() sync.Locker { return make(pausable, 1) }

func (p pausable) Lock()   { p <- struct{}{} }
func (p pausable) Unlock() { <-p }

// startAll starts all members and waits until their quarantine is over.
func (w *world) startAll() *world { return w.startEach(nil) }

func (w *world) startEach(change func(*Config)) *world {
	w.t.Helper()
	var ttl time.Duration
	for _, p := range w.peers {
		ttl = w.start(p.Name, change).cfg.LeaseTTL
	}
	time.Sleep(ttl * 4 / 3) // virtual: T x (1+d) is 1.1 T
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

func mustLock(t testing.TB, m *Mutex) *Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Fatalf("lock %q on %s: %v", m.name, m.node.Name(), err)
	}
	return lease
}

// receive takes from a channel, and fails after two minutes, virtual ones in a
// bubble: nodes that tick for ever would keep a test that waits from ending.
func receive[T any](t testing.TB, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(2 * time.Minute):
		t.Fatal("waited 2 minutes in vain")
	}
	panic("unreachable")
}

func mustUnlock(t testing.TB, l *Lease) {
	t.Helper()
	if err := l.Unlock(); err != nil {
		t.Fatalf("unlock %q: %v, want nil: it was held", l.Name(), err)
	}
}

// withPID sets the option that only a proxy can set.
func withPID(pid int) Option { return func(o *lockOptions) { o.pid = pid } }

// snapshot returns the figures that package metrics exports.
func snapshot(n *Node) meter.Snapshot {
	s, _ := proxyNode{n}.Snapshot()
	return s
}
