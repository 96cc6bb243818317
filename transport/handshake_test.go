package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// dialTLS connects to b with a certificate and sends the given bytes.
func dialTLS(t *testing.T, f *tcpFabric, p testca.Pair, first []byte) net.Conn {
	t.Helper()
	raw, err := net.Dial("tcp", f.ports["b"].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	if err := raw.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	c := tls.Client(raw, testca.InsecureConfig(t, p, mtls.Protocol))
	_, _ = c.Write(first) // A refusal surfaces on the next read.
	return c
}

func helloOf(r role, name string) hello {
	return hello{version: node.ProtocolVersion, role: r, cluster: "test", name: name, expected: "b"}
}

func TestHelloMustMatchCertificate(t *testing.T) {
	f := newSecureFabric(t)
	hb := newRecorder()
	f.start(t, "b", roleMember, hb)
	f.list("a", "127.0.0.1:1")
	ca := f.ca
	for name, c := range map[string]struct {
		pair testca.Pair
		says hello
		want mtls.Reason // reason for the refusal; empty if the hello is accepted
	}{
		"member":                     {ca.Member("test", "a"), helloOf(roleMember, "a"), ""},
		"client":                     {ca.Client("test", "x"), helloOf(roleClient, "x"), ""},
		"client of any name":         {ca.Client("test", ""), helloOf(roleClient, "y"), ""},
		"member for another":         {ca.Member("test", "c"), helloOf(roleMember, "a"), mtls.ReasonWrongName},
		"unlisted member":            {ca.Member("test", "z"), helloOf(roleMember, "z"), ""},
		"client as member":           {ca.Client("test", "a"), helloOf(roleMember, "a"), mtls.ReasonWrongRole},
		"any client as member":       {ca.Client("test", ""), helloOf(roleMember, "a"), mtls.ReasonWrongRole},
		"client under member's name": {ca.Client("test", ""), helloOf(roleClient, "a"), mtls.ReasonWrongName},
		"client for a member":        {ca.Client("test", "a"), helloOf(roleClient, "a"), mtls.ReasonWrongName},
		"client for another":         {ca.Client("test", "x"), helloOf(roleClient, "y"), mtls.ReasonWrongName},
		"member as client":           {ca.Member("test", "a"), helloOf(roleClient, "a"), mtls.ReasonWrongRole},
	} {
		t.Run(name, func(t *testing.T) {
			before := f.refusals["b"].Stats()
			conn := dialTLS(t, f, c.pair, opening(t, c.says))
			var one [1]byte
			_, err := io.ReadFull(conn, one[:])
			if (err == nil) != (c.want == "") {
				t.Errorf("reading b's hello: %v, want it to be refused for %q", err, c.want)
			}
			if c.want != "" {
				before[c.want]++
			}
			eventually(t, fmt.Sprintf("b to count %q", c.want), func() bool { return maps.Equal(f.refusals["b"].Stats(), before) })
		})
	}
	if got := hb.copy().messages; len(got) != 0 {
		t.Errorf("b got %+v", got)
	}
}

func TestPlaintextAndTLSRefuseEachOther(t *testing.T) {
	f := newSecureFabric(t)
	ha, hb := newRecorder(), newRecorder()
	f.start(t, "b", roleMember, hb)
	f.tls = false
	a := f.start(t, "a", roleMember, ha)
	a.Send(request("a", "b", 1))
	eventually(t, "b to refuse plain", func() bool { return f.refusals["b"].Stats()[mtls.ReasonPlain] > 0 })
	eventually(t, "b's port to count the refusal", func() bool { return f.ports["b"].Stats().TLSRefused > 0 })
	f.live["b"].Send(request("b", "a", 1))
	eventually(t, "a to refuse TLS", func() bool { return f.refusals["a"].Stats()[mtls.ReasonTLS] > 0 })
	eventually(t, "both to know the cause", func() bool {
		return f.live["b"].Refusal("a") == mtls.ReasonPlain && a.(*TCP).Refusal("b") == mtls.ReasonTLS
	})
	hb.wait(t, "the hint that a is down", func(r *recorder) bool { return r.refused["a"] > 0 })
	if toA, toB := ha.copy().messages, hb.copy().messages; len(toA)+len(toB) != 0 {
		t.Errorf("messages came through: %v, %v", toA, toB)
	}
}

// Inbound and outbound connections are closed when their CA is no longer trusted. All other
// connections stay open.
func TestRemovedCAClosesConnections(t *testing.T) { synctest.Test(t, testRemovedCAClosesConnections) }

func testRemovedCAClosesConnections(t *testing.T) {
	f := newVirtualFabric()
	f.tls = true
	f.lim.Handshake = time.Second
	ha, hb, hc := newRecorder(), newRecorder(), newRecorder()
	a, b := f.start(t, "a", roleMember, ha), f.start(t, "b", roleMember, hb)
	f.start(t, "c", roleMember, hc)
	next := testca.New(t)
	both := append(append([]byte(nil), f.ca.PEM...), next.PEM...)
	replace := func(name string, roots []byte, p testca.Pair) {
		t.Helper()
		if err := f.creds[name].Replace(testca.Credentials(t, roots, p)); err != nil {
			t.Fatal(err)
		}
	}
	pairs := map[string]testca.Pair{"a": f.ca.Member("test", "a"), "b": f.ca.Member("test", "b"), "c": next.Member("test", "c")}
	for name, p := range pairs {
		replace(name, both, p)
	}
	a.Send(request("a", "b", 1))
	a.Send(request("a", "c", 1))
	hb.waitCount(t, 1)
	hc.waitCount(t, 1)
	f.live["c"].Send(request("c", "b", 2))
	hb.waitCount(t, 2)
	if n := a.Stats().Revoked + b.Stats().Revoked; n != 0 {
		t.Fatalf("%d connections were closed while both CAs are trusted", n)
	}
	replace("a", f.ca.PEM, pairs["a"]) // a no longer trusts c.
	eventually(t, "a to close its connection to c", func() bool { return a.Stats().Revoked == 1 && a.Stats().Outbound == 1 })
	replace("b", f.ca.PEM, pairs["b"])
	eventually(t, "b to close c's", func() bool { return b.Stats().Revoked == 1 && b.Stats().Inbound == 1 })
	f.live["c"].Send(request("c", "b", 3))
	a.Send(request("a", "b", 2))
	hb.wait(t, "a's message", func(r *recorder) bool { return r.messages[len(r.messages)-1].From == "a" })
	eventually(t, "b to refuse c", func() bool { return f.refusals["b"].Stats()[mtls.ReasonUnknownCA] > 1 })
	if a, b := a.Stats().Revoked, b.Stats().Revoked; a != 1 || b != 1 {
		t.Errorf("a has closed %d connections and b %d, want one each", a, b)
	}
}

// A peer gains no time by stalling a handshake that began before its CA was removed.
func TestStalledHandshakeDoesNotDelayRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		f.lim.Handshake = 5 * time.Second
		f.start(t, "b", roleMember, newRecorder())
		conn := tls.Client(pipeTo(f.ports["b"]), testca.InsecureConfig(t, f.ca.Member("test", "a"), mtls.Protocol))
		defer conn.Close()
		next := testca.New(t)
		pair := next.Member("test", "b")
		if err := errors.Join(conn.Handshake(), f.creds["b"].Replace(testca.Credentials(t, next.PEM, pair))); err != nil {
			t.Fatal(err)
		}
		removed := time.Now()
		time.Sleep(f.lim.Handshake - time.Millisecond)
		if _, err := conn.Write(opening(t, helloOf(roleMember, "a"))); err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, conn)
		if open := time.Since(removed); open != f.lim.Handshake {
			t.Errorf("the connection was closed after %v, want %v", open, f.lim.Handshake)
		}
	})
}

