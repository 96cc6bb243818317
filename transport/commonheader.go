package transport

import (
	"bytes"
	"math"

	"github.com/treequorum/dmutex/node"
)

// commonKind takes the place of the message type in a common header. It is above all types.
const commonKind = math.MaxUint8 + 1

// commonHeader has the fields of a message that rarely change on a connection. It travels in a
// frame of its own, and applies to all later messages in that direction until another one replaces
// it. A message that the receiver skips therefore has no effect on the messages that follow.
type commonHeader struct {
	from, to    node.Incarnation
	fingerprint uint64
	cluster     uint64
	directory   uint64
	version     uint64
	ttl         node.Duration
	condition   node.Condition
}

// hasCommonHeader reports whether the common header applies to a type. Gossip does not come from
// the core, so it has none of those fields.
func hasCommonHeader(typ node.MessageType) bool { return typ != node.MsgGossip }

// hasCondition reports whether messages of a type describe the problems of their sender.
func hasCondition(typ node.MessageType) bool {
	return typ == node.MsgKeepAliveAck || typ == node.MsgNotReady || typ == node.MsgMembership ||
		typ == node.MsgMembershipReply
}

// setFrom copies the fields of m. It keeps the previous condition if m's type has none, and the
// previous incarnation of the receiver if m is for any incarnation. Such messages alternate with
// the others, so the header would otherwise change all the time.
func (h *commonHeader) setFrom(m *node.Message) {
	h.from = m.FromIncarnation
	if !m.ToIncarnation.IsZero() {
		h.to = m.ToIncarnation
	}
	if hasCondition(m.Type) {
		h.condition = m.Condition
	}
	h.fingerprint = m.Fingerprint
	h.cluster = m.Cluster
	h.directory = m.Directory
	h.version = m.Version
	h.ttl = m.TTL
}

// applyTo copies the fields to m, if its type has them.
func (h *commonHeader) applyTo(m *node.Message) {
	if !hasCommonHeader(m.Type) {
		return
	}
	m.FromIncarnation = h.from
	m.ToIncarnation = h.to
	m.Fingerprint = h.fingerprint
	m.Cluster = h.cluster
	m.Directory = h.directory
	m.Version = h.version
	m.TTL = h.ttl
	if hasCondition(m.Type) {
		m.Condition = h.condition
	}
}

// commonHeader visits the fields of a common header.
func (c *coder) commonHeader(h *commonHeader) {
	if c.enc == nil {
		*h = commonHeader{} // A missing field is zero, and not that of the previous header.
	}
	c.incarnation("sender's incarnation", &h.from)
	c.incarnation("receiver's incarnation", &h.to)
	unsigned(c, "fingerprint", &h.fingerprint)
	unsigned(c, "cluster ID", &h.cluster)
	unsigned(c, "directory ID", &h.directory)
	unsigned(c, "version", &h.version)
	nonNegative(c, "lease TTL", &h.ttl)
	c.condition(&h.condition)
}

// sentHeader is the frame of the latest common header that was written to a connection. It is empty
// on a new connection.
//
// Each encoded message includes its common header, so it can be dropped or moved to another
// connection. Only the writer omits a header, because only it knows what the receiver has.
type sentHeader []byte

// appendMessage appends the frames of one encoded message to dst. It omits a common header that
// equals the previous one.
func (h *sentHeader) appendMessage(dst, frames []byte) []byte {
	common, message := splitMessage(frames)
	if len(common) == 0 || bytes.Equal(common, *h) {
		return append(dst, message...)
	}
	*h = append((*h)[:0], common...)
	return append(dst, frames...)
}

// splitMessage returns the two frames that [Encoder.Message] has produced. The first is empty if
// the message has no common header.
func splitMessage(frames []byte) (common, message []byte) {
	size, _ := frameLength(frames) // The receiver detects a length that was corrupted in memory.
	end := frameHeader + size
	if end >= len(frames) {
		return nil, frames
	}
	return frames[:end], frames[end:]
}
