//go:build slow

package dmutex_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// Copying a client's configuration to a second host creates two processes with one name. The
// members must notify the older process, although a client does not listen on any port.
func TestNewerClientReplacesAnOlderOneWithItsName(t *testing.T) {
	t.Parallel()
	nodes := rig.StartTCP(t, rig.SocketOptions{Members: 3, Config: func(c *dmutex.Config) { c.LeaseTTL = 3 * time.Second }})
	defer rig.CloseAll(t, nodes)
	start := func() *dmutex.Node {
		cfg := rig.InsecureConfig()
		cfg.Name, cfg.Peers, cfg.Role, cfg.LeaseTTL = "client", rig.ListedPeers(nodes[0]), dmutex.RoleClient, proxy.Of(nodes[0]).LeaseTTL()
		n, err := dmutex.Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	older := start()
	defer older.Close(context.Background())
	lease := rig.MustLock(t, older.Mutex("x"))
	time.Sleep(proxy.Of(nodes[0]).LeaseTTL() * 6 / 5) // Let the older client outlast its grace period.
	var logged atomic.Bool
	proxy.Of(older).Subscribe(func(e dmutex.Event) {
		logged.CompareAndSwap(false, e.Reason == problem.Replaced && e.Kind == status.EventWarning)
	})
	newer := start()
	defer newer.Close(context.Background())
	testutil.Receive(t, older.Done())
	if err := older.Err(); !errors.Is(err, dmutex.ErrReplaced) || !logged.Load() {
		t.Errorf("the older client: %v, want ErrReplaced and a warning", err)
	}
	var lost *dmutex.Error
	if !errors.As(context.Cause(lease.Context()), &lost) || lost.Reason != status.ReasonReplaced {
		t.Errorf("its lease: %v, want lost because replaced", context.Cause(lease.Context()))
	}
	rig.MustUnlock(t, rig.MustLock(t, newer.Mutex("x")))
}
