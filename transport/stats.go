package transport

import (
	"errors"
	"sync"
)

// Stats holds the counters of a transport. All fields except the two gauges only increase.
type Stats struct {
	FramesIn, FramesOut uint64 // messages received and messages written
	BytesIn, BytesOut   uint64 // frame bytes, including headers
	Writes              uint64 // write calls; FramesOut/Writes is the average batch size

	DroppedFull    uint64 // messages evicted from a full queue
	DroppedStale   uint64 // messages that were queued for longer than Limits.QueueAge
	DroppedNoRoute uint64 // messages for a node without an address or an open connection
	DroppedBroken  uint64 // messages lost when a connection failed or closed
	EncodeErrors   uint64 // messages that exceed the limits of the wire format

	Dials            uint64 // connection attempts
	DialsRefused     uint64 // attempts that were refused or reset
	DialsBusy        uint64 // attempts for which the member had no room
	DialsFailed      uint64 // attempts that failed otherwise, such as by a timeout
	Mismatches       uint64 // handshakes with an unexpected cluster, version or name
	HandshakesFailed uint64 // inbound connections without a valid hello
	DecodeErrors     uint64 // malformed frames; each closes its connection
	Unknown          uint64 // dropped messages whose type only a later version knows
	Damaged          uint64 // frames with a wrong checksum; each closes its connection
	Misaddressed     uint64 // dropped messages with the wrong direction, or that a client may not send
	Replaced         uint64 // inbound connections closed because their peer had too many
	Revoked          uint64 // connections closed because the peer was no longer authorized

	Inbound, Outbound int64 // gauges of open connections
}

// counters is a Stats that is safe for concurrent use.
type counters struct {
	mu    sync.Mutex
	total Stats
}

// add increases one of the fields of c.total by n.
func (c *counters) add(which *uint64, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*which += uint64(n)
}

// sent counts one write.
func (c *counters) sent(frames, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total.Writes++
	c.total.FramesOut += uint64(frames)
	c.total.BytesOut += uint64(bytes)
}

// received counts a payload and the result of decoding it. It returns false if the payload is
// malformed. A message from a later version is not malformed.
func (c *counters) received(payload []byte, isMessage bool, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total.BytesIn += uint64(frameHeader + len(payload))
	switch {
	case isMessage:
		c.total.FramesIn++
	case err == nil: // The payload is a common header.
	case errors.Is(err, ErrUnknownType):
		c.total.Unknown++
	default:
		c.total.DecodeErrors++
		return false
	}
	return true
}

// stats returns a copy of the counters.
func (c *counters) stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total
}
