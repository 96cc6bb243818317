package dmutex

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/treequorum/dmutex/transport"
)

// fakeNetwork is an in-memory network that drops, delays and duplicates messages.
type fakeNetwork struct {
	*transport.Network

	mu       sync.Mutex
	faults   faults
	rng      *rand.Rand
	ways     map[way]*oneDirection
	isolated map[string]bool
}

// faults apply to all messages of a fakeNetwork.
type faults struct {
	seed               uint64
	minDelay, maxDelay time.Duration // the bounds of the uniformly distributed one-way delay
	loss, duplicate    float64       // probabilities between 0 and 1
	reorder            bool          // whether a message may overtake an earlier one
}

type way struct{ from, to string }

// oneDirection is the state of one direction of a link.
type oneDirection struct {
	down     bool
	min, max time.Duration // the bounds of the delay, or zero for the network's bounds
	latest   time.Time     // when the last message arrives
}

func newFakeNetwork(f faults) *fakeNetwork {
	n := &fakeNetwork{faults: f, rng: rand.New(rand.NewPCG(f.seed, 0)), ways: make(map[way]*oneDirection), isolated: make(map[string]bool)}
	n.Network = transport.NewNetwork(n.carry)
	return n
}

// change calls f with the state of one direction. The caller must not hold n.mu.
func (n *fakeNetwork) change(from, to string, f func(*oneDirection)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f(n.way(from, to))
}

func (n *fakeNetwork) way(from, to string) *oneDirection {
	d := n.ways[way{from, to}]
	if d == nil {
		d = new(oneDirection)
		n.ways[way{from, to}] = d
	}
	return d
}

// SetLink blocks or unblocks one direction of a link.
func (n *fakeNetwork) SetLink(from, to string, up bool) {
	n.change(from, to, func(d *oneDirection) { d.down = !up })
}

// SetDelay sets how long messages take in one direction.
func (n *fakeNetwork) SetDelay(from, to string, least, most time.Duration) {
	n.change(from, to, func(d *oneDirection) { d.min, d.max = least, most })
}

// Isolate partitions a node from all others in both directions, or heals that partition.
func (n *fakeNetwork) Isolate(name string, isolated bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isolated[name] = isolated
}

// SetFaults sets the probabilities that a message is dropped or duplicated.
func (n *fakeNetwork) SetFaults(loss, duplicate float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults.loss, n.faults.duplicate = loss, duplicate
}

// carry returns the arrival time of each copy of a message.
func (n *fakeNetwork) carry(from, to string) (arrivals []time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := n.way(from, to)
	if d.down || n.isolated[from] || n.isolated[to] || n.rng.Float64() < n.faults.loss {
		return nil
	}
	copies := 1
	if n.rng.Float64() < n.faults.duplicate {
		copies = 2
	}
	least, most := n.faults.minDelay, n.faults.maxDelay
	if d.max > 0 {
		least, most = d.min, d.max
	}
	for range copies {
		due := time.Now().Add(least + time.Duration(n.rng.Int64N(int64(max(most-least, 0))+1)))
		if !n.faults.reorder && due.Before(d.latest) {
			due = d.latest
		}
		d.latest = due
		arrivals = append(arrivals, due)
	}
	return arrivals
}
