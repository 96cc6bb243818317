// Package testbed runs nodes inside a test: it starts and kills them, and injects faults into the
// traffic between them.
//
// Package lab is its front end. The tests inside package dmutex use testbed directly, because they
// cannot import lab, which imports dmutex. For the same reason, testbed knows a node only through
// the interface [Node].
package testbed
