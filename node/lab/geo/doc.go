// Package geo implements the command "dmutexlab geo", which computes what a lock costs between
// given sites. It runs real protocol cores in virtual time, so its results do not depend on the
// machine and repeat exactly.
//
// The model has one member with a state directory at each site, and a caller on each member. Only
// the network and the disk take time. Messages between two members stay in order, as on a TCP
// connection. A lost packet therefore does not lose a message: it delays that message and all later
// ones until it is retransmitted.
//
// The package is not part of the compatibility promise.
package geo
