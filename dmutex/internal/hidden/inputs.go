package hidden

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/x/addrcache"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// Inputs lists what a node takes from its machine: the clocks, the network, the disk and
// randomness. It is the hidden field of a dmutex.Config, in which a simulated machine supplies its
// own inputs. A zero field selects the input of the real machine.
type Inputs struct {
	// Now reads the clock on which leases expire.
	Now func() time.Duration
	// Wall reads the wall clock.
	Wall func() time.Time
	// Listen and Dial replace the sockets below the TCP transport.
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	// Keeper lets the node's port outlive its process.
	Keeper sockets.Keeper
	// Transport replaces TCP. The node closes it.
	Transport transport.Transport
	// Gossip runs gossip over Transport. It is off by default, because no seed controls memberlist.
	Gossip bool
	// Disk replaces the directory that Config.StateDir names.
	Disk statedir.Disk
	// Lookup resolves host names.
	Lookup addrcache.Lookup
	// NewMutex creates a mutex that guards the core. Tests that pause a node need a channel-based
	// mutex, because a goroutine that waits for a sync.Mutex stops virtual time.
	NewMutex func() sync.Locker
	// Seed distinguishes this process from others under the same name.
	Seed uint64
	// Crash stops the node when it is closed, as the death of its process would. The node releases
	// nothing and discards its queued messages. Its leases end with the reason "closed".
	Crash chan struct{}

	// Limits replaces the default limits of the core.
	Limits node.Limits
}

// WithDefaults returns a copy in which each zero field has the input of the real machine.
func (in Inputs) WithDefaults() Inputs {
	if in.Now == nil {
		in.Now = leaseclock.Now
	}
	if in.Wall == nil {
		in.Wall = time.Now
	}
	if in.Lookup == nil {
		in.Lookup = addrcache.SystemLookup
	}
	if in.NewMutex == nil {
		in.NewMutex = func() sync.Locker { return new(sync.Mutex) }
	}
	if in.Seed == 0 {
		in.Seed = rand.Uint64()
	}
	if in.Crash == nil {
		in.Crash = make(chan struct{})
	}
	return in
}
