// Package stories holds the tests of the library that take locks only through its public API. It
// has no code of its own.
//
// A story follows a cluster through a situation, such as a partition or a crash, and checks what
// the callers see. Each file is named after its subject. The tests in suite_*_test.go run once
// against a node, and once against an agent.
//
// Stories start their nodes with package lab or dmutextest. A test that concerns one file of
// package dmutex or of package local belongs beside that file, has its name, and uses package rig.
//
// Some stories use dmutex/internal/hidden to set up their nodes, because the public Config cannot
// replace a clock or turn on gossip.
//
// # Writing a story
//
// The helpers are in cluster_test.go and helpers_test.go:
//
//   - startCluster starts the members and waits out their startup wait. newCluster starts no node,
//     so that the story can call startNode or startMembers itself.
//   - In both clusters, a message takes oneWay (10 ms), and the default lease TTL is testTTL (3 s).
//   - member returns a member by its number, which starts at 1.
//   - mustLock acquires a lock. lockLater does so in a goroutine, and returns a channel.
//   - lostAt waits until a lease is lost, checks the reason, and returns the time.
//
// A story that is still running after 1000 lease TTLs panics with "NAME hangs". This guard is off
// in slow tests and under the race detector.
//
// Run a story inside synctest.Test, so that time is virtual:
//
//	cl := startCluster(t, lab.Options{Nodes: 3})
//	lease := mustLock(t, member(cl, 1).Mutex("a"))
//	next := lockLater(t.Context(), member(cl, 2).Mutex("a"))
//	cl.Links().Isolate("n01")
//	lost := lostAt(t, lease, status.ReasonPartitioned) // (<-next).at must not be before lost.
//
// This package is not covered by the compatibility promise.
package stories
