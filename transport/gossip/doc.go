// Package gossip tells which members of a cluster seem to be up. It wraps
// hashicorp/memberlist and is the only package that knows it.
//
// What it reports is a hint and nothing else: it steers which quorum a requester
// asks first. No lock is granted, kept or taken away because of it. Everything here
// may therefore be late, wrong or lost without harm to exclusion.
//
// # Names, not addresses
//
// Members are known by name. The configured list of peers says where a name
// lives; a [transport.Resolver] looks host names up again all the time, so a member may
// move. A name that was never on the list is never dialed, never sent a packet and
// never becomes a member.
//
// memberlist itself gossips IP addresses and takes a changed address for a
// conflict between two nodes. So every node advertises one and the same
// placeholder (an address reserved for documentation), and the transport of
// this package looks up the name instead. A member that comes back at another
// address is then nothing special.
//
// # Lists that differ
//
// [Gossip.SetPeers] changes the list, and nodes may have different ones for a long time.
// That makes nobody look dead:
//
//   - A member sends no packets to a newcomer that it does not list, but answers its streams
//     (with TLS: those of every member of the cluster). The newcomer's probes fall back to TCP
//     and succeed. [TroubleUDP] is reported only when both ends have to fall back.
//   - A name that is taken off the list is no longer joined or reported. But memberlist can
//     forget a node only by telling everybody that it is dead, so it is probed and answered at
//     its last address until it stops, or a listed name gets that address. From then on it is
//     a stranger.
//
// # The shared port
//
// Gossip shares one TCP and UDP port with the lock connections. The owner of the
// port accepts connections, recognizes gossip by its first byte (0 to 13, or 244
// in front of the cluster's label) and passes it on through [Config].Conns. From
// then on this package owns the connection. Packets are read from
// [Config].Packets here, but the socket is closed by its owner.
//
// # Goroutines
//
// One reads packets, one takes over inbound connections, one joins peers that are not
// in the view, one calls [Config].Changed. The rest belongs to memberlist. All have ended when
// [Gossip.Close] returns nil, or are about to within a few milliseconds.
package gossip