// The race detector checks this test. The old connection ends while its replacement backs off.
func TestMemberStopsWhileAnIdleClientReplacesItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		var unreachable atomic.Bool
		dial := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			if unreachable.Load() {
				time.Sleep(2 * time.Second)
				return nil, context.DeadlineExceeded
			}
			return dial(ctx, to)
		}
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		f.start(t, "x", roleClient, newRecorder()).Send(request("x", "b", 1))
		hb.hasNow(t, 1)
		f.live["x"].SetIdle(true)
		unreachable.Store(true)
		pair := f.ca.Client("test", "x")
		if err := f.creds["x"].Replace(testca.Credentials(t, f.ca.PEM, pair)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		f.stop(t, "b")
		unreachable.Store(false)
		time.Sleep(2 * time.Second)
		f.start(t, "b", roleMember, hb)
		f.live["x"].Send(request("x", "b", 2))
		hb.waitCount(t, 2)
	})
}

// A client's TLS handshake completes before the server has verified its certificate. The client
// must still learn of the refusal and report the peer as down.
func TestRejectedClientLearnsOfRefusal(t *testing.T) {
	f := newSecureFabric(t)
	f.start(t, "b", roleMember, newRecorder())
	other := testca.New(t)
	p := other.Client("test", "x")
	creds, err := mtls.New(append(append([]byte(nil), f.ca.PEM...), other.PEM...), p.Cert, p.Key)
	if err != nil {
		t.Fatal(err)
	}
	f.creds["x"] = creds
	hx := newRecorder()
	f.start(t, "x", roleClient, hx).Send(request("x", "b", 1))
	hx.wait(t, "the hint that b is down", func(r *recorder) bool { return r.refused["b"] > 0 })
	eventually(t, "x to report that b rejects its certificate", func() bool { return f.refusals["x"].Stats()[mtls.ReasonRejected] > 0 })
	eventually(t, "b to count its refusal", func() bool { return f.refusals["b"].Stats()[mtls.ReasonUnknownCA] > 0 })
}

