// Package mtls authenticates the nodes of a cluster to each other. It uses mutual TLS 1.3 with
// certificates that state a node's name, role and cluster. It also issues such certificates.
//
// Like package transport, this package is outside the compatibility promise.
//
// # Identity
//
// A certificate carries its node's [Identity] as one URI among its subject alternative names:
//
//	dmutex://CLUSTER/member/NAME    the member NAME
//	dmutex://CLUSTER/client/NAME    the client NAME
//	dmutex://CLUSTER/client         a client that may use any name except a member's
//
// Some tools, such as Helm, cannot write a URI. A certificate without URIs may therefore have the
// identity as its common name, if its issuer is dedicated to the cluster. A dedicated issuer is one
// of the trusted CAs, and has the common name dmutex://CLUSTER. Common names that any other CA has
// signed are ignored.
//
// Host names and IP addresses in a certificate are ignored, so a member can move without a new
// certificate. A member both dials and accepts connections, so it needs the extended key usages for
// client and server authentication. A client needs only client authentication.
//
// # Verification
//
// [Credentials.Client] and [Credentials.Server] verify the peer during the handshake, before any
// application data is read. The chain must lead to a trusted CA, be valid at that time, and allow
// the key usage. The peer must belong to the same cluster. A dialed peer must be the intended
// member.
//
// The caller must check with [Conn.Peer] that the peer then uses the name in its certificate.
package mtls
