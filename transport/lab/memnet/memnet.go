// Package memnet implements [transport.Transport] in memory, for tests in virtual time.
package memnet

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/x/async"
)

// maxInFlight limits the messages that are in flight to one node.
const maxInFlight = 16 << 10

// ErrNameTaken is returned by Start if a node with the same name is already on the network.
var ErrNameTaken = errors.New("memnet: name in use")

// Network is a network in memory. It blocks only on channels and timers, so
// testing/synctest can run it in virtual time. Messages are encoded and decoded as on a real
// connection. Each has its own common header, because they can be lost or reordered.
type Network struct {
	schedule func(from, to string) []time.Time

	mu    sync.Mutex
	nodes map[string]*endpoint // started nodes by name
}

// New returns an empty network. For each message it calls schedule, which returns the
// arrival times: none to lose the message, and several to duplicate it. schedule is called
// concurrently. Messages with the same arrival time are delivered in the order in which they were
// sent.
func New(schedule func(from, to string) []time.Time) *Network {
	return &Network{schedule: schedule, nodes: make(map[string]*endpoint)}
}

// Join returns a transport for the named node. The node is on the network from Start until Close,
// and the name may then join again. Start returns an error that wraps [ErrNameTaken] while the name
// is in use.
func (n *Network) Join(name string) transport.Transport {
	return &endpoint{net: n, name: name, ready: make(chan struct{}, 1), done: make(chan struct{})}
}

func (n *Network) join(node *endpoint) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.name] != nil {
		return fmt.Errorf("%w: %q is still on the network: close it first", ErrNameTaken, node.name)
	}
	n.nodes[node.name] = node
	return nil
}

func (n *Network) leave(node *endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.name] == node {
		delete(n.nodes, node.name)
	}
}

func (n *Network) node(name string) *endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.nodes[name]
}

// endpoint is one node's transport on a Network.
type endpoint struct {
	net   *Network
	name  string
	ready chan struct{} // signaled when the earliest envelope may have changed
	done  chan struct{} // closed when Close starts
	wg    sync.WaitGroup

	mu       sync.Mutex
	handler  transport.Handler // nil before Start
	stats    transport.Stats
	enc      transport.Encoder
	inFlight []envelope // in flight to this node, ordered by arrival time
	dialed   []string   // peers to which this node would have opened a TCP connection
}

// envelope is a message in flight, or a notice that a connection was refused or closed.
type envelope struct {
	due    time.Time
	from   string
	frames []byte // the encoded message; nil for a notice about a connection
	hint   hint
}

// hint is a connection event that real TCP would report, and that the in-memory network simulates.
type hint uint8

const (
	hintNone    hint = iota
	hintRefused      // The sender refused a connection.
	hintGone         // The sender closed the connection that it had dialed.
)

var _ transport.Transport = (*endpoint)(nil)

// Start implements [transport.Transport].
func (m *endpoint) Start(h transport.Handler) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case async.IsClosed(m.done):
		return fmt.Errorf("%w: join the network again", transport.ErrClosed)
	case m.handler != nil:
		return transport.ErrStarted
	}
	if err := m.net.join(m); err != nil {
		return err
	}
	m.handler = h
	m.wg.Go(m.deliver)
	return nil
}

// SetPeers implements [transport.Transport]. It does nothing, because a Network needs no addresses.
func (m *endpoint) SetPeers(map[string]string) {}

// Send implements [transport.Transport].
func (m *endpoint) Send(msg node.Message) {
	m.mu.Lock()
	open := m.handler != nil && !async.IsClosed(m.done)
	if !open || msg.From != m.name || msg.To == m.name {
		m.mu.Unlock()
		m.add(&m.stats.DroppedNoRoute, 1)
		return
	}
	frames, err := m.enc.Message(nil, &msg)
	if !msg.Type.FromMember() && !slices.Contains(m.dialed, msg.To) {
		m.dialed = append(m.dialed, msg.To)
	}
	m.mu.Unlock()
	if err != nil {
		m.add(&m.stats.EncodeErrors, 1)
		return
	}
	now := time.Now()
	arrivals := m.net.schedule(m.name, msg.To)
	receiver := m.net.node(msg.To)
	if receiver == nil && len(arrivals) > 0 {
		m.add(&m.stats.DroppedNoRoute, 1)
		if back := m.net.schedule(msg.To, m.name); len(back) > 0 && !msg.Type.FromMember() {
			m.put(envelope{due: back[0].Add(arrivals[0].Sub(now)), from: msg.To, hint: hintRefused})
		}
		return
	}
	for _, due := range arrivals {
		if !receiver.put(envelope{due: due, from: m.name, frames: frames}) {
			m.add(&m.stats.DroppedFull, 1)
		}
	}
	m.add(&m.stats.Writes, 1)
	m.add(&m.stats.FramesOut, 1)
	m.add(&m.stats.BytesOut, len(frames))
}

