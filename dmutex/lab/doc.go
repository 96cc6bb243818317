// Package lab provides the clusters, networks and machines on which dmutex itself is tested.
//
// A [Cluster] runs nodes in this process. [Links] provides its fault-injecting relays on their own,
// for nodes in other processes. A [TCPNetwork] runs whole programs in virtual time, on machines
// with sockets, clocks and disks.
//
// This package is not covered by the compatibility promise of package dmutex. To test a program
// that uses locks, use package dmutextest, which is built on this one.
package lab
