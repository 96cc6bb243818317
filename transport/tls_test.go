package transport

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/internal/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

func newSecureFabric(t *testing.T) *tcpFabric {
	t.Helper()
	t.Cleanup(func() { goleak.VerifyNone(t) })
	return newTLSFabric()
}

// dialTLS connects to b with a certificate and sends the first bytes of a protocol.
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
	_, _ = c.Write(first) // a refusal shows when it is read
	return c
}

func helloOf(r role, name string) hello {
	return hello{version: node.ProtocolVersion, role: r, cluster: "test", name: name, expected: "b"}
}

// TestClaims: a node speaks under the name and in the role of its certificate.
func TestClaims(t *testing.T) {
	f := newSecureFabric(t)
	hb := newRecorder()
	f.start(t, "b", false, hb)
	f.list("a", "127.0.0.1:1")
	ca := f.ca
	for name, c := range map[string]struct {
		pair testca.Pair
		says hello
		want mtls.Reason // it is refused; empty: it is not
	}{
		"member":                     {ca.Member("test", "a"), helloOf(roleMember, "a"), ""},
		"client":                     {ca.Client("test", "x"), helloOf(roleClient, "x"), ""},
		"client of any name":         {ca.Client("test", ""), helloOf(roleClient, "y"), ""},
		"member for another":         {ca.Member("test", "c"), helloOf(roleMember, "a"), mtls.ReasonWrongName},
		"member off the list":        {ca.Member("test", "z"), helloOf(roleMember, "z"), ""},
		"client as member":           {ca.Client("test", "a"), helloOf(roleMember, "a"), mtls.ReasonWrongRole},
		"any client as member":       {ca.Client("test", ""), helloOf(roleMember, "a"), mtls.ReasonWrongRole},
		"client under member's name": {ca.Client("test", ""), helloOf(roleClient, "a"), mtls.ReasonWrongName},
		"client for a member":        {ca.Client("test", "a"), helloOf(roleClient, "a"), mtls.ReasonWrongName},
		"client for another":         {ca.Client("test", "x"), helloOf(roleClient, "y"), mtls.ReasonWrongName},
		"member as client":           {ca.Member("test", "a"), helloOf(roleClient, "a"), mtls.ReasonWrongRole},
	} {
		t.Run(name, func(t *testing.T) {
			before := f.watch["b"].Stats()
			conn := dialTLS(t, f, c.pair, opening(t, c.says))
			var one [1]byte
			_, err := io.ReadFull(conn, one[:])
			if (err == nil) != (c.want == "") {
				t.Errorf("reading b's hello: %v, want it to be refused for %q", err, c.want)
			}
			if c.want != "" {
				before[c.want]++
			}
			eventually(t, fmt.Sprintf("b to count %q", c.want), func() bool { return maps.Equal(f.watch["b"].Stats(), before) })
		})
	}
	if got := hb.copy().messages; len(got) != 0 {
		t.Errorf("b got %+v", got)
	}
}

// TestMisaddressedOverTLS: messages under another name than the certificate's are
// dropped and counted; the connection stays.
func TestMisaddressedOverTLS(t *testing.T) {
	f := newSecureFabric(t)
	hb := newRecorder()
	b := f.start(t, "b", false, hb)
	out := opening(t, helloOf(roleClient, "x"))
	for _, m := range []node.Message{request("y", "b", 1), grant("x", "b", 2), request("x", "b", 3)} {
		out = append(out, frame(encode(t, m))...)
	}
	dialTLS(t, f, f.ca.Client("test", "x"), out)
	if got := hb.waitCount(t, 1); len(got) != 1 || got[0].ID.Counter != 3 {
		t.Errorf("b got %+v, want only the last message", got)
	}
	if s := b.Stats(); s.Misaddressed != 2 || s.Inbound != 1 {
		t.Errorf("counted %+v, want 2 misaddressed and the connection there", s)
	}
}

// TestPlainMeetsTLS: each end that wants the other kind refuses and counts.
func TestPlainMeetsTLS(t *testing.T) {
	f := newSecureFabric(t)
	ha, hb := newRecorder(), newRecorder()
	f.start(t, "b", false, hb)
	f.tls = false
	a := f.start(t, "a", false, ha)
	a.Send(request("a", "b", 1))
	eventually(t, "b to refuse plain", func() bool { return f.watch["b"].Stats()[mtls.ReasonPlain] > 0 })
	eventually(t, "b's port to have closed it, unread", func() bool { return f.ports["b"].Stats().TLSRefused > 0 })
	f.live["b"].Send(request("b", "a", 1))
	eventually(t, "a to refuse TLS", func() bool { return f.watch["a"].Stats()[mtls.ReasonTLS] > 0 })
	eventually(t, "b to tell that a broke off", func() bool { return f.watch["b"].Stats()[mtls.ReasonByPeer] > 0 })
	hb.wait(t, "the hint that a is down", func(r *recorder) bool { return r.refused["a"] > 0 })
	if toA, toB := ha.copy().messages, hb.copy().messages; len(toA)+len(toB) != 0 {
		t.Errorf("messages came through: %v, %v", toA, toB)
	}
}

