package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// blackholedConn discards all writes once set is true, like a connection that a firewall has
// dropped.
type blackholedConn struct {
	net.Conn
	set *atomic.Bool
}

func (c blackholedConn) Write(b []byte) (int, error) {
	if c.set.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Messages that are sent after the silence limit wait for the new connection. A connection on which
// replies arrive is never replaced.
func TestSilentConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Silence = time.Second
		var blackholed atomic.Bool
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			c, err := pipes(ctx, to)
			if blackholed.Load() {
				return c, err
			}
			return blackholedConn{c, &blackholed}, err
		}
		hb, hc := newRecorder(), newRecorder()
		b, c := f.start(t, "b", roleMember, hb), f.start(t, "c", roleClient, hc)
		for i := range 5 {
			c.Send(request("c", "b", 1))
			hb.waitCount(t, i+1)
			b.Send(grant("b", "c", 1))
			hc.waitCount(t, i+1)
			time.Sleep(f.lim.Silence)
		}
		if dials := c.Stats().Dials; dials != 1 {
			t.Errorf("dialed %d times, want once, because b replies", dials)
		}
		blackholed.Store(true)
		c.Send(request("c", "b", 2))
		time.Sleep(f.lim.Silence + time.Millisecond)
		c.Send(request("c", "b", 3))
		if got := hb.waitCount(t, 6); got[5].ID.Counter != 3 {
			t.Errorf("b got number %d, want 3", got[5].ID.Counter)
		}
		if s := c.Stats(); s.Dials != 2 || s.Outbound != 1 {
			t.Errorf("dialed %d times, %d connections, want 2 and 1", s.Dials, s.Outbound)
		}
	})
}

// Each handshake adds to the load that makes a member late.
func TestLateRepliesCauseFewDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Silence = lateSilence / 4
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			time.Sleep(lateSilence / 2)
			return pipes(ctx, to)
		}
		hb := newRecorder()
		b, c := f.start(t, "b", roleMember, hb), f.start(t, "c", roleClient, newRecorder())
		for i, step := range []struct {
			name         string
			pause, delay time.Duration
			dials        uint64
		}{
			{"the first late reply", 0, lateSilence / 2, 2},
			{"another one", time.Second, lateSilence / 2, 2},
			{"a longer silence", time.Second, lateSilence * 5 / 4, 3},
			{"a late reply after the overload", lateWindow, lateSilence / 2, 4},
		} {
			time.Sleep(step.pause)
			c.Send(request("c", "b", 1))
			hb.waitCount(t, i+1)
			time.Sleep(step.delay)
			b.Send(grant("b", "c", 1))
			time.Sleep(lateSilence)
			if dials := c.Stats().Dials; dials != step.dials {
				t.Errorf("after %s: dialed %d times, want %d", step.name, dials, step.dials)
			}
		}
	})
}

func TestReconnectNeedsNoNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		away := make(chan struct{})
		f.hosts = NewResolver(func(ctx context.Context, addr string) ([]netip.AddrPort, error) {
			select {
			case <-away:
				<-ctx.Done()
				return nil, ctx.Err()
			default:
				return []netip.AddrPort{f.ports["b"].Addr().(*net.TCPAddr).AddrPort()}, nil
			}
		})
		defer f.hosts.Close()
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		f.addrs["b"] = "b.example:7970"
		client := f.start(t, "c", roleClient, newRecorder()).(*TCP)
		client.Send(request("c", "b", 1))
		hb.waitCount(t, 1)
		time.Sleep(time.Minute)
		close(away)
		client.mu.RLock()
		for l := range client.links {
			l.close()
		}
		client.mu.RUnlock()
		cut := time.Now()
		client.Send(request("c", "b", 2))
		hb.waitCount(t, 2)
		if took := time.Since(cut); took > time.Second {
			t.Errorf("connected again after %v, want at most a second, because the address is cached", took)
		}
	})
}

// Whenever a partition heals, the next dial must follow soon.
func TestDialsContinueThroughLongPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Dial, f.lim.BackoffMax = 1500*time.Millisecond, 750*time.Millisecond
		attempts := make(chan time.Time, 1000)
		f.dial = func(ctx context.Context, _ netip.AddrPort) (net.Conn, error) {
			attempts <- time.Now()
			<-ctx.Done()
			return nil, ctx.Err()
		}
		f.start(t, "b", roleMember, newRecorder())
		client := f.start(t, "c", roleClient, newRecorder())
		last, longest := time.Now(), time.Duration(0)
		for range 100 {
			client.Send(request("c", "b", 1))
			at := <-attempts
			last, longest = at, max(longest, at.Sub(last))
		}
		if want := f.lim.Dial / maxAddresses; longest > want {
			t.Errorf("no attempt for %v, want one each %v", longest, want)
		}
	})
}

