package dmutex

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// worldWithTTL returns three ready members with the given lease TTL.
func worldWithTTL(t *testing.T, ttl time.Duration) *world {
	t.Helper()
	w := newWorld(t, 3).startEach(func(c *Config) { c.LeaseTTL = ttl })
	time.Sleep(3 * ttl)
	return w
}

func (w *world) clientWithTTL(name string, ttl time.Duration) *Node {
	return w.start(name, func(c *Config) { c.Client, c.LeaseTTL = true, ttl })
}

func TestLockOfACrashedClientIsFreeAfterItsTTL(t *testing.T) {
	for _, test := range []struct{ members, own, want time.Duration }{
		{10 * time.Second, 500 * time.Millisecond, 500 * time.Millisecond},
		{10 * time.Second, 0, 10 * time.Second},
		{MinLeaseTTL, 0, MinLeaseTTL},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := worldWithTTL(t, test.members)
			defer w.close()
			client := w.clientWithTTL("edge", test.own)
			held := mustLock(t, client.Mutex("x"))
			waiting := lockLater(t.Context(), w.node(1).Mutex("x"))
			time.Sleep(3 * test.members)
			s := client.Status()
			if time.Duration(s.LeaseTTL) != test.want || client.Proxy().LeaseTTL() != test.want {
				t.Errorf("%+v: the client reports the TTLs %v and %v", test, s.LeaseTTL, 0)
			}
			if left := held.Remaining(); left < test.want/2 || left > test.want {
				t.Errorf("%+v: the lease has %v left", test, left)
			}
			crashed := time.Now()
			w.crash("edge")
			mustUnlock(t, receive(t, waiting).lease)
			if took := time.Since(crashed); took < test.want || took > test.want*11/10+2*oneWay {
				t.Errorf("%+v: the next holder has the lock after %v", test, took)
			}
		})
	}
}

func TestMismatchNamesBothTTLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldWithTTL(t, time.Second)
		defer w.close()
		client := w.clientWithTTL("edge", 2*time.Second)
		w.crash("n03")
		member := w.start("n03", func(c *Config) { c.LeaseTTL = 500 * time.Millisecond })
		for n, want := range map[*Node]string{
			client: "the lease TTL of this client is 2s, which is longer than the members' 1s",
			member: "has a lease TTL of 1s instead of 500ms",
		} {
			_, err := n.Mutex("x").Lock(t.Context())
			for _, err := range []error{err, n.Ready()} {
				if !errors.Is(err, ErrConfigMismatch) || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %v, want a mismatch with %q", n.Name(), err, want)
				}
			}
		}
		c, err := client.Inspect(t.Context(), "")
		if want := "This agent acquires no lock, because the lease TTL of this client is 2s"; !strings.HasPrefix(c.Summary, want) {
			t.Errorf("the summary is %q (%v), want it to begin with %q", c.Summary, err, want)
		}
	})
}

// With the limits of the provisional TTL, the client would replace its connections after a second.
func TestClientUsesTheConnectionLimitsOfALearnedTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 30 * time.Second
		p := pipesWithTTLs(t, ttl, 0)
		var stalled atomic.Bool
		n := p.start("c", func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			conn, err := p.dial(ctx, to)
			return lossyConn{conn, &stalled}, err
		})
		mustLock(t, n.Mutex("x")) // An idle client would dial no second connection.
		before := n.net.tcp.Stats().Dials
		stalled.Store(true)
		time.Sleep(ttl / 4)
		if dials := n.net.tcp.Stats().Dials - before; dials != 0 {
			t.Errorf("%d dials after a silence of a quarter of the TTL, want none", dials)
		}
		time.Sleep(ttl / 4)
		if n.net.tcp.Stats().Dials == before {
			t.Error("no dial after a silence of half of the TTL")
		}
		stalled.Store(false)
	})
}

// lossyConn discards what is written to it while stalled is set.
type lossyConn struct {
	net.Conn
	stalled *atomic.Bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	if c.stalled.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// A new client knows neither the members' TTL nor their configuration. It must not wait for a timer
// after it has learned them.
func TestFirstCallOfAClientTakesOnlyRoundTrips(t *testing.T) {
	calls := map[string]func(context.Context, *Node) error{
		"PeekValue": func(ctx context.Context, n *Node) error {
			_, err := n.PeekValue(ctx, "x")
			return err
		},
		"Jobs": func(ctx context.Context, n *Node) error {
			_, err := n.Jobs(ctx)
			return err
		},
		"Inspect": func(ctx context.Context, n *Node) error {
			_, err := n.Inspect(ctx, "x")
			return err
		},
		"Watch": func(ctx context.Context, n *Node) error {
			for _, err := range n.Watch(ctx, "x") {
				return err
			}
			return nil
		},
		"Value": func(ctx context.Context, n *Node) error {
			lease, err := n.Mutex("x").Lock(ctx)
			if err == nil {
				_, err = lease.Value(ctx)
			}
			return err
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := worldWithTTL(t, 10*time.Second)
				defer w.close()
				client := w.clientWithTTL("edge", 0)
				began := time.Now()
				err := call(t.Context(), client)
				if took := time.Since(began); err != nil || took > 6*2*oneWay {
					t.Errorf("the call took %v, and returned %v", took, err)
				}
			})
		})
	}
}
