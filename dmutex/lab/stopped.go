package lab

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

// NewStopped is like [NewMemory], but starts no node and does not found the cluster. It is for
// tests that decide when each node starts, with [Cluster.StartNode].
func NewStopped(t testing.TB, opts Options) *Cluster {
	t.Helper()
	c := open(t, opts, func(context.Context, Options) (*Cluster, error) { return newCluster(opts, true) })
	c.latest = new(sync.Map)
	return c
}

// StartNode starts a node in a cluster of [NewStopped], and does not wait until it is ready. Every
// name that is not a member's starts a client. If change is not nil, it may alter the complete
// configuration. The previous node of that name must have stopped.
func (c *Cluster) StartNode(name string, change func(*dmutex.Config)) (*dmutex.Node, error) {
	return c.start(name, change)
}

// process is one run of a node in a cluster of [NewStopped].
type process struct {
	mutexes   []sync.Locker // The mutexes of the node, in the order in which it locks them.
	onMachine *Process      // Nil without Options.Machines.
}

// newProcess prepares the configuration of a node for [Cluster.Pause] and for Options.Machines.
func (c *Cluster) newProcess(cfg *dmutex.Config) {
	p := new(process)
	c.latest.Store(cfg.Name, p)
	in := hidden.Pointer(cfg)
	if machines := c.opts.Machines; machines != nil {
		for i, peer := range cfg.Peers {
			cfg.Peers[i].Addr = machines.Machine(peer.Name).Addr(dmutex.DefaultPort)
		}
		crash := in.Crash
		p.onMachine = machines.Machine(cfg.Name).Start()
		p.onMachine.Configure(cfg)
		in.Crash = crash
	}
	in.NewMutex = func() sync.Locker {
		mutex := testbed.NewMutex()
		p.mutexes = append(p.mutexes, mutex)
		return mutex
	}
}

func (c *Cluster) process(name string) *process {
	c.Node(name) // This panics if the name is unknown.
	p, _ := c.latest.Load(name)
	return p.(*process)
}

// Process returns the process in which a node runs on one of Options.Machines.
func (c *Cluster) Process(name string) *Process { return c.process(name).onMachine }

// Pause stalls a node in a cluster of [NewStopped] for d, like a stopped process. The node sends
// nothing, and incoming messages wait. The returned channel is closed when the node resumes.
func (c *Cluster) Pause(name string, d time.Duration) <-chan struct{} {
	mutexes := c.process(name).mutexes
	for _, mutex := range mutexes {
		mutex.Lock()
	}
	resumed := make(chan struct{})
	time.AfterFunc(d, func() {
		for _, mutex := range mutexes {
			mutex.Unlock()
		}
		close(resumed)
	})
	return resumed
}
