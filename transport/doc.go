// Package transport carries [node.Message] values between the nodes of a cluster. Delivery is best
// effort. The protocol in package node retransmits what matters, so a failed send is not an error.
//
// This package and its subpackages are implementation details of dmutex. They are outside the
// compatibility promise and may change in any release.
//
// # Connections
//
// [TCP] maintains long-lived connections. A requester dials each member that it needs, and the
// member replies on that same connection. Two members therefore have one connection in each
// direction. Sharing one would save a socket, but separate connections have three advantages:
//
//   - A client, which accepts no connections, works exactly like a member.
//   - Two nodes that dial each other at the same time need no tie-break.
//   - A failure in one direction does not affect the other.
//
// Send chooses the connection by the type of the message. A reply (see
// [node.MessageType.FromMember]) goes to the newest inbound connection that the receiver's process
// has used. Every other message, including gossip, goes to an outbound connection, which is dialed
// on demand.
//
// An unreachable peer is dialed again with exponential backoff. The backoff is skipped when that
// peer dials this node. [TCP.SetPeers] changes the addresses at run time. A member that has moved
// is dialed at its new address at once. A removed member loses its outbound connection and its
// queue, but it can still send requests and receive replies.
//
// A client without work backs off for longer, and dials at once when it gets work ([TCP.SetIdle]).
//
// A [Port] limits members and clients separately, both during and after the handshake
// (port_admission.go). If it has no room for a peer, it replies that it is busy. A Port can wait
// for an address that the machine does not have yet, and the transport dials nobody until then.
//
// # Wire format
//
// A connection starts with a four-byte preamble, after which both ends send frames. A frame has a
// length, a checksum and a payload of 1 to [MaxFrame] bytes (frame.go). The first frame in each
// direction is a hello (handshake.go). Every later frame is a message (codec.go, fields.go,
// fields_membership.go and fields_value.go) or a common header (commonheader.go).
//
// A message does not repeat what is constant on its connection. Its sender and its receiver are the
// names in the hellos. The incarnations, the fingerprint, the cluster ID, the directory ID, the
// version, the lease TTL and the member's condition are in the common header. It is sent before the
// first message, and whenever one of them changes. Each direction of a connection has its own.
//
// # The path of a message
//
// [TCP.Send] appends the message to the queue of its connection (queue.go). A dialer opens the
// connection if necessary (dialer.go), and the connection's writer sends all queued messages in one
// batch (link.go). At the other end, a [Port] accepts the connection (port.go) and both ends
// identify themselves (handshake.go). The connection's reader validates each frame (validate.go)
// and passes its message to the [Handler]. On an inbound connection the reader also writes the
// replies, which saves a goroutine switch.
//
// # Authentication
//
// With [TCPConfig].TLS, every connection uses mutual TLS 1.3 (see package mtls), and the name in a
// hello must match the certificate. A member may use only its own name, whether or not it is
// listed. A client must use the name in its certificate, or any name if the certificate has none.
// A client may never use the name of a listed member.
//
// When a node's credentials change, or its peer's certificate stops being valid, the dialing end
// opens a new connection before it closes the old one. No message is lost (certrecheck.go). With
// the certificates of a program, it also does so when half of their remaining validity has passed.
//
// With or without TLS, every message has the name in the hello as its sender. A reply on an inbound
// connection is dropped and counted. So is a message of a client that claims a directory ID. The
// connection stays open, because the peer is known and would only dial again.
//
// # Goroutines
//
// For each outbound connection, [TCP] runs a reader, a dialer that also writes, and a goroutine
// that replaces the connection if it falls silent or is outdated. For each inbound connection it
// runs a reader and a writer. With TLS, one more goroutine verifies certificates periodically.
// [Port] runs one goroutine that accepts connections, and a short-lived one for each new
// connection. Close stops all of them.
package transport
