package transport

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/node"
)

// maxParcels is how many messages may be on their way to one node in memory.
const maxParcels = 16 << 10

// Network is a network in memory for tests. It has no sockets and waits only on
// channels and timers, so that testing/synctest can drive it in virtual time.
// Messages pass through the codec, as on a real wire.
type Network struct {
	carry func(from, to string) []time.Time

	mu    sync.Mutex
	nodes map[string]*memoryNode // those that are started
}

// NewNetwork returns an empty network. It asks carry when a message arrives that one node
// sends another: at none of these times when it is lost, at several when it is doubled. Several
// goroutines call carry. What is due at the same time arrives in the order of sending.
func NewNetwork(carry func(from, to string) []time.Time) *Network {
	return &Network{carry: carry, nodes: make(map[string]*memoryNode)}
}

// Join returns a transport for the named node. It is on the network from Start to
// Close; a name may join again after that. Start returns [ErrNameTaken], wrapped,
// while another one of that name is there.
func (n *Network) Join(name string) Transport {
	return &memoryNode{net: n, name: name, ready: make(chan struct{}, 1), done: make(chan struct{})}
}

func (n *Network) join(node *memoryNode) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.name] != nil {
		return fmt.Errorf("%w: %q has not left the network: close it first", ErrNameTaken, node.name)
	}
	n.nodes[node.name] = node
	return nil
}

func (n *Network) leave(node *memoryNode) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.name] == node {
		delete(n.nodes, node.name)
	}
}

func (n *Network) node(name string) *memoryNode {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.nodes[name]
}

// memoryNode is one node's transport on a Network.
type memoryNode struct {
	net   *Network
	name  string
	count counters
	ready chan struct{} // of one: the first parcel may be another one
	done  chan struct{} // closed when Close starts
	wg    sync.WaitGroup

	mu      sync.Mutex
	handler Handler // nil before Start
	enc     encoder
	parcels []parcel // on their way to this node, the next due first
}

// parcel is one encoded message or one hint on its way.
type parcel struct {
	due   time.Time
	from  string
	frame []byte // nil: a hint that from refused a connection
}

var _ Transport = (*memoryNode)(nil)

// Start implements [Transport].
func (m *memoryNode) Start(h Handler) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case isClosed(m.done):
		return fmt.Errorf("%w: join the network again", ErrClosed)
	case m.handler != nil:
		return ErrStarted
	}
	if err := m.net.join(m); err != nil {
		return err
	}
	m.handler = h
	m.wg.Go(m.deliver)
	return nil
}

// SetPeers implements [Transport]. It does nothing: a Network needs no addresses.
func (m *memoryNode) SetPeers(map[string]string) {}

// Send implements [Transport].
func (m *memoryNode) Send(msg node.Message) {
	m.mu.Lock()
	open := m.handler != nil && !isClosed(m.done)
	if !open || msg.From != m.name || msg.To == m.name {
		m.mu.Unlock()
		m.count.add(&m.count.DroppedNoRoute, 1)
		return
	}
	frame, err := m.enc.message(nil, &msg)
	m.mu.Unlock()
	if err != nil {
		m.count.add(&m.count.EncodeErrors, 1)
		return
	}
	now := time.Now()
	arrivals := m.net.carry(m.name, msg.To)
	receiver := m.net.node(msg.To)
	if receiver == nil && len(arrivals) > 0 {
		m.count.add(&m.count.DroppedNoRoute, 1)
		if back := m.net.carry(msg.To, m.name); len(back) > 0 && !msg.Type.FromMember() {
			m.put(parcel{due: back[0].Add(arrivals[0].Sub(now)), from: msg.To})
		}
		return
	}
	for _, due := range arrivals {
		if !receiver.put(parcel{due: due, from: m.name, frame: frame}) {
			m.count.add(&m.count.DroppedFull, 1)
		}
	}
	m.count.sent(1, len(frame))
}

// put adds a parcel. It returns false when the one that was due first had to make room.
func (m *memoryNode) put(p parcel) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := len(m.parcels)
	for i > 0 && m.parcels[i-1].due.After(p.due) {
		i--
	}
	m.parcels = slices.Insert(m.parcels, i, p)
	select {
	case m.ready <- struct{}{}:
	default:
	}
	if len(m.parcels) <= maxParcels {
		return true
	}
	m.parcels = m.parcels[1:]
	return false
}

// Stats implements [Transport].
func (m *memoryNode) Stats() Stats { return m.count.stats() }

// Close implements [Transport]. What was sent is under way already and arrives
// without this node, so there is nothing to drain.
func (m *memoryNode) Close(ctx context.Context) error {
	m.mu.Lock()
	if !isClosed(m.done) {
		m.net.leave(m)
		close(m.done)
	}
	m.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		m.wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("transport: close: Deliver of %q still blocks: it must return once its owner closes: %w", m.name, ctx.Err())
	}
}

// deliver hands over each parcel when it is due.
func (m *memoryNode) deliver() {
	var dec decoder
	timer := time.NewTimer(0)
	defer timer.Stop()
	for !isClosed(m.done) {
		p, wait := m.next()
		if wait <= 0 {
			m.open(p, &dec)
			continue
		}
		var due <-chan time.Time // never, when nothing is on its way: virtual time would go on to the end of all days
		if wait < math.MaxInt64 {
			timer.Reset(wait)
			due = timer.C
		}
		select {
		case <-due:
		case <-m.ready:
		case <-m.done:
		}
	}
}

// next takes the parcel that is due, or returns how long it is until one is.
func (m *memoryNode) next() (parcel, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.parcels) == 0 {
		return parcel{}, math.MaxInt64
	}
	p := m.parcels[0]
	wait := time.Until(p.due)
	if wait <= 0 {
		m.parcels = m.parcels[1:]
	}
	return p, wait
}

// open decodes a parcel and calls the handler.
func (m *memoryNode) open(p parcel, dec *decoder) {
	if p.frame == nil {
		m.count.add(&m.count.DialsRefused, 1)
		m.handler.PeerRefused(p.from)
		return
	}
	payload := p.frame[frameHeader:]
	msg, err := dec.message(payload)
	m.count.received(payload, err)
	if err == nil {
		m.handler.Deliver(msg)
	}
}
