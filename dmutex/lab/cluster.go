package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// startTime limits how long New and NewMemory wait for the cluster.
const startTime = proxy.MaxLeaseTTL * 2

// Options describes a [Cluster]. The zero value selects three members with a lease TTL of 1 second.
type Options struct {
	// Nodes is the number of members, or zero for three. They are named n01, n02 and so on.
	Nodes int
	// Clients is the number of client nodes. They are named c01, c02 and so on.
	Clients int
	// Config returns the configuration of the named node. If it is nil, all nodes use that default.
	// The cluster overwrites Name, Peers, Listen and Role, except that a member may be standalone.
	// Without Credentials, a node is [dmutex.Insecure]. Shared settings must be equal for all names,
	// but a client may leave LeaseTTL zero.
	Config func(name string) dmutex.Config
	// NoStateDirs runs the members without state directories, and therefore with a fixed list of
	// members, and without fencing tokens and values. Otherwise, each member whose Config has no
	// StateDir gets a state directory in memory, which survives Kill and Restart.
	NoStateDirs bool
	// ClockOffsets says how far the wall clock of each named node is ahead. Wall clocks affect only
	// jobs and the expiry of values. The caller must not change the map while the cluster runs.
	ClockOffsets map[string]time.Duration
	// Seed drives the random choices of the network. It does not make a run repeatable, because
	// goroutines that are runnable at the same time run in any order, even under testing/synctest.
	Seed uint64
	// Tap receives the messages of a cluster in memory, if it is not nil.
	Tap *testbed.Wiretap
	// Machines makes the nodes of [NewStopped] talk TCP, each from the machine that has its name.
	// The test then injects faults into this network, and not through the cluster.
	Machines *TCPNetwork
}

// Cluster is a cluster of nodes in this process. Its methods are safe for concurrent use, except
// that Kill, Wipe, Restart and Close must not be called concurrently with each other.
//
// Methods that take a node's name panic if there is no such node.
type Cluster struct {
	opts    Options
	members []string
	clients []string
	links   *Links  // Nil if the network is in memory.
	memory  *memory // Nil if the network uses real sockets.
	hosts   *testbed.Hosts[*dmutex.Node]
	disks   map[string]*testbed.MemoryDisk // The state directories in memory, by node name.
	latest  *sync.Map                      // The *process of each name. Nil except after NewStopped.
}

// New starts a cluster on loopback sockets that are connected through [Links]. It blocks until all
// nodes are ready, which takes a little more than the lease TTL. The cluster is closed when the
// test ends.
//
// New fails the test if the cluster cannot start. It cannot start inside a [testing/synctest]
// bubble; use [NewMemory] there.
func New(t testing.TB, opts Options) *Cluster {
	t.Helper()
	return open(t, opts, Start)
}

// NewMemory is like [New], but uses an in-memory network. Inside a [testing/synctest] bubble the
// whole cluster runs on the bubble's clock, so an hour of partitions passes in a moment.
//
// The in-memory network carries messages instead of bytes. A Cut or a Loss drops messages instead
// of delaying them, and Counters counts messages. Break does nothing, and setting BytesPerSecond or
// Flip panics. The nodes do not run gossip.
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

// Start is like [New], for programs that are not tests. The caller must close the cluster. If Start
// returns an error, for example because ctx is done, it leaves nothing running.
func Start(ctx context.Context, opts Options) (*Cluster, error) { return start(ctx, opts, false) }

// StartMemory is like [NewMemory], for programs that are not tests. The caller must close the
// cluster.
func StartMemory(ctx context.Context, opts Options) (*Cluster, error) { return start(ctx, opts, true) }

// newCluster returns a cluster with its network, but without running nodes.
func newCluster(opts Options, inMemory bool) (*Cluster, error) {
	if opts.Nodes == 0 {
		opts.Nodes = 3
	}
	c := &Cluster{opts: opts, members: numbered("n", opts.Nodes), clients: numbered("c", opts.Clients)}
	c.disks = make(map[string]*testbed.MemoryDisk)
	cfg := LinksConfig{Members: c.members, Clients: c.clients, Seed: opts.Seed}
	if inMemory {
		c.memory = newMemory(cfg)
		c.hosts = testbed.NewHosts[*dmutex.Node](c.memory.net, opts.Seed)
		return c, nil
	}
	links, err := NewLinks(cfg)
	if err != nil {
		return nil, err
	}
	c.links = links
	c.hosts = testbed.NewHosts[*dmutex.Node](nil, opts.Seed)
	return c, nil
}