// SECURITY.md promises a check once a minute, and the end of the connection 5 s later.
func TestExpiredCertificateClosesConnection(t *testing.T) {
	for _, validFor := range []time.Duration{time.Second, time.Minute - time.Second, time.Minute, time.Minute + time.Second} {
		t.Run(validFor.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newVirtualFabric()
				f.tls = true
				f.lim = Limits{}
				hb := newRecorder()
				b := f.start(t, "b", roleMember, hb)
				f.creds["x"] = f.ca.Credentials(f.ca.Client("test", "x", testca.ValidFor(validFor)))
				x := f.start(t, "x", roleClient, newRecorder())
				x.Send(request("x", "b", 1))
				hb.hasNow(t, 1)
				time.Sleep(validFor)
				if b.Stats().Revoked != 0 {
					t.Fatal("the connection was closed while its certificate was valid")
				}
				synctest.Sleep(65 * time.Second)
				if s := b.Stats(); s.Revoked != 1 || s.Inbound != 0 {
					t.Errorf("65 s after the expiry, %d connections are closed and %d open, want 1 and 0", s.Revoked, s.Inbound)
				}
				refused := f.refusals["b"].Stats()[mtls.ReasonExpired]
				x.Send(request("x", "b", 2))
				eventually(t, "b to refuse the next connection", func() bool { return f.refusals["b"].Stats()[mtls.ReasonExpired] > refused })
			})
		})
	}
}

func TestBothEndsReportMismatch(t *testing.T) {
	this, next := strconv.Itoa(node.ProtocolVersion), strconv.Itoa(node.ProtocolVersion+1)
	cases := map[string]struct {
		kind   MismatchKind
		change func(f *tcpFabric, b *TCP)
		dialed [2]string // Want and Got at the dialing end
		other  [2]string
	}{
		"cluster": {MismatchCluster, func(_ *tcpFabric, b *TCP) { b.own.cluster = "prod" }, [2]string{"test", "prod"}, [2]string{"prod", "test"}},
		"version": {MismatchVersion, func(_ *tcpFabric, b *TCP) { b.own.version++ }, [2]string{this, next}, [2]string{next, this}},
		"name":    {MismatchName, func(f *tcpFabric, _ *TCP) { f.list("c", f.addrs["b"]) }, [2]string{"c", "b"}, [2]string{"b", "c"}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := newFabric(t)
			ha, hb := newRecorder(), newRecorder()
			a := f.start(t, "a", roleMember, ha)
			f.start(t, "b", roleMember, hb)
			c.change(f, f.live["b"])
			to := "b"
			if c.kind == MismatchName {
				to = "c"
			}
			a.Send(request("a", to, 1))
			one := func(r *recorder) bool { return len(r.mismatches) > 0 }
			ha.wait(t, "a mismatch at the side that dials", one)
			hb.wait(t, "a mismatch at the other side", one)
			checkMismatch(t, ha.copy().mismatches[0], MismatchError{Kind: c.kind, Peer: to, Want: c.dialed[0], Got: c.dialed[1]})
			checkMismatch(t, hb.copy().mismatches[0], MismatchError{Kind: c.kind, Peer: "a", Inbound: true, Want: c.other[0], Got: c.other[1]})
			if got := hb.copy().messages; len(got) != 0 {
				t.Errorf("b got %+v", got)
			}
		})
	}
}

func checkMismatch(t *testing.T, got, want MismatchError) {
	t.Helper()
	if got.Addr == "" {
		t.Errorf("%+v has no address", got)
	}
	got.Addr = ""
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if text := got.Error(); !strings.Contains(text, string(got.Kind)) || !strings.Contains(text, fmt.Sprintf("%q", want.Got)) {
		t.Errorf("the text %q does not say what differs", text)
	}
}

func TestMemberWithoutAnAddressIsNotDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		a := f.start(t, "a", roleMember, newRecorder())
		a.Send(request("a", "b", 1))
		hb.hasNow(t, 1)
		f.list("b", "")
		a.Send(request("a", "b", 2))
		time.Sleep(time.Second)
		if s := a.Stats(); s.Outbound != 0 || s.DroppedNoRoute != 1 {
			t.Errorf("%d connections and %d messages without a route, want 0 and 1", s.Outbound, s.DroppedNoRoute)
		}
	})
}

func TestClientIsDisconnectedWhenItsNameIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		hb := newRecorder()
		b := f.start(t, "b", roleMember, hb)
		for name, as := range map[string]role{"a": roleMember, "x": roleClient, "y": roleClient} {
			f.start(t, name, as, newRecorder()).Send(request(name, "b", 1))
		}
		hb.hasNow(t, 3)
		f.list("x", "127.0.0.1:1")
		time.Sleep(time.Second) // x dials again meanwhile.
		if s, gone := b.Stats(), hb.copy().gone; s.Revoked != 1 || s.Inbound != 2 || gone["x"] != 1 {
			t.Errorf("%d revoked, %d connected, gone: %v; want only x disconnected", s.Revoked, s.Inbound, gone)
		}
	})
}