// TestExpelled: connections end when the certificate behind them does, both those that
// were accepted and those that were dialed, and no others.
func TestExpelled(t *testing.T) {
	f := newSecureFabric(t)
	ha, hb, hc := newRecorder(), newRecorder(), newRecorder()
	a, b := f.start(t, "a", false, ha), f.start(t, "b", false, hb)
	f.start(t, "c", false, hc)
	next := testca.New(t)
	both := append(append([]byte(nil), f.ca.PEM...), next.PEM...)
	replace := func(name string, roots []byte, p testca.Pair) {
		t.Helper()
		if err := f.creds[name].Replace(roots, p.Cert, p.Key); err != nil {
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
		t.Fatalf("%d connections were closed while both authorities are trusted", n)
	}
	replace("a", f.ca.PEM, pairs["a"]) // a does not trust c any more
	eventually(t, "a to close its connection to c", func() bool { return a.Stats().Revoked == 1 && a.Stats().Outbound == 1 })
	replace("b", f.ca.PEM, pairs["b"])
	eventually(t, "b to close c's", func() bool { return b.Stats().Revoked == 1 && b.Stats().Inbound == 1 })
	f.live["c"].Send(request("c", "b", 3))
	a.Send(request("a", "b", 2))
	hb.wait(t, "a's message", func(r *recorder) bool { return r.messages[len(r.messages)-1].From == "a" })
	eventually(t, "b to refuse c", func() bool { return f.watch["b"].Stats()[mtls.ReasonUnknownCA] > 1 })
	if a, b := a.Stats().Revoked, b.Stats().Revoked; a != 1 || b != 1 {
		t.Errorf("a has closed %d connections and b %d, want one each: theirs stays", a, b)
	}
}

// TestWhoHasNotSpokenIsBounded: in all and from one address, with TLS and without; who
// is known does not count.
func TestWhoHasNotSpokenIsBounded(t *testing.T) {
	for name, c := range map[string]PortConfig{
		"from one address": {Handshake: time.Minute, MaxFromAddr: 3}, "in all": {Handshake: time.Minute, MaxPending: 3},
	} {
		t.Run(name, func(t *testing.T) {
			p := listen(t, c)
			known := make(chan net.Conn, 3)
			p.setLocks(func(conn net.Conn) { known <- conn })
			for range 3 {
				dialPort(t, p, preamble)
				(<-known).(*portConn).settle() // as the transport does after the hello
			}
			var silent []net.Conn
			for range 3 {
				silent = append(silent, dialPort(t, p, ""))
			}
			eventually(t, "all to be there", func() bool { return p.Stats().Open == 6 })
			for range 2 {
				conn, err := net.Dial("tcp", p.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				waitClosed(t, conn, patience)
			}
			if s := p.Stats(); s.TooManyPending != 2 || s.Open != 6 {
				t.Errorf("counted %+v, want 2 turned away and 6 open", s)
			}
			silent[0].Close()
			eventually(t, "its place to be free", func() bool { return p.Stats().Open == 5 })
			dialPort(t, p, preamble)
			<-known
		})
	}
}

// TestRefusedNodeIsTold: its TLS handshake ends before the other end has looked at its
// certificate; it learns of the refusal all the same, and takes the peer for down.
func TestRefusedNodeIsTold(t *testing.T) {
	f := newSecureFabric(t)
	f.start(t, "b", false, newRecorder())
	other := testca.New(t)
	p := other.Client("test", "x")
	creds, err := mtls.New(append(append([]byte(nil), f.ca.PEM...), other.PEM...), p.Cert, p.Key)
	if err != nil {
		t.Fatal(err)
	}
	f.creds["x"] = creds
	hx := newRecorder()
	f.start(t, "x", true, hx).Send(request("x", "b", 1))
	hx.wait(t, "the hint that b is down", func(r *recorder) bool { return r.refused["b"] > 0 })
	eventually(t, "x to count that b broke off", func() bool { return f.watch["x"].Stats()[mtls.ReasonByPeer] > 0 })
	eventually(t, "b to count its refusal", func() bool { return f.watch["b"].Stats()[mtls.ReasonUnknownCA] > 0 })
}
