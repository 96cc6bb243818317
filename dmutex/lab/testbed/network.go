package testbed

import (
	"sync"
	"time"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/lab/memnet"
)

// Network holds the faults of all directions between nodes. It applies them to the messages of the
// nodes that have joined it. A TCP relay can apply them to bytes instead, with [Direction.Chunk].
// The methods of a Network are safe for concurrent use.
type Network struct {
	seed   uint64
	memory *memnet.Network

	mu         sync.Mutex
	directions map[pair]*Direction
	initial    Link // The Link of a direction that has not been used yet.
	disorder   Disorder
	offline    map[string]bool
}

// pair names one direction between two nodes.
type pair struct{ from, to string }

// Disorder describes faults that a single TCP connection never has, but that the protocol must
// tolerate. It applies only to messages in memory.
type Disorder struct {
	Duplicate float64 // The fraction of messages that arrive twice, from 0 to 1.
	Reorder   bool    // Whether jitter lets a message overtake an earlier one.
}

// NewNetwork returns a network without faults. The seed drives its random choices.
func NewNetwork(seed uint64) *Network {
	n := &Network{seed: seed, directions: make(map[pair]*Direction), offline: make(map[string]bool)}
	n.memory = memnet.New(n.schedule)
	return n
}

// Join returns an in-memory transport for the named node.
func (n *Network) Join(name string) transport.Transport { return n.memory.Join(name) }

// Direction returns the direction from one node to another. The nodes need not exist yet.
func (n *Network) Direction(from, to string) *Direction {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := n.directions[pair{from, to}]
	if d == nil {
		d = newDirection(n.seed, from, to, n.initial)
		n.directions[pair{from, to}] = d
	}
	return d
}

// Set replaces the Link of one direction.
func (n *Network) Set(from, to string, l Link) {
	n.Direction(from, to).change(func(now *Link) { *now = l })
}

// SetCut partitions or heals one direction, and keeps the other fields of its Link.
func (n *Network) SetCut(from, to string, cut bool) {
	n.Direction(from, to).change(func(l *Link) { l.Cut = cut })
}

// SetConnected heals or partitions both directions between two nodes.
func (n *Network) SetConnected(a, b string, connected bool) {
	n.SetCut(a, b, !connected)
	n.SetCut(b, a, !connected)
}

// SetAll replaces the Link of every direction, including those of nodes that join later.
func (n *Network) SetAll(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.initial = l
	for _, d := range n.directions {
		d.change(func(now *Link) { *now = l })
	}
}

// SetDisorder duplicates and reorders the messages of all directions.
func (n *Network) SetDisorder(d Disorder) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disorder = d
}

// SetOffline drops all messages from and to a node, or stops doing so. It changes no Link, so other
// partitions remain when the node is back online.
func (n *Network) SetOffline(name string, offline bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.offline[name] = offline
}

// schedule returns the arrival time of each copy of a message.
func (n *Network) schedule(from, to string) []time.Time {
	n.mu.Lock()
	offline := n.offline[from] || n.offline[to]
	disorder := n.disorder
	n.mu.Unlock()
	if offline {
		return nil
	}
	return n.Direction(from, to).message(time.Now(), disorder)
}
