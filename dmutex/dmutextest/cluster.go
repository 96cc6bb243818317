package dmutextest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/testhook"
	"github.com/treequorum/dmutex/dmutex/status"
)

// startTime bounds how long New and NewMemory wait.
const startTime = dmutex.MaxLeaseTTL * 2

// Options say what a [Cluster] is made of. The zero value is three members with
// [dmutex.DefaultLocalConfig].
type Options struct {
	// Nodes is how many members there are; zero: 3. They are named n01, n02 and so
	// on.
	Nodes int
	// Clients is how many clients there are, named c01, c02 and so on.
	Clients int
	// Config returns the configuration of the named node; nil: DefaultLocalConfig for
	// all. Name, Peers, Listen and Client are filled in afterwards. What must be the
	// same on all nodes must be the same here.
	Config func(name string) dmutex.Config
	// Seed drives all chance of the network. It does not make a run repeatable:
	// goroutines that are ready at the same time run in any order, also in a bubble.
	Seed uint64
}

// Cluster is a cluster of nodes in this process whose network, and whose nodes, a test
// can hurt. All methods may be called by several goroutines, but for two of Kill,
// Restart and Close at a time.
//
// Methods that take a node's name panic when there is no such node.
type Cluster struct {
	opts    Options
	members []string
	clients []string
	links   *Links  // nil: in memory
	memory  *memory // nil: real sockets
	epoch   time.Time

	mu     sync.Mutex
	nodes  map[string]*dmutex.Node
	crash  map[string]func() // ends the node of that name
	starts uint64
}

// New starts a cluster over real sockets on loopback, with [Links] in between, and
// waits until all of it grants locks, which takes a little more than T (the lease TTL).
// It is closed when the test ends. The test fails when it cannot be started, as inside of a
// [testing/synctest] bubble, which is for [NewMemory].
func New(t testing.TB, opts Options) *Cluster {
	t.Helper()
	return open(t, opts, Start)
}

// NewMemory is New without sockets. Inside of a [testing/synctest] bubble all of it goes by
// the bubble's clock: nothing takes real time, and an hour of cuts passes in a moment.
// There, compare leases by Remaining and Deadline, and not by BootDeadline: BootNow
// stays real.
//
// Its faults differ in this: a message that is sent during a Cut is lost and not held,
// and Loss loses it. There is no gossip. There are no connections, so Break does nothing; BytesPerSecond and Flip
// panic. Counters count messages, not bytes.
func NewMemory(t testing.TB, opts Options) *Cluster {
	t.Helper()
	return open(t, opts, StartMemory)
}

