package gossip

import (
	"bytes"
	"errors"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// A payload is one of these prefixes followed by memberlist's own bytes. memberlist uses a stream
// only to exchange its state, with one message in each direction, so a stream is two payloads.
const (
	prefixPacket     = "p"
	prefixState      = "s" // the sender's state; the receiver replies with its own
	prefixStateReply = "r"
)

// placeholderAddress is what every member advertises, because memberlist insists on an IP address.
// It is reserved for documentation and never dialed. As a result, a member can move without
// causing an address conflict in memberlist.
const placeholderAddress = "192.0.2.1:1"

// escapedName indicates a name that joinAddress has escaped. A node name cannot contain this byte.
const escapedName = "\x00"

var errNameRequired = errors.New("gossip: cannot send to a bare address: the member's name is required")

// joinAddress returns the argument for memberlist's Join. The name is escaped because memberlist
// reads it only up to the first slash.
func joinAddress(name string) string {
	return escapedName + url.PathEscape(name) + "/" + placeholderAddress
}

// tunnel is a memberlist transport that turns packets and streams into payloads.
type tunnel struct {
	send     func(to, payload string)
	onProbed func(name string, relayed bool) // reports the outcome of a ping

	// The channels are unbuffered, so a completed send proves that memberlist has finished with the
	// previous packet. Shutdown relies on that.
	packets chan *memberlist.Packet
	streams chan net.Conn

	mu     sync.Mutex
	pings  map[uint32]ping // pings without a direct acknowledgment, by sequence number
	closed bool
}

// ping is a probe that the local member has sent.
type ping struct {
	to       string
	sent     time.Time
	indirect bool // other members have been asked to probe the target
	relayed  bool // another member has forwarded an acknowledgment
}

var _ memberlist.NodeAwareTransport = (*tunnel)(nil)

func newTunnel(send func(to, payload string), onProbed func(string, bool)) *tunnel {
	return &tunnel{
		send:     send,
		onProbed: onProbed,
		pings:    make(map[uint32]ping),
		packets:  make(chan *memberlist.Packet),
		streams:  make(chan net.Conn),
	}
}

// deliver checks a payload and passes it to memberlist. It drops a payload that fails the check or
// has a prefix that only a later version knows. It must not be called after Shutdown.
func (t *tunnel) deliver(from, payload string) {
	if payload == "" {
		return
	}
	data := []byte(payload[1:])
	switch prefix := payload[:1]; prefix {
	case prefixPacket:
		first, err := checkPacket(data)
		if err != nil {
			return
		}
		// Before v0.7, memberlist crashes on the acknowledgment of a ping that it is about to send.
		if first.kind == msgAck && !t.recordAck(from, first.seqNo) {
			return
		}
		t.deliverPacket(data)
	case prefixState:
		t.deliverState(data, func(b []byte) { t.send(from, prefixStateReply+string(b)) })
	case prefixStateReply:
		t.deliverState(data, func([]byte) {})
	}
}

func (t *tunnel) deliverPacket(data []byte) {
	t.packets <- &memberlist.Packet{Buf: data, From: &net.TCPAddr{}, Timestamp: time.Now()}
}

// deliverState returns once memberlist has merged the state, so only one is decoded at a time.
func (t *tunnel) deliverState(data []byte, reply func([]byte)) {
	if checkState(data) != nil {
		return
	}
	s := newStream(data, reply)
	t.streams <- s
	<-s.closed
}

// recordAck notes whether a ping was acknowledged by its target or by way of another member.
// memberlist does not expose the difference. recordAck reports whether the ping was outstanding.
func (t *tunnel) recordAck(from string, seqNo uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.pings[seqNo]
	if !ok {
		return false
	}
	p.relayed = from != p.to
	t.pings[seqNo] = p
	if !p.relayed {
		delete(t.pings, seqNo)
	}
	t.onProbed(p.to, p.relayed)
	return true
}

// forgetPingsBefore discards pings that memberlist no longer waits for. A ping that no other member
// was asked to repeat shows nothing about relays. Before v0.6, memberlist picks those members by
// trial, and sometimes finds none in a small cluster.
func (t *tunnel) forgetPingsBefore(limit time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.pings, func(_ uint32, p ping) bool {
		expired := p.sent.Before(limit)
		if expired && p.indirect && !p.relayed {
			t.onProbed(p.to, false)
		}
		return expired
	})
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *tunnel) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return now, net.ErrClosed
	}
	if first, err := checkPacket(b); err == nil {
		t.recordProbe(first, to.Name, now)
	}
	t.send(to.Name, prefixPacket+string(b))
	return now, nil
}

// recordProbe notes an outgoing message if it is a direct or an indirect ping. The caller holds mu.
func (t *tunnel) recordProbe(sent header, to string, now time.Time) {
	p, outstanding := t.pings[sent.seqNo]
	switch {
	case sent.kind == msgPing:
		t.pings[sent.seqNo] = ping{to: to, sent: now}
	case sent.kind == msgIndirectPing && outstanding:
		p.indirect = true
		t.pings[sent.seqNo] = p
	}
}

// DialAddressTimeout implements memberlist.NodeAwareTransport. The stream has nothing to read: the
// reply reaches memberlist later, as an inbound stream.
func (t *tunnel) DialAddressTimeout(to memberlist.Address, _ time.Duration) (net.Conn, error) {
	name := to.Name
	if escaped, ok := strings.CutPrefix(name, escapedName); ok {
		name, _ = url.PathUnescape(escaped) // The output of joinAddress is always valid.
	}
	return newStream(nil, func(b []byte) { t.send(name, prefixState+string(b)) }), nil
}

// Shutdown implements memberlist.Transport. It acknowledges all outstanding pings, because
// memberlist's goroutines would otherwise wait for their timeouts after Close has returned.
func (t *tunnel) Shutdown() error {
	// Wait until memberlist has handled the previous packet, which may cause one more ping.
	t.deliverPacket(nil)
	t.mu.Lock()
	t.closed = true
	pings := maps.Clone(t.pings)
	t.mu.Unlock()
	for seqNo := range pings {
		t.deliverPacket(ackPacket(seqNo))
	}
	t.deliverPacket(nil)
	return nil
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (*tunnel) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	addr := netip.MustParseAddrPort(placeholderAddress)
	return addr.Addr().AsSlice(), int(addr.Port()), nil
}

// PacketCh implements memberlist.Transport.
func (t *tunnel) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *tunnel) StreamCh() <-chan net.Conn { return t.streams }

// WriteTo implements memberlist.Transport. memberlist calls WriteToAddress instead.
func (*tunnel) WriteTo([]byte, string) (time.Time, error) { return time.Time{}, errNameRequired }

// DialTimeout implements memberlist.Transport. memberlist calls DialAddressTimeout instead.
func (*tunnel) DialTimeout(string, time.Duration) (net.Conn, error) { return nil, errNameRequired }

// stream presents one payload as a net.Conn that never blocks. memberlist writes each message with
// a single call and closes a stream exactly once.
type stream struct {
	*bytes.Reader
	write  func([]byte)
	closed chan struct{}
}

func newStream(data []byte, write func([]byte)) *stream {
	return &stream{Reader: bytes.NewReader(data), write: write, closed: make(chan struct{})}
}

func (s *stream) Write(b []byte) (int, error) {
	s.write(b)
	return len(b), nil
}

func (s *stream) Close() error {
	close(s.closed)
	return nil
}

func (*stream) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (*stream) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (*stream) SetDeadline(time.Time) error      { return nil }
func (*stream) SetReadDeadline(time.Time) error  { return nil }
func (*stream) SetWriteDeadline(time.Time) error { return nil }
