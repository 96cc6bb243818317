// Package gossip runs hashicorp/memberlist over the connections of the lock protocol. It has no
// port, key or address of its own: a member is identified by its name, and the transport has
// authenticated the sender of every payload.
//
// Gossip adds what a node cannot observe alone. memberlist probes a silent member through other
// members, which distinguishes "down" from "unreachable from here". It also distributes each
// member's [Metadata].
//
// What gossip knows about the members (its view) is advisory. No lock is granted, renewed or lost
// because of it, so a view that is late or wrong cannot violate mutual exclusion.
//
// # Hostile members
//
// A member with a valid certificate can falsify the view, but it must not crash this process or
// exhaust its memory. Payloads are therefore rate-limited per sender, and the size of every value
// is checked before memberlist decodes it (see check.go).
//
// Like package transport, this package is outside the compatibility promise.
package gossip
