// Package testhook is what tests replace in a node. Only packages below dmutex can import
// it, so no program crashes its nodes, or replaces their clock, by a slip.
package testhook

import (
	"sync"
	"time"

	"github.com/treequorum/dmutex/transport"
)

// Hooks replace what a node talks over and by which clock it goes. A zero field
// leaves what a node takes by itself.
type Hooks struct {
	Now       func() time.Duration // the lease clock, instead of dmutex.BootNow
	Wall      func() time.Time
	Transport transport.Transport // instead of TCP; the node closes it
	Gossip    bool                // runs gossip over Transport; off by default, because no seed controls memberlist
	Lookup    transport.Lookup    // of host names
	Turn      func() sync.Locker  // makes what guards the core: a mutex that is held for long stops virtual time
	Seed      uint64              // must differ between any two starts
	// Crash, once it is closed, ends the node as the death of its process would, as far as
	// others can see: nothing is released, nobody is told, what is queued is lost. In this
	// process its leases end, reason "closed".
	Crash chan struct{}
}