func open(t testing.TB, opts Options, start func(context.Context, Options) (*Cluster, error)) *Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTime)
	defer cancel()
	c, err := start(ctx, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Start is [New] for programs that are not tests. The caller closes the cluster. After an
// error, that of ctx for instance, nothing is left running.
func Start(ctx context.Context, opts Options) (*Cluster, error) { return start(ctx, opts, false) }

// StartMemory is [NewMemory] for programs that are not tests. The caller closes the
// cluster.
func StartMemory(ctx context.Context, opts Options) (*Cluster, error) { return start(ctx, opts, true) }

func start(ctx context.Context, opts Options, inMemory bool) (*Cluster, error) {
	if opts.Nodes == 0 {
		opts.Nodes = 3
	}
	c := &Cluster{
		opts: opts, members: numbered("n", opts.Nodes), clients: numbered("c", opts.Clients),
		epoch: time.Now(), nodes: make(map[string]*dmutex.Node), crash: make(map[string]func()),
	}
	cfg := LinksConfig{Members: c.members, Clients: c.clients, Seed: opts.Seed}
	if inMemory {
		c.memory = newMemory(cfg)
	} else {
		links, err := NewLinks(cfg)
		if err != nil {
			return nil, err
		}
		c.links = links
	}
	for _, name := range c.Names() {
		if _, err := c.start(name); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	if err := c.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func numbered(prefix string, n int) []string {
	names := make([]string, 0, max(n, 0))
	for i := range n {
		names = append(names, fmt.Sprintf("%s%02d", prefix, i+1))
	}
	return names
}

// Names returns the names of all members, and then of all clients. The caller owns the
// slice.
func (c *Cluster) Names() []string { return slices.Concat(c.members, c.clients) }

// Links returns the network between the nodes.
func (c *Cluster) Links() Faults {
	if c.links != nil {
		return c.links
	}
	return c.memory
}

// Node returns the named node. After Kill it is one that has stopped; Restart makes
// another one.
func (c *Cluster) Node(name string) *dmutex.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[name]
	if n == nil {
		panic(fmt.Sprintf("dmutextest: no node %q: the nodes are %q", name, c.Names()))
	}
	return n
}

// Kill ends a node as kill -9 ends a process: it releases nothing and tells nobody,
// and its address refuses connections. Its leases end, reason "closed": the test
// cannot kill the goroutines that worked under them, as the death of a process does.
// Kill returns when nothing of the node runs any more. To crash a whole machine,
// Isolate the node before.
func (c *Cluster) Kill(name string) {
	n := c.Node(name)
	c.mu.Lock()
	crash := c.crash[name]
	c.mu.Unlock()
	crash()
	<-n.Done()
}

// Restart starts the named node again, with nothing in its memory; one that still runs is
// killed before. Over real sockets it gets another address. It does not wait: a
// member grants nothing for T x (1 + d), see [Cluster.AwaitReady].
func (c *Cluster) Restart(name string) (*dmutex.Node, error) {
	c.Kill(name)
	return c.start(name)
}

// start starts a node, and says where it listens.
func (c *Cluster) start(name string) (*dmutex.Node, error) {
	hooks := testhook.Hooks{Crash: make(chan struct{})}
	n, err := dmutex.Start(c.config(name, hooks))
	if err != nil {
		return nil, fmt.Errorf("dmutextest: start %s: %w", name, err)
	}
	c.mu.Lock()
	c.nodes[name], c.crash[name] = n, sync.OnceFunc(func() { close(hooks.Crash) })
	c.mu.Unlock()
	if c.links != nil && n.Addr() != "" {
		return n, c.links.SetTarget(name, n.Addr())
	}
	return n, nil
}

func (c *Cluster) config(name string, hooks testhook.Hooks) dmutex.Config {
	cfg := dmutex.DefaultLocalConfig()
	if c.opts.Config != nil {
		cfg = c.opts.Config(name)
	}
	cfg.Name, cfg.Client = name, slices.Contains(c.clients, name)
	c.mu.Lock()
	c.starts++
	hooks.Seed = c.opts.Seed<<16 + c.starts
	c.mu.Unlock()
	if c.links != nil {
		cfg.Peers, cfg.Listen = c.links.Peers(name), ""
		if !cfg.Client {
			cfg.Listen = "127.0.0.1:0"
		}
	} else {
		cfg.Peers, cfg.Listen = c.memory.peers(c.members), ""
		hooks.Transport = c.memory.net.Join(name)
		hooks.Now = func() time.Duration { return time.Since(c.epoch) + time.Hour }
	}
	cfg.Hook(hooks)
	return cfg
}

// AwaitReady waits until every node that runs is ready ([dmutex.Node.Ready]) and hears
// all members that run. It returns what is missing when ctx ends first.
func (c *Cluster) AwaitReady(ctx context.Context) error {
	poll := time.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for {
		err := c.ready()
		if err == nil {
			return nil
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return fmt.Errorf("dmutextest: the cluster is not ready: %w: %w", err, ctx.Err())
		}
	}
}

func (c *Cluster) ready() error {
	c.mu.Lock()
	nodes := maps.Clone(c.nodes)
	c.mu.Unlock()
	maps.DeleteFunc(nodes, func(_ string, n *dmutex.Node) bool { return n.Err() != nil })
	for name, n := range nodes {
		if err := n.Ready(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		for _, m := range n.Status().Members {
			if nodes[m.Name] != nil && m.State != status.StateUp {
				return fmt.Errorf("%s: has not heard %s", name, m.Name)
			}
		}
	}
	return nil
}

// Close closes all nodes, with a goodbye, and the network. It returns when no goroutine
// of the cluster is left.
func (c *Cluster) Close() error {
	c.mu.Lock()
	nodes := maps.Clone(c.nodes)
	c.mu.Unlock()
	var wg sync.WaitGroup
	errs := make(chan error, len(nodes))
	for _, n := range nodes {
		wg.Go(func() { errs <- n.Close(context.Background()) })
	}
	wg.Wait()
	close(errs)
	var failed error
	for err := range errs {
		failed = errors.Join(failed, err)
	}
	if c.links != nil {
		failed = errors.Join(failed, c.links.Close())
	}
	return failed
}