// put adds an envelope. It returns false if it had to drop the earliest one to make room.
func (m *endpoint) put(p envelope) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := len(m.inFlight)
	for i > 0 && m.inFlight[i-1].due.After(p.due) {
		i--
	}
	m.inFlight = slices.Insert(m.inFlight, i, p)
	async.Signal(m.ready)
	if len(m.inFlight) <= maxInFlight {
		return true
	}
	m.inFlight = m.inFlight[1:]
	return false
}

// Stats implements [transport.Transport].
func (m *endpoint) Stats() transport.Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stats
}

// add increases one of the fields of m.stats by n.
func (m *endpoint) add(which *uint64, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	*which += uint64(n)
}

// Close implements [transport.Transport]. There is nothing to flush, because sent messages are
// already in flight.
func (m *endpoint) Close(ctx context.Context) error {
	m.mu.Lock()
	if !async.IsClosed(m.done) {
		m.net.leave(m)
		close(m.done)
	}
	dialed := m.dialed
	m.dialed = nil
	m.mu.Unlock()
	m.hangUp(dialed)
	ended := make(chan struct{})
	go func() {
		m.wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("memnet: close: Deliver of %q still blocks: it must return when its owner shuts down: %w",
			m.name, ctx.Err())
	}
}

// hangUp lets peers know that this node's connections have closed. The notice travels like a
// message, so a partition hides it.
func (m *endpoint) hangUp(peers []string) {
	for _, name := range peers {
		peer := m.net.node(name)
		if arrivals := m.net.schedule(m.name, name); peer != nil && len(arrivals) > 0 {
			peer.put(envelope{due: arrivals[0], from: m.name, hint: hintGone})
		}
	}
}

// deliver passes each envelope to the handler at its arrival time.
func (m *endpoint) deliver() {
	r := newReader(m.name)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for !async.IsClosed(m.done) {
		p, wait := m.next()
		if wait <= 0 {
			m.open(p, r)
			continue
		}
		// Do not set a timer while nothing is in flight, or virtual time would jump to its maximum.
		var due <-chan time.Time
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

// next removes and returns the earliest envelope if it is due. Otherwise it returns the time until
// then.
func (m *endpoint) next() (envelope, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.inFlight) == 0 {
		return envelope{}, math.MaxInt64
	}
	p := m.inFlight[0]
	wait := time.Until(p.due)
	if wait <= 0 {
		m.inFlight = m.inFlight[1:]
	}
	return p, wait
}

// open decodes an envelope and calls the handler.
func (m *endpoint) open(p envelope, r *reader) {
	switch p.hint {
	case hintRefused:
		m.add(&m.stats.DialsRefused, 1)
		m.handler.PeerRefused(p.from)
	case hintGone:
		m.handler.PeerGone(p.from)
	case hintNone:
		m.add(&m.stats.BytesIn, len(p.frames))
		msg, err := r.decode(p)
		if err != nil {
			m.add(&m.stats.DecodeErrors, 1)
			return
		}
		m.add(&m.stats.FramesIn, 1)
		m.handler.Deliver(msg)
	}
}

// reader decodes the envelopes of one node.
type reader struct {
	decoder transport.Decoder
	frames  bytes.Reader
	stream  *bufio.Reader
	payload []byte
}

func newReader(name string) *reader {
	return &reader{decoder: transport.Decoder{To: name}, stream: bufio.NewReader(nil)}
}

// decode returns the message of an envelope.
func (r *reader) decode(p envelope) (node.Message, error) {
	r.decoder.From = p.from
	r.frames.Reset(p.frames)
	r.stream.Reset(&r.frames)
	for {
		var err error
		if r.payload, err = transport.ReadPayload(r.stream, r.payload, transport.MaxFrame); err != nil {
			return node.Message{}, err
		}
		if msg, isMessage, err := r.decoder.Next(r.payload); isMessage || err != nil {
			return msg, err
		}
	}
}
