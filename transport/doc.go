// Package transport carries [node.Message] values between the nodes of a
// cluster. A message that cannot be sent is lost: the rules of package node
// repeat what matters, so nothing here reports a failed send as an error.
//
// This package and its subpackages are implementation details of dmutex. They are outside the
// compatibility promise and may change in any release.
//
// # Connections
//
// [TCP] keeps long-lived connections. Each requester dials the members that it
// talks to, and a member answers on the connection that the requester dialed,
// so two members that ask one another have one connection each way. One shared
// connection would save a socket, but one each way
//
//   - lets a client, which listens on nothing, work exactly as a member does,
//   - needs no tie-break when two nodes dial each other at the same moment,
//   - keeps a failure of one direction from breaking the other.
//
// Send therefore looks at the type of a message: answers (see
// [node.MessageType.FromMember]) go to the newest live connection on which the
// receiver's process has spoken, or else to the newest that its name has dialed;
// everything else goes to a connection that is dialed on demand.
//
// A peer that cannot be reached is dialed again after a growing wait, which is cut short when
// that peer dials this node. [TCP.SetPeers] changes the addresses while the node runs: a name
// that has moved is dialed at its new address at once, and one that is gone loses its
// outbound connection, queue and goroutines. It can still ask and be answered.
//
// # Wire
//
// A connection starts with the four bytes of the preamble, then both sides send
// frames: a length, a checksum and a payload of 1 to [MaxFrame] bytes, see frame.go. The
// first frame each way is a hello, see handshake.go; every other frame is one
// message, see codec.go.
//
// # The way of a message
//
// [TCP].Send puts it into the queue of its connection (tcp.go), whose writer sends all that
// waits there at once (conn.go). At the other end [Port] accepts the connection and finds out
// what it is for (port.go), both ends say who they are (handshake.go), and the connection's
// reader hands each message to the [Handler] (conn.go).
//
// With TLS ([TCPConfig].TLS) all this goes through mutual TLS 1.3, see package mtls. The
// name in a hello is then bound to the certificate: a member speaks under its own
// name only, whether it is listed here or not; a client under the name of its certificate, or
// any if that has none, but never under a listed one: its connection ends when SetPeers lists
// its name. A message under another name than the
// hello's is dropped and counted, with TLS or without. The connection stays: its node is
// known, each such message costs no more than a proper one, and it would dial again.
//
// The reader of an accepted connection writes the answers to what it has read by itself.
//
// # Goroutines
//
// [TCP] has one goroutine for each peer that it dials, which dials and writes; one more
// while that connection lives, which dials another when it is silent; one reader for each
// connection; one writer for each accepted connection; and with TLS one that looks at
// certificates again.
// [Port] has one that accepts and a short-lived one for each connection whose
// first byte has not arrived. [Network] has one for each node that joined. All end
// with Close.
package transport
