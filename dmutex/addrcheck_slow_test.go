//go:build slow

package dmutex

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

func TestPeersReconnectByHostNameWithoutANameServer(t *testing.T) {
	t.Parallel()
	var away atomic.Bool
	hosts := make(map[string]netip.AddrPort)
	var last Config
	nodes := startTCP(t, socketOptions{members: 3, config: func(c *Config) {
		named := slices.Clone(c.Peers)
		for i, p := range c.Peers {
			named[i].Addr = p.Name + ".example:7970"
			// Only the first call writes, because running nodes read the map.
			if len(hosts) < len(c.Peers) {
				hosts[named[i].Addr] = netip.MustParseAddrPort(p.Addr)
			}
			if p.Name == c.Name {
				c.Listen = p.Addr
			}
		}
		c.Peers, c.inputs().Lookup = named, func(ctx context.Context, addr string) ([]netip.AddrPort, error) {
			if away.Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return []netip.AddrPort{hosts[addr]}, nil
		}
		last = *c
	}})
	defer func() { closeAll(t, nodes) }()
	testutil.Eventually(t, "gossip to have found all", func() bool { return allAlive(nodes[0]) })
	away.Store(true)
	seen := func() bool { m := nodes[0].Status().Members[2]; return m.Responds() }
	if err := nodes[2].Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "n03 to be gone", func() bool { return !seen() })
	again, err := Start(last)
	if err != nil {
		t.Fatal(err)
	}
	nodes[2] = again
	testutil.Eventually(t, "n01 to reach n03 where it was", seen)
}
