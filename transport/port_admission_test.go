package transport

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// withAndWithoutTLS runs a test on two virtual fabrics, in which all nodes have the same address.
func withAndWithoutTLS(t *testing.T, test func(*testing.T, *tcpFabric)) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("tls=", secure), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newVirtualFabric()
				f.tls = secure
				test(t, f)
			})
		})
	}
}

// stall opens a connection that sends the given bytes and then only reads.
func stall(t *testing.T, p *Port, first []byte) {
	conn := pipeTo(p)
	t.Cleanup(func() { _ = conn.Close() })
	go func() { _, _ = io.Copy(io.Discard, conn) }()
	_, _ = conn.Write(first) // The Port may have turned the connection away.
	synctest.Wait()
}

// firstTLSMessage returns a ClientHello that offers the given protocols.
func firstTLSMessage(t *testing.T, protocols ...string) []byte {
	near, far := net.Pipe()
	defer far.Close()
	go func() { _ = tls.Client(near, &tls.Config{ServerName: "b", NextProtos: protocols}).Handshake() }()
	message := make([]byte, 1<<14)
	n, err := far.Read(message)
	if err != nil {
		t.Fatal(err)
	}
	return message[:n]
}

func TestClientsCannotCrowdOutMembers(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, f *tcpFabric) {
		hb, late := newRecorder(), newRecorder()
		f.start(t, "b", roleMember, hb)
		f.ports["b"].cfg.MaxClients = 2
		f.start(t, "c1", roleClient, newRecorder()).Send(request("c1", "b", 1))
		f.start(t, "c2", roleClient, newRecorder()).Send(request("c2", "b", 1))
		hb.hasNow(t, 2)
		f.start(t, "c3", roleClient, late).Send(request("c3", "b", 1))
		time.Sleep(time.Second)
		if got := late.copy(); got.busy["b"] == 0 || got.refused["b"] != 0 {
			t.Errorf("the third client heard %d times that b is busy, and %d times that it is down", got.busy["b"], got.refused["b"])
		}
		f.start(t, "a", roleMember, newRecorder()).Send(request("a", "b", 1))
		hb.hasNow(t, 3)
		if s := f.ports["b"].Stats(); s.Clients != 2 || s.TooManyClients == 0 || s.TLSRefused != 0 {
			t.Errorf("counted %+v, want 2 clients, and refusals only for their number", s)
		}
		f.stop(t, "c1")
		time.Sleep(time.Second)
		hb.hasNow(t, 4)
	})
}

// Whatever stalled handshakes claim, they do not delay a member with the same address.
func TestStalledHandshakesCannotCrowdOutMembers(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, f *tcpFabric) {
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		p := f.ports["b"]
		p.cfg.MaxPending = 32
		openings := [][]byte{nil, []byte(preamble)}
		if f.tls {
			openings = [][]byte{
				nil, {tlsHandshake}, firstTLSMessage(t, mtls.Protocol), firstTLSMessage(t, mtls.Protocol, "dmutex-member"),
			}
		}
		for i, first := range openings {
			for range 40 {
				stall(t, p, first)
			}
			name := fmt.Sprint("m", i)
			f.start(t, name, roleMember, newRecorder()).Send(request(name, "b", 1))
			hb.hasNow(t, i+1)
			if s := p.Stats(); s.Open > int64(32+i+1) || s.TooManyPending == 0 || s.TimedOut+s.TLSRefused != 0 {
				t.Errorf("opening %d: counted %+v, want at most 32 open handshakes, and refusals only for their number", i, s)
			}
		}
	})
}

// A crowd of clients does not interrupt the handshake of a member, or those of other clients.
func TestCrowdOfClientsInterruptsNoHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		f.dial = delayed(f.dial, 100*time.Millisecond)
		hb, late := newRecorder(), newRecorder()
		f.start(t, "b", roleMember, hb)
		f.ports["b"].cfg.MaxPending = 32
		a, early := f.start(t, "a", roleMember, newRecorder()), f.start(t, "c1", roleClient, newRecorder())
		a.Send(request("a", "b", 1))
		early.Send(request("c1", "b", 1))
		time.Sleep(60 * time.Millisecond)
		for range 100 {
			stall(t, f.ports["b"], firstTLSMessage(t, mtls.Protocol))
		}
		f.start(t, "c2", roleClient, late).Send(request("c2", "b", 1))
		time.Sleep(110 * time.Millisecond)
		if late.copy().busy["b"] == 0 {
			t.Error("a further client did not hear that b is busy")
		}
		f.stop(t, "c2")
		hb.waitCount(t, 2)
		if dials := a.Stats().Dials + early.Stats().Dials; dials != 2 {
			t.Errorf("two nodes dialed %d times, want once each", dials)
		}
		f.stop(t, "a")
		f.stop(t, "c1")
		time.Sleep(time.Second) // The relays end.
	})
}

type dialFunc = func(context.Context, netip.AddrPort) (net.Conn, error)

// delayed adds a round-trip time to the connections of a virtual fabric.
func delayed(dial dialFunc, roundTrip time.Duration) dialFunc {
	return func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
		remote, err := dial(ctx, to)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		go relayAfter(remote, far, roundTrip/2)
		go relayAfter(far, remote, roundTrip/2)
		return near, nil
	}
}

func TestSurplusComesFromTheAddressWithTheMost(t *testing.T) {
	for _, test := range []struct {
		stage stage
		addrs []byte // The last one is that of the newcomer.
		want  int
	}{
		{stageAnonymous, []byte{1, 2, 3}, 0},
		{stageMemberHandshake, []byte{1, 2, 2, 2}, 1},
		{stageClientHandshake, []byte{1, 2, 3}, 2},
		{stageClientHandshake, []byte{1, 2, 2, 2}, 3},
		{stageClientHandshake, []byte{1, 2, 2, 3}, 1},
	} {
		var s pendingSet
		for _, addr := range test.addrs {
			s.add(&portConn{addr: netip.AddrFrom4([4]byte{10, 0, 0, addr}), stage: test.stage})
		}
		if s.surplus(s.conns[len(s.conns)-1]) != s.conns[test.want] {
			t.Errorf("stage %d with the addresses %v: want connection %d to leave", test.stage, test.addrs, test.want)
		}
	}
}

// While no turn is free, a member still connects at once. A client is turned away before its
// handshake could time out.
func TestClientsTakeTurnsForHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		hb, hc := newRecorder(), newRecorder()
		f.start(t, "b", roleMember, hb)
		turns := f.ports["b"].turns
		for range cap(turns) {
			turns <- struct{}{}
		}
		c := f.start(t, "c1", roleClient, hc)
		c.Send(request("c1", "b", 1))
		f.start(t, "a", roleMember, newRecorder()).Send(request("a", "b", 1))
		time.Sleep(maxTurnWait + time.Millisecond)
		if got := hb.copy(); len(got.messages) != 1 || hc.copy().busy["b"] != 1 {
			t.Errorf("b has %d messages, and the client was refused %d times, want 1 each", len(got.messages), hc.copy().busy["b"])
		}
		<-turns
		c.Send(request("c1", "b", 2))
		time.Sleep(5 * time.Second)
		if len(hb.copy().messages) < 2 {
			t.Error("the client has not connected after a turn has become free")
		}
	})
}
