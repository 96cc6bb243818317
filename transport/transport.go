package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/treequorum/dmutex/node"
)

// Errors of this package. Each is wrapped with what happened and what to do.
var (
	// ErrClosed is returned by Start after Close.
	ErrClosed = errors.New("transport: closed")
	// ErrStarted is returned by a second Start.
	ErrStarted = errors.New("transport: already started")
	// ErrPortTaken is returned by Listen when the address is in use.
	ErrPortTaken = errors.New("transport: address in use")
	// ErrNameTaken is returned when a node of the same name is on the network.
	ErrNameTaken = errors.New("transport: name in use")
	// ErrInvalidFrame marks a frame that is no valid message of this version.
	ErrInvalidFrame = errors.New("transport: invalid frame")
	// ErrUnknownType marks a sound frame with a message of a type that only a later version
	// knows.
	ErrUnknownType = errors.New("transport: message of an unknown type")
	// ErrInvalidMessage marks a message that cannot be encoded.
	ErrInvalidMessage = errors.New("transport: invalid message")
	// ErrHandshake marks a connection whose first frames were not as expected.
	ErrHandshake = errors.New("transport: handshake failed")
)

// Handler is what a transport calls. The calls come from the transport's own
// goroutines, several at a time; after Close has returned nil there are none.
type Handler interface {
	// Deliver hands over a message that arrived. It may block: that is the
	// back-pressure, the connection is not read meanwhile, and answers on it may wait. It must return once
	// the handler's owner closes, or Close cannot end.
	Deliver(m node.Message)
	// PeerRefused says that a connection to the named peer was refused, reset or
	// failed at once: a hint that the peer is down. It must not block.
	PeerRefused(name string)
	// PeerGone says that the last connection which the named peer had dialed has ended: a hint
	// that its process is dead. It must not block.
	PeerGone(name string)
	// PeerMismatch says that the other end of a connection belongs to another
	// cluster, speaks another version or has another name than expected. It may
	// come again with each attempt (once a second for each peer that is dialed,
	// any rate for what strangers dial): the receiver limits what it logs. It
	// must not block.
	PeerMismatch(m MismatchError)
}

// Transport sends and receives messages for one node.
type Transport interface {
	// Start begins to receive. It does not wait for any peer. It fails with
	// ErrStarted when called twice and with ErrClosed after Close.
	Start(h Handler) error
	// Send hands a message over to be sent to m.To. It never blocks and may be
	// called by several goroutines. When a queue is full the oldest message in it
	// is lost; when no connection is possible (an answer to a client that is
	// gone, a name without an address) m is lost. Before Start and after Close
	// every message is lost.
	Send(m node.Message)
	// SetPeers replaces the addresses ("host:port") of the members, by name, from the next
	// Send on. It copies the map, never blocks, and may be called at any time. What is queued
	// for a name follows it to a new address, and is lost when the name is gone. Connections
	// that others have dialed stay, except with TLS those of clients under a listed name.
	SetPeers(addrs map[string]string)
	// Stats returns the counters since Start. It does not block.
	Stats() Stats
	// Close sends what is queued on live connections, for as long as ctx allows
	// and at most a short drain time (500 ms by default), then closes
	// everything and waits for all goroutines. An error means that some did not
	// end, because a Handler blocks. A second Close waits for the first.
	Close(ctx context.Context) error
}

// Stats are the counters of a transport. All but the two gauges only rise.
type Stats struct {
	FramesIn, FramesOut uint64 // messages received and decoded; messages written
	BytesIn, BytesOut   uint64 // bytes of frames, headers counted
	Writes              uint64 // write calls; FramesOut/Writes is the batching

	DroppedFull    uint64 // oldest of a full queue
	DroppedStale   uint64 // waited longer than the queue age for a connection
	DroppedNoRoute uint64 // no address, or nobody to answer to
	DroppedBroken  uint64 // in a write that failed, or left on a connection that ended
	EncodeErrors   uint64 // messages that break the limits of the wire

	Dials            uint64 // connections tried
	DialsRefused     uint64 // of those, refused, reset or failed at once
	DialsFailed      uint64 // of those, failed otherwise (time-out, handshake)
	Mismatches       uint64 // other cluster, version or name, either direction
	HandshakesFailed uint64 // accepted connections without a proper hello
	DecodeErrors     uint64 // frames that were no message; each ends its connection
	Unknown          uint64 // messages of types that only a later version knows; they are dropped
	Damaged          uint64 // frames whose checksum was wrong; each ends its connection, too
	Misaddressed     uint64 // messages with another sender or receiver than the hello, or of the wrong direction
	Replaced         uint64 // accepted connections closed because their peer has too many
	Revoked          uint64 // live connections closed because the certificate behind them is over, or a client's name became a member's

	Inbound, Outbound int64 // gauges: live connections accepted and dialed
}

// counters are the live Stats.
type counters struct {
	mu sync.Mutex // leaf
	Stats
}

// add raises one of the counters.
func (c *counters) add(which *uint64, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*which += uint64(n)
}

// sent counts one write.
func (c *counters) sent(frames, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Writes++
	c.FramesOut += uint64(frames)
	c.BytesOut += uint64(bytes)
}

// received counts the payload of a frame and what decoding it brought. It returns false when
// it was not even a message of a later version.
func (c *counters) received(payload []byte, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.BytesIn += uint64(frameHeader + len(payload))
	switch {
	case err == nil:
		c.FramesIn++
	case errors.Is(err, ErrUnknownType):
		c.Unknown++
	default:
		c.DecodeErrors++
		return false
	}
	return true
}

// stats returns what was counted up to now.
func (c *counters) stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Stats
}

// MismatchKind says what two nodes do not agree on, in words.
type MismatchKind string

// What a hello can differ in.
const (
	MismatchVersion MismatchKind = "protocol version"
	MismatchCluster MismatchKind = "cluster name"
	MismatchName    MismatchKind = "node name" // another node than expected answers at this address
)

// MismatchError tells how the node at the other end differs from what it should be.
type MismatchError struct {
	Kind    MismatchKind
	Peer    string // the name that was dialed, or that the dialing node gave (may be empty)
	Addr    string // remote address of the connection
	Inbound bool   // true when the other end dialed
	Want    string // what this node has or expects
	Got     string // what the other end has or expects
}

// Error says in one line what differs and where to look. Texts that came from the other end are quoted.
func (m MismatchError) Error() string {
	direction := "dialed"
	if m.Inbound {
		direction = "was dialed by"
	}
	return fmt.Sprintf("%s differs: this node %s %q at %s and has %q, the other end has %q: "+
		"compare the two configurations, and the address listed for that name", m.Kind, direction, m.Peer, m.Addr, m.Want, m.Got)
}

// isClosed reports whether a channel that nobody sends on was closed.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
