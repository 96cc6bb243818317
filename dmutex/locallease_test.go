package dmutex

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowWriter is a process whose writes take some time, and which can be frozen during a write.
type slowWriter struct {
	delay  atomic.Int64
	frozen atomic.Bool
}

type slowConn struct {
	net.Conn
	process *slowWriter
}

func (c slowConn) Write(p []byte) (int, error) {
	if time.Sleep(time.Duration(c.process.delay.Load())); c.process.frozen.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// withSlowWriter runs a test with a client whose writes take a millisecond.
func withSlowWriter(t *testing.T, test func(t *testing.T, client, member *Node, process *slowWriter)) {
	synctest.Test(t, func(t *testing.T) {
		cl, process := newCluster(t, options{members: 3, tcp: true}).startAll(), new(slowWriter)
		process.delay.Store(int64(time.Millisecond))
		client := cl.start("client", withDial(func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			conn, err := cl.dial(ctx, to)
			return slowConn{conn, process}, err
		}))
		wantError(t, client.WaitReady(t.Context()), nil)
		test(t, client, cl.members()[0], process)
	})
}

// A serverless function is frozen as soon as it has returned.
func TestLockIsFreeIfTheProcessFreezesAfterTheCall(t *testing.T) {
	work := func(context.Context, *Lease) error { time.Sleep(briefLease); return nil }
	for name, call := range map[string]func(client, member *Node) error{
		"Do":     func(n, _ *Node) error { return n.Mutex("l").Do(context.Background(), work) },
		"reader": func(n, _ *Node) error { return n.Mutex("l", WithShared()).Do(context.Background(), work) },
		"slot":   func(n, _ *Node) error { return n.Mutex("l", WithLimit(3)).Do(context.Background(), work) },
		"Update": func(n, _ *Node) error { return n.Mutex("l").Update(context.Background(), increment) },
		"LockAll": func(n, _ *Node) error {
			held, err := LockAll(context.Background(), n.Mutex("k"), n.Mutex("l"))
			time.Sleep(briefLease)
			return unlocked(held, err)
		},
		"DoOnce": func(n, _ *Node) error {
			return errorOf(n.Mutex("l").DoOnce(context.Background(), Schedule{Period: "daily"}, succeed))
		},
		"failed wait": func(n, member *Node) error {
			return member.Mutex("l").Do(context.Background(), func(context.Context, *Lease) error {
				if err := n.Mutex("l", WithMaxWait(5*tcpRoundTrip)).Do(context.Background(), succeed); !errors.Is(err, ErrBusy) {
					return errors.Join(errors.New("the lock is not busy"), err)
				}
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSlowWriter(t, func(t *testing.T, client, member *Node, process *slowWriter) {
				wantError(t, call(client, member), nil)
				process.frozen.Store(true)
				time.Sleep(2 * tcpRoundTrip)
				wantError(t, member.Mutex("l").TryDo(t.Context(), succeed), nil)
			})
		})
	}
}

func TestUnlockWaitsOnlyBrieflyForABlockedConnection(t *testing.T) {
	withSlowWriter(t, func(t *testing.T, client, _ *Node, process *slowWriter) {
		lease := mustLock(t, client.Mutex("l"))
		time.Sleep(tcpRoundTrip)
		process.delay.Store(int64(time.Second))
		began := time.Now()
		if mustUnlock(t, lease); time.Since(began) != releaseTimeout {
			t.Errorf("Unlock took %v, want %v", time.Since(began), releaseTimeout)
		}
	})
}
