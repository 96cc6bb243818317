package transport

import (
	"context"
	"errors"

	"github.com/treequorum/dmutex/node"
)

// The errors of this package are wrapped with details, so test for them with errors.Is.
var (
	// ErrClosed is returned by Start after Close.
	ErrClosed = errors.New("transport: closed")
	// ErrStarted is returned by a second call of Start.
	ErrStarted = errors.New("transport: already started")
	// ErrPortTaken is returned by Listen when the address is in use.
	ErrPortTaken = errors.New("transport: address in use")
	// ErrInvalidFrame indicates a received frame that does not contain a valid message.
	ErrInvalidFrame = errors.New("transport: invalid frame")
	// ErrUnknownType indicates a well-formed message whose type only a later version knows.
	ErrUnknownType = errors.New("transport: message of an unknown type")
	// ErrInvalidMessage indicates a message that cannot be encoded.
	ErrInvalidMessage = errors.New("transport: invalid message")
	// ErrHandshake indicates a connection that did not start with a valid preamble and hello.
	ErrHandshake = errors.New("transport: handshake failed")
)

// Handler receives messages and reports about connections from a transport. Its methods are called
// concurrently from the transport's goroutines. They are not called after Close has returned nil.
type Handler interface {
	// Deliver is called for each received message. It may block to apply back-pressure: the
	// connection is not read meanwhile, and replies on it may be delayed. Deliver must return once
	// the handler's owner shuts down, or Close cannot finish.
	Deliver(m node.Message)
	// PeerRefused reports that a connection to the named peer was refused or reset. This is a hint
	// that the peer is down. It must not block.
	PeerRefused(name string)
	// PeerBusy reports that the named peer has no room for a connection of this node. That holds
	// until a message arrives from the peer, or PeerRefused is called. It must not block.
	PeerBusy(name string)
	// PeerGone reports that the last connection dialed by the named peer has closed. This is a hint
	// that the peer's process has exited. It must not block.
	PeerGone(name string)
	// PeerMismatch reports that the other end of a connection has an unexpected cluster name,
	// protocol version or node name. It is called for every attempt, and unauthenticated peers can
	// dial at any rate, so the handler must limit what it logs. It must not block.
	PeerMismatch(m MismatchError)
}

// Transport sends and receives messages for one node. It is safe for concurrent use.
type Transport interface {
	// Start begins to receive messages and does not wait for any peer. It returns ErrStarted if it
	// is called twice, and ErrClosed after Close.
	Start(h Handler) error
	// Send queues a message for m.To and never blocks. If the queue is full, its oldest message is
	// dropped. The message itself is dropped if there is no route to m.To, for example because a
	// client has disconnected. All messages are dropped before Start and after Close.
	Send(m node.Message)
	// SetPeers replaces the addresses ("host:port") of the members, keyed by name. It copies the
	// map, never blocks, and may be called at any time. Messages that are queued for a member
	// follow it to its new address, and they are dropped if the member is removed. Inbound
	// connections stay open, with one exception: under TLS, a client is disconnected when its name
	// becomes a member's. An empty address lists a member that cannot be dialed.
	SetPeers(addrs map[string]string)
	// Stats returns the counters since Start. It does not block.
	Stats() Stats
	// Close flushes the queues of open connections until ctx ends or the drain time (500 ms by
	// default) has passed. It then closes all connections and waits for its goroutines. It returns
	// an error if a goroutine is still blocked in the Handler. A second call waits for the first.
	Close(ctx context.Context) error
}
