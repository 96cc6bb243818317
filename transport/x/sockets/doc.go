// Package sockets opens TCP sockets, limits how many of them a process accepts, and detects those
// whose peers have left.
//
// # Segment size
//
// [Dial] and [Listen] use a small maximum segment size (MSS). Some tunnels drop large packets
// without an ICMP message. A connection through such a tunnel is established, and then hangs at its
// first large message, which is usually the TLS handshake. Each end announces its MSS to the other,
// so a limit at one end protects both directions. Only Linux lets a program choose the announced
// size. Other systems use their defaults.
//
// # File descriptors
//
// [MaxAPI] and [MaxPeers] divide the file descriptors of the process, so that accepted connections
// cannot use all of them. Half are for connections to the agent's API, and a quarter are for
// connections from clients and unauthenticated peers. The last quarter is a reserve for the
// connections between members, outbound connections, files, lookups and the agent's monitoring
// listener. The functions read the limit at each call, because an operator can change it at any
// time.
package sockets