// The peer needs the connection for its replies, so it is restored without another Send.
func TestClosedConnectionIsRedialed(t *testing.T) {
	f := newFabric(t)
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", roleClient, ha)
	f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 1))
	hb.waitCount(t, 1)
	f.stop(t, "b")
	b := f.start(t, "b", roleMember, newRecorder())
	eventually(t, "an answer after the restart", func() bool {
		b.Send(grant("b", "a", 1))
		ha.mu.Lock()
		defer ha.mu.Unlock()
		return len(ha.messages) > 0
	})
}

// The upper bound doubles up to the cap, the delays vary, and a seed determines them.
func TestBackoffDoublesWithJitter(t *testing.T) {
	draw := func(seed uint64, failures int) time.Duration {
		tr := NewTCP(TCPConfig{Name: "a", Seed: seed})
		p := newDialer(tr, "b", "", nil)
		p.failures = failures
		return p.backoff()
	}
	for failures, bound := range map[int]time.Duration{
		1: 20 * time.Millisecond, 2: 40 * time.Millisecond, 6: 640 * time.Millisecond, 7: time.Second, 1000: time.Second,
	} {
		var highest time.Duration
		for seed := range uint64(200) {
			d := draw(seed, failures)
			if d < 0 || d > bound {
				t.Fatalf("seed %d, %d failures: %v, want at most %v", seed, failures, d, bound)
			}
			if d != draw(seed, failures) {
				t.Fatalf("seed %d draws two different waits", seed)
			}
			highest = max(highest, d)
		}
		if highest < bound*9/10 {
			t.Errorf("%d failures: highest of 200 draws is %v, want close to %v", failures, highest, bound)
		}
	}
}

func TestOnlyRemoteErrorsAreRefusals(t *testing.T) {
	timeout := &net.OpError{Op: "dial", Err: context.DeadlineExceeded}
	for err, want := range map[error]bool{
		syscall.ECONNREFUSED: true, syscall.ECONNRESET: true, syscall.EHOSTUNREACH: true, io.EOF: true,
		syscall.EMFILE: false, syscall.EADDRNOTAVAIL: false, context.Canceled: false, timeout: false,
	} {
		if got := isRefusal(fmt.Errorf("dial: %w", err)); got != want {
			t.Errorf("isRefusal(%v) = %v, want %v", err, got, want)
		}
	}
}

// Neither a backoff nor a hanging dial to the old address delays a member that has moved. Its
// queued messages follow it.
func TestMovedPeerIsDialedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const refuses, hangs = "127.0.0.1:1", "127.0.0.1:2"
		f := newVirtualFabric()
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			if to.String() == hangs {
				<-ctx.Done()
			}
			return pipes(ctx, to)
		}
		hb, hc := newRecorder(), newRecorder()
		f.start(t, "b", roleMember, hb)
		c := f.start(t, "c", roleClient, hc)
		for i, old := range []string{refuses, hangs} {
			c.SetPeers(map[string]string{"b": old})
			c.Send(request("c", "b", i))
			time.Sleep(time.Second)
			hb.hasNow(t, i)
			refused := hc.copy().refused["b"]
			c.SetPeers(f.addrs)
			hb.hasNow(t, i+1)
			if open, hints := c.Stats().Outbound, hc.copy().refused["b"]-refused; open != 1 || hints != 0 {
				t.Errorf("from %s: %d connections and %d hints that b is down, want 1 and 0", old, open, hints)
			}
		}
	})
}

// Only the connections that removed peers have dialed remain.
func TestRemovedPeersLeaveNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		ha, hb := newRecorder(), newRecorder()
		a := f.start(t, "a", roleMember, ha).(*TCP)
		f.start(t, "b", roleMember, hb).Send(request("b", "a", 1))
		ha.hasNow(t, 1)
		before := runtime.NumGoroutine()
		const rounds = 1000
		for i := range rounds {
			down := fmt.Sprint("n", i)
			addrs := map[string]string{"b": f.addrs["b"], down: "127.0.0.1:1"}
			a.SetPeers(addrs)
			clear(addrs) // SetPeers must have copied the map.
			a.Send(request("a", "b", i))
			a.Send(request("a", down, i))
			hb.hasNow(t, i+1)
			a.SetPeers(nil)
		}
		a.Send(request("a", "b", 0)) // This message is dropped.
		a.Send(grant("a", "b", 1))
		hb.hasNow(t, rounds+1)
		if more := runtime.NumGoroutine() - before; more > 10 || len(a.dialers) != 0 || a.Stats().Outbound != 0 {
			t.Errorf("left: %d goroutines, %d peers, %d connections", more, len(a.dialers), a.Stats().Outbound)
		}
	})
}

