package transport

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// hasNow checks how many messages have come, without letting time pass.
func (r *recorder) hasNow(t *testing.T, want int) {
	t.Helper()
	synctest.Wait()
	if got := len(r.copy().messages); got != want {
		t.Fatalf("%d messages have come, want %d", got, want)
	}
}

// TestPeerIsListedElsewhere: neither a back-off nor a dial that hangs holds it up, and its queue follows.
func TestPeerIsListedElsewhere(t *testing.T) {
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
		f.start(t, "b", false, hb)
		c := f.start(t, "c", true, hc)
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

// TestPeersComeAndGo: nothing is left of them but the connection that they have dialed.
func TestPeersComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		ha, hb := newRecorder(), newRecorder()
		a := f.start(t, "a", false, ha).(*TCP)
		f.start(t, "b", false, hb).Send(request("b", "a", 1))
		ha.hasNow(t, 1)
		before := runtime.NumGoroutine()
		const rounds = 1000
		for i := range rounds {
			down := fmt.Sprint("n", i)
			addrs := map[string]string{"b": f.addrs["b"], down: "127.0.0.1:1"}
			a.SetPeers(addrs)
			clear(addrs) // it was copied
			a.Send(request("a", "b", i))
			a.Send(request("a", down, i))
			hb.hasNow(t, i+1)
			a.SetPeers(nil)
		}
		a.Send(request("a", "b", 0)) // is lost
		a.Send(grant("a", "b", 1))
		hb.hasNow(t, rounds+1)
		if more := runtime.NumGoroutine() - before; more > 10 || len(a.peers) != 0 || a.Stats().Outbound != 0 {
			t.Errorf("left: %d goroutines, %d peers, %d connections", more, len(a.peers), a.Stats().Outbound)
		}
	})
}

func TestPeerTakesTheNameOfAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		hb := newRecorder()
		b := f.start(t, "b", false, hb)
		for name, client := range map[string]bool{"a": false, "x": true, "y": true} {
			f.start(t, name, client, newRecorder()).Send(request(name, "b", 1))
		}
		hb.hasNow(t, 3)
		f.list("x", "127.0.0.1:1")
		time.Sleep(time.Second) // x tries again
		if s, gone := b.Stats(), hb.copy().gone; s.Revoked != 1 || s.Inbound != 2 || gone["x"] != 1 {
			t.Errorf("%d expelled, %d connected, gone: %v; want that only x is out", s.Revoked, s.Inbound, gone)
		}
	})
}

// TestPeerThatDialsIsDialed: at once, but not each time.
func TestPeerThatDialsIsDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		ha := newRecorder()
		a, b := f.start(t, "a", false, ha), f.start(t, "b", false, newRecorder())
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

func TestPeersOfThePastLeaveTheResolver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewResolver(func(context.Context, string) ([]netip.AddrPort, error) {
			return []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:1")}, nil
		})
		defer r.Close()
		for i := range maxHosts + 100 {
			if _, err := r.Packets("stays:1"); err != nil && i > 0 {
				t.Fatalf("a name in use was forgotten: %v", err)
			}
			_, _ = r.Packets(fmt.Sprintf("h%d:1", i))
			time.Sleep(time.Millisecond)
		}
		if len(r.hosts) > maxHosts {
			t.Errorf("%d names are kept, want at most %d", len(r.hosts), maxHosts)
		}
	})
}
