package agent

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

// probeTimeout is how long Recover waits for the voters to accept a connection.
const probeTimeout = 2 * time.Second

// Recovery describes the situation in which [Recover] is about to act.
type Recovery struct {
	// Recovery is what the member's state directory contains.
	status.Recovery
	// Member is the name of the member that becomes the only voter.
	Member string
	// Reachable lists the voters whose addresses accept a connection. It includes Member if another
	// process has that member's address, which suggests that this machine is a clone.
	Reachable []string
}

// Recover makes the stopped member with these settings the only voter of its cluster, as
// [dmutex.Recover] does. It first tries to connect to the voters for up to 2 seconds, and calls
// confirm. It changes nothing unless confirm returns true. The error contains a [*ConfigError] if
// the settings are invalid.
func Recover(ctx context.Context, opts Options, confirm func(Recovery) bool) error {
	c, err := load(ctx, opts)
	if err != nil {
		return &ConfigError{err}
	}
	return c.attribute(dmutex.Recover(c.node, func(found status.Recovery) bool {
		return confirm(Recovery{
			Recovery:  found,
			Member:    c.node.Name,
			Reachable: c.reachable(ctx, found.Membership.Voters),
		})
	}))
}

// reachable returns the names whose addresses in the setting "peers" accept a TCP connection.
func (c *config) reachable(ctx context.Context, names []string) []string {
	addresses := c.addresses()
	accepted := make([]string, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			if conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", addresses[name]); err == nil {
				accepted[i] = name
				_ = conn.Close()
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(accepted, func(name string) bool { return name == "" })
}
