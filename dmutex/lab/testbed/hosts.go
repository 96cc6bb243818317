package testbed

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Uptime is the first reading of a simulated clock. The clock of a real host does not start at zero
// either.
const Uptime = time.Hour

// NewMutex returns a mutex that lets virtual time advance while a goroutine waits for it.
func NewMutex() sync.Locker { return async.NewMutex() }

// Guest is the part of dmutex.Guest that [Hosts] needs.
type Guest interface {
	Close(context.Context) error
	Done() <-chan struct{}
	Err() error
}

// Hosts runs one node under each name. Its methods are safe for concurrent use.
type Hosts[N Guest] struct {
	net   *Network // Nil if the nodes use real sockets.
	epoch time.Time
	ahead atomic.Int64 // The sum of all calls of AdvanceClocks, in nanoseconds.
	seed  atomic.Uint64

	mu        sync.Mutex
	processes map[string]process[N] // The latest process of each name, even if it has stopped.
}

// process is one run of a node.
type process[N Guest] struct {
	node  N
	crash chan struct{}
}

// NewHosts returns hosts on which no node runs yet. If net is nil, the nodes use real sockets and
// the real clock. The seeds of the nodes are derived from seed.
func NewHosts[N Guest](net *Network, seed uint64) *Hosts[N] {
	h := &Hosts[N]{net: net, epoch: time.Now(), processes: make(map[string]process[N])}
	h.seed.Store(seed << 16)
	return h
}

// Start calls start, which must start the named node with the given inputs. The previous node of
// that name must have stopped.
func (h *Hosts[N]) Start(name string, start func(hidden.Inputs) (N, error)) (N, error) {
	in := hidden.Inputs{Seed: h.seed.Add(1), Crash: make(chan struct{})}
	if h.net != nil {
		in.Transport = h.net.Join(name)
		in.Now = h.now
	}
	n, err := start(in)
	if err != nil {
		return n, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.processes[name] = process[N]{node: n, crash: in.Crash}
	return n, nil
}

// now is the clock of the nodes on an in-memory network. It is virtual inside a synctest bubble.
func (h *Hosts[N]) now() time.Duration {
	return Uptime + time.Since(h.epoch) + time.Duration(h.ahead.Load())
}

// AdvanceClocks makes the clocks of all nodes on an in-memory network jump forward, as if all hosts
// had been suspended for d.
func (h *Hosts[N]) AdvanceClocks(d time.Duration) { h.ahead.Add(int64(d)) }

// Node returns the latest node of a name, even if it has stopped. It returns the zero N if no node
// of that name has been started.
func (h *Hosts[N]) Node(name string) N {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.processes[name].node
}

// Running returns the nodes that have not stopped, by name. The caller owns the map.
func (h *Hosts[N]) Running() map[string]N {
	h.mu.Lock()
	defer h.mu.Unlock()
	nodes := make(map[string]N)
	for name, p := range h.processes {
		if p.node.Err() == nil {
			nodes[name] = p.node
		}
	}
	return nodes
}

// Kill stops a node as kill -9 stops a process, and returns when the node has stopped completely.
// The node must have been started, but it may have stopped already.
func (h *Hosts[N]) Kill(name string) {
	h.mu.Lock()
	p := h.processes[name]
	select {
	case <-p.crash:
	default:
		close(p.crash)
	}
	h.mu.Unlock()
	<-p.node.Done()
}

// Crash stops a node on an in-memory network as a power failure would: the other nodes do not even
// see its connections close.
func (h *Hosts[N]) Crash(name string) {
	h.net.SetOffline(name, true)
	h.Kill(name)
	h.net.SetOffline(name, false)
}

// Close shuts down all nodes, and returns when they have stopped completely.
func (h *Hosts[N]) Close() {
	h.mu.Lock()
	processes := slices.Collect(maps.Values(h.processes))
	h.mu.Unlock()
	var wg sync.WaitGroup
	for _, p := range processes {
		wg.Go(func() { Stop(p.node) })
	}
	wg.Wait()
}

// Stop closes a node without waiting for its holders, and returns when it has stopped completely.
func Stop(n Guest) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.Close(ended) // The error only says that the context has ended.
	<-n.Done()
}