func start(ctx context.Context, opts Options, inMemory bool) (*Cluster, error) {
	c, err := newCluster(opts, inMemory)
	if err != nil {
		return nil, err
	}
	for _, name := range c.Names() {
		if _, err := c.start(name, nil); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	if err := c.found(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// found founds the cluster, and waits until it is ready.
func (c *Cluster) found(ctx context.Context) error {
	if len(c.members) > 0 {
		if err := c.Node(c.members[0]).Init(ctx); err != nil {
			return fmt.Errorf("dmutextest: the cluster is not ready: %w", err)
		}
	}
	return c.WaitReady(ctx)
}

func numbered(prefix string, n int) []string {
	names := make([]string, 0, max(n, 0))
	for i := range n {
		names = append(names, fmt.Sprintf("%s%02d", prefix, i+1))
	}
	return names
}

// Names returns the names of all members, followed by the names of all clients. The caller owns the
// slice.
func (c *Cluster) Names() []string { return slices.Concat(c.members, c.clients) }

// Members returns the names of the members. The caller owns the slice.
func (c *Cluster) Members() []string { return slices.Clone(c.members) }

// Running returns the nodes that have not stopped, by name. The caller owns the map.
func (c *Cluster) Running() map[string]*dmutex.Node { return c.hosts.Running() }

// Network returns the network below [Cluster.Links]. It has further faults, and accepts any name.
func (c *Cluster) Network() *testbed.Network { return c.matrix().net }

// Links returns the network between the nodes.
func (c *Cluster) Links() Faults {
	if c.links != nil {
		return c.links
	}
	return c.memory
}

// SetLinks replaces the Link of all directions from one node to another. An empty name stands for
// every node. SetLinks panics if there is no such direction.
func (c *Cluster) SetLinks(from, to string, l Link) {
	m := c.matrix()
	found := false
	for _, p := range m.pairs {
		if cmp.Or(from, p.from) == p.from && cmp.Or(to, p.to) == p.to {
			m.Set(p.from, p.to, l)
			found = true
		}
	}
	if !found && from+to != "" {
		m.check(from, to)
	}
}

func (c *Cluster) matrix() *matrix {
	if c.links != nil {
		return c.links.matrix
	}
	return c.memory.matrix
}

// Node returns the named node. After Kill it returns the stopped node, until Restart replaces it.
func (c *Cluster) Node(name string) *dmutex.Node {
	n := c.hosts.Node(name)
	if n == nil {
		panic(fmt.Sprintf("dmutextest: no node %q: the nodes are %q", name, c.Names()))
	}
	return n
}

// Kill stops a node as kill -9 stops a process. The node releases nothing and sends no further
// messages. Its connections close, and its address refuses new ones. Kill returns when the node has
// stopped completely.
//
// Kill cannot kill the goroutines that work under the node's leases. Instead, the leases end with
// [status.ReasonClosed]. To simulate a power failure, in which no connection is closed, isolate the
// node before killing it.
func (c *Cluster) Kill(name string) {
	c.Node(name) // This panics if the name is unknown.
	c.hosts.Kill(name)
}

// Crash stops a node of a cluster in memory as a power failure would: the other nodes do not even
// see its connections close.
func (c *Cluster) Crash(name string) {
	c.Node(name) // This panics if the name is unknown.
	c.hosts.Crash(name)
}

// Restart starts a new process for the named node, after killing the old one if necessary. On real
// sockets the node gets a new address. Restart does not wait for the node's startup wait, which
// lasts a little longer than the lease TTL; see [Cluster.WaitReady].
func (c *Cluster) Restart(name string) (*dmutex.Node, error) {
	c.Kill(name)
	return c.start(name, nil)
}

// Wipe kills the named member and empties its state directory, as the loss of its disk would. After
// Restart, the node joins as a new member, which needs a majority of the voters. If all members are
// wiped, they wait for [dmutex.Node.Init]. Wipe panics if the node has no state directory in
// memory.
func (c *Cluster) Wipe(name string) {
	disk := c.disk(name)
	c.Kill(name)
	disk.Wipe()
}

// SetDiskFull makes all writes to the state directory of the named member fail, or succeed again.
// It panics if the node has no state directory in memory.
func (c *Cluster) SetDiskFull(name string, full bool) { c.disk(name).SetFull(full) }

func (c *Cluster) disk(name string) *testbed.MemoryDisk {
	c.Node(name) // This panics if the name is unknown.
	if c.disks[name] == nil {
		panic(fmt.Sprintf("dmutextest: node %q has no state directory in memory", name))
	}
	return c.disks[name]
}

// start starts a node and points the relays to its address. If change is not nil, it may alter the
// node's configuration.
func (c *Cluster) start(name string, change func(*dmutex.Config)) (*dmutex.Node, error) {
	n, err := c.hosts.Start(name, func(in hidden.Inputs) (*dmutex.Node, error) {
		cfg := c.config(name, in)
		if c.latest != nil {
			c.newProcess(&cfg)
		}
		if change != nil {
			change(&cfg)
		}
		return dmutex.Start(cfg)
	})
	if err != nil {
		return nil, fmt.Errorf("dmutextest: start %s: %w", name, err)
	}
	if addr := n.Status().Addr; c.links != nil && addr != "" {
		return n, c.links.SetTarget(name, addr)
	}
	return n, nil
}

func (c *Cluster) config(name string, in hidden.Inputs) dmutex.Config {
	cfg := dmutex.Config{LeaseTTL: time.Second}
	if c.opts.Config != nil {
		cfg = c.opts.Config(name)
	}
	cfg.Name = name
	cfg.Credentials = cmp.Or(cfg.Credentials, dmutex.Insecure())
	isClient := !slices.Contains(c.members, name)
	switch {
	case isClient:
		cfg.Role = dmutex.RoleClient
	case cfg.Role != dmutex.RoleStandalone:
		cfg.Role = dmutex.RoleMember
	}
	cfg.Listen = ""
	if c.links != nil {
		cfg.Peers = c.links.Peers(name)
		if !isClient {
			cfg.Listen = "127.0.0.1:0"
		}
	} else {
		cfg.Peers = c.memory.peers(c.members)
	}
	switch {
	case c.opts.NoStateDirs:
		cfg.StateDir = ""
		cfg.NoStateDir = true
	case !isClient && cfg.StateDir == "":
		if c.disks[name] == nil {
			c.disks[name] = new(testbed.MemoryDisk)
		}
		cfg.StateDir = testbed.MemoryPath
		in.Disk = c.disks[name]
	}
	if offset := c.opts.ClockOffsets[name]; offset != 0 {
		in.Wall = func() time.Time { return time.Now().Add(offset) }
	}
	if c.opts.Tap != nil {
		in.Transport = c.opts.Tap.On(in.Transport)
	}
	*hidden.Pointer(&cfg) = in
	return cfg
}

// WaitReady waits until every running node is ready ([dmutex.Node.Ready]) and sees all running
// members as up. If ctx is done first, the error describes what is missing.
func (c *Cluster) WaitReady(ctx context.Context) error {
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
	nodes := c.hosts.Running()
	for name, n := range nodes {
		if err := n.Ready(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		for _, m := range n.Status().Members {
			if nodes[m.Name] != nil && m.State != status.StateUp {
				return fmt.Errorf("%s does not see %s as up", name, m.Name)
			}
		}
	}
	return nil
}

// Close shuts down all nodes, without waiting for their holders, and closes the network. It returns
// when all goroutines of the cluster have exited.
func (c *Cluster) Close() error {
	c.hosts.Close()
	if c.links == nil {
		return nil
	}
	return c.links.Close()
}
