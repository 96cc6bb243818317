// Package testbed is the harness of all tests that run the library or whole programs in virtual
// time. It has one of each part:
//
//   - A [Network] holds the faults of the links. It applies them to messages in memory, to the
//     bytes of a [TCPNetwork], or to those of a relay between real sockets.
//   - A [Wiretap] observes single messages, and drops those that a test selects.
//   - A [MemoryDisk] is a state directory, and [WithFault] makes any disk fail.
//   - [Hosts] starts and kills nodes that exchange messages in memory. A [Machine] has sockets, and
//     runs whole programs.
//
// Packages lab and rig are its front ends. It knows a node only through the interface [Guest].
//
// This package is not covered by the compatibility promise.
package testbed