// An inbound connection shows that the peer is up, so the backoff is skipped, but at a limited
// rate.
func TestInboundConnectionSkipsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		ha := newRecorder()
		a, b := f.start(t, "a", roleMember, ha), f.start(t, "b", roleMember, newRecorder())
		f.list("b", "127.0.0.1:1")
		a.Send(request("a", "b", 1))
		synctest.Wait()
		for i := range 3 {
			b.SetPeers(nil)
			b.SetPeers(f.addrs)
			b.Send(request("b", "a", i))
			ha.hasNow(t, i+1)
			if got := a.Stats().Dials; got != 2 {
				t.Errorf("%d dials after %d connections from b, want 2", got, i+1)
			}
		}
	})
}

// relayAfter writes to dst whatever it reads from src, after the given delay. It closes dst when
// src has ended.
func relayAfter(dst, src net.Conn, delay time.Duration) {
	type segment struct {
		data    []byte
		arrival time.Time
	}
	inFlight := make(chan segment, 64)
	go func() {
		defer close(inFlight)
		for {
			data := make([]byte, 1<<16)
			n, err := src.Read(data)
			if err != nil {
				return
			}
			inFlight <- segment{data[:n], time.Now().Add(delay)}
		}
	}()
	defer dst.Close()
	for s := range inFlight {
		time.Sleep(time.Until(s.arrival))
		_, _ = dst.Write(s.data) // The other direction notices a closed connection.
	}
}

// The time that docs/operating/OPERATING.md allows for a restart depends on this number of round
// trips: one each for TCP, TLS, the hello and the message itself.
func TestFirstReplyTakesFourRoundTrips(t *testing.T) {
	const roundTrip = 300 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			time.Sleep(roundTrip) // A pipe has no TCP handshake of its own.
			return delayed(pipes, roundTrip)(ctx, to)
		}
		hb, hc := newRecorder(), newRecorder()
		b, c := f.start(t, "b", roleMember, hb), f.start(t, "c", roleClient, hc)
		began := time.Now()
		c.Send(request("c", "b", 1))
		hb.waitCount(t, 1)
		b.Send(grant("b", "c", 1))
		hc.waitCount(t, 1)
		if took := time.Since(began); took != 4*roundTrip {
			t.Errorf("the first reply arrived after %v, want %v", took, 4*roundTrip)
		}
		f.stop(t, "c")
		time.Sleep(roundTrip) // The relays deliver what is in flight, and end.
	})
}

// An idle client dials rarely but without any message, and dials at once when it gets work.
func TestIdleClientBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		var down atomic.Bool
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			if down.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return pipes(ctx, to)
		}
		b := f.start(t, "b", roleMember, newRecorder()).(*TCP)
		c := f.start(t, "c", roleClient, newRecorder()).(*TCP)
		c.Send(request("c", "b", 1))
		c.SetIdle(true)
		outage := func(d time.Duration) (dials uint64) {
			time.Sleep(time.Minute)
			before := c.Stats().Dials
			down.Store(true)
			b.allLinks()[0].close()
			time.Sleep(d)
			down.Store(false)
			return c.Stats().Dials - before
		}
		if dials := outage(5 * time.Minute); dials < 10 || dials > 25 {
			t.Errorf("%d dials in 5 minutes, want one every 20 seconds or so", dials)
		}
		time.Sleep(30 * time.Second)
		if c.Stats().Outbound != 1 {
			t.Fatal("not connected 30 seconds after the outage")
		}
		if dials := outage(5 * time.Second); dials < 1 || dials > 2 {
			t.Errorf("%d dials in the first 5 seconds of the next outage, want 1 or 2", dials)
		}
		dialed := c.SetIdle(false)
		synctest.Wait()
		if len(dialed) != 1 || c.Stats().Outbound != 1 {
			t.Errorf("with work: dialed %v, %d connections, want one to b at once", dialed, c.Stats().Outbound)
		}
	})
}

func TestIdleClientDialsNoSecondConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Silence = time.Second
		hb := newRecorder()
		f.start(t, "b", roleMember, hb) // It never replies.
		c := f.start(t, "c", roleClient, newRecorder()).(*TCP)
		c.SetIdle(true)
		expectDials := func(want uint64, when string) {
			t.Helper()
			synctest.Wait()
			if got := c.Stats().Dials; got != want {
				t.Fatalf("%d dials %s, want %d", got, when, want)
			}
		}
		for i := range 2 {
			c.Send(request("c", "b", i))
			hb.hasNow(t, i+1)
			time.Sleep(time.Minute)
		}
		expectDials(1, "while idle")
		c.SetIdle(false)
		expectDials(2, "with work")
		c.SetIdle(true)
		for i := range 40 {
			c.Send(request("c", "b", i))
			time.Sleep(time.Second)
		}
		expectDials(3, "after b has ignored all messages for 30 seconds")
	})
}
