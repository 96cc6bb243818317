package lab

import (
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

// Link describes what happens to the traffic from one node to another. The zero Link delivers
// everything immediately and in order.
type Link struct {
	// Delay is the minimum one-way delay. A random delay of up to Jitter, uniformly distributed, is
	// added to it. Data stays in order.
	Delay, Jitter time.Duration
	// Loss is the fraction of packets that are lost, from 0 to 1. Lost TCP data arrives late, as if
	// it were retransmitted: the first retransmission takes 200 ms, each further one takes twice as
	// long, and there are at most six. A Loss of 1 is equivalent to Cut.
	Loss float64
	// Cut partitions the direction: nothing arrives, and neither end gets an error. TCP data and
	// the closing of connections are held back and arrive when the partition heals. The relay holds
	// up to 256 KiB per connection, in addition to the kernel's buffers.
	Cut bool
	// BytesPerSecond limits the bandwidth. Zero means no limit.
	BytesPerSecond int
	// Flip is the fraction of chunks of TCP data that arrive with one bit flipped, from 0 to 1. A
	// chunk has up to 16 KiB. The receiver closes the connection when it detects the corruption,
	// and the connection is then dialed again.
	Flip float64
}

// Counters counts the traffic of one direction.
type Counters struct {
	Bytes   uint64 // Delivered bytes.
	Packets uint64 // Delivered chunks of TCP data, or messages in memory.
	Dropped uint64 // Lost messages in memory.
	Delayed uint64 // Retransmitted chunks of TCP data.
	Flipped uint64 // Chunks of TCP data with a flipped bit.
}

// Faults injects faults into the network between nodes.
//
// A direction is all traffic that one node sends to another, on any connection. The methods are
// safe for concurrent use, take effect immediately, and do not wait for the network. They panic if
// a node is unknown or if from equals to, so that a test with a misspelled name cannot pass.
type Faults interface {
	// Set replaces the Link of one direction.
	Set(from, to string, l Link)
	// SetAll replaces the Link of every direction with the result of f.
	SetAll(f func(from, to string) Link)
	// Link returns the current Link of one direction.
	Link(from, to string) Link
	// Isolate partitions the named nodes from all others in both directions. The named nodes stay
	// connected to each other. Isolate changes only the Cut field of each Link.
	Isolate(names ...string)
	// Heal sets all Links to the zero Link.
	Heal()
	// Break resets the connections between two nodes (TCP RST). The nodes may reconnect
	// immediately.
	Break(a, b string)
	// Counters returns the counters of one direction.
	Counters(from, to string) Counters
}

// pair is one direction between two nodes.
type pair struct{ from, to string }

// matrix restricts a network to the directions between known nodes. It implements [Faults] except
// for Break.
type matrix struct {
	net      *testbed.Network
	names    []string // The names of all nodes, sorted.
	pairs    []pair   // All directions, in a fixed order.
	inMemory bool     // Whether the network carries messages instead of bytes.
}

func newMatrix(cfg LinksConfig) *matrix {
	m := &matrix{net: testbed.NewNetwork(cfg.Seed), names: cfg.names()}
	for _, from := range m.names {
		for _, to := range m.names {
			if from != to && cfg.linked(from, to) {
				m.pairs = append(m.pairs, pair{from, to})
			}
		}
	}
	return m
}

// check panics if there is no such direction.
func (m *matrix) check(from, to string) {
	if !slices.Contains(m.pairs, pair{from, to}) {
		panic(fmt.Sprintf(
			"dmutextest: no link from %q to %q: the nodes are %q, and clients are not linked to each other",
			from, to, m.names))
	}
}

// Set implements [Faults].
func (m *matrix) Set(from, to string, l Link) {
	needsSockets := l.BytesPerSecond > 0 || l.Flip > 0
	if m.inMemory && needsSockets {
		panic("dmutextest: BytesPerSecond and Flip require real sockets: use New instead of NewMemory")
	}
	m.check(from, to)
	m.net.Set(from, to, testbed.Link(l))
}

// SetAll implements [Faults].
func (m *matrix) SetAll(f func(from, to string) Link) {
	for _, p := range m.pairs {
		m.Set(p.from, p.to, f(p.from, p.to))
	}
}

// Link implements [Faults].
func (m *matrix) Link(from, to string) Link {
	m.check(from, to)
	l, _ := m.net.Direction(from, to).Current()
	return Link(l)
}

// Heal implements [Faults].
func (m *matrix) Heal() { m.SetAll(func(string, string) Link { return Link{} }) }

// Isolate implements [Faults].
func (m *matrix) Isolate(names ...string) {
	for _, name := range names {
		if !slices.Contains(m.names, name) {
			panic(fmt.Sprintf("dmutextest: no node %q: the nodes are %q", name, m.names))
		}
	}
	for _, p := range m.pairs {
		if slices.Contains(names, p.from) != slices.Contains(names, p.to) {
			m.net.SetCut(p.from, p.to, true)
		}
	}
}

// Counters implements [Faults].
func (m *matrix) Counters(from, to string) Counters {
	m.check(from, to)
	return Counters(m.net.Direction(from, to).Counters())
}
