package dmutex

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// TestS02HalfHandshakes: hundreds of connections that stop in the middle of their TLS
// handshake, or before, are bounded at once and gone in time; the lock is passed on.
func TestS02HalfHandshakes(t *testing.T) {
	g := newGuarded(t)
	const sockets = 600
	starts := [][]byte{nil, {0x16}, {0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}, {0x16, 3, 1, 0x40, 0}}
	conns := make([]net.Conn, 0, sockets)
	defer func() {
		for _, c := range conns {
			c.Close()
		}
	}()
	for i := range sockets {
		conn, err := net.Dial("tcp", g.target().Addr())
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
		_, _ = conn.Write(starts[i%len(starts)]) // those that are too many are closed
	}
	eventually(t, "most to be turned away", func() bool { return snapshot(g.target()).Port.TooManyPending >= sockets-300 })
	if open := snapshot(g.target()).Port.Open; open > 300 {
		t.Errorf("%d connections are open, want at most 256 that have said nothing, and the cluster's own", open)
	}
	g.goesOn()
	eventually(t, "the others to be cut off", func() bool { return snapshot(g.target()).Port.Open < 30 })
	g.goesOn()
}

// TestS22ConnectAndClose: a flood of connections that come and go leaves nothing
// behind, and a newcomer gets in after it.
func TestS22ConnectAndClose(t *testing.T) {
	g := newGuarded(t)
	config := insecureTLS(t, certPair{}, mtls.Protocol)
	for i := range 2000 {
		conn, err := net.Dial("tcp", g.target().Addr())
		if err != nil {
			t.Fatal(err)
		}
		if i%50 == 0 {
			conn.Close()
			g.stranger(config, nil) // all the way to the refusal
			continue
		}
		conn.Close()
	}
	g.goesOn()
	cfg := DefaultLocalConfig()
	cfg.Name, cfg.Peers, cfg.Client, cfg.TLS = "new", g.nodes[0].cfg.Peers, true, newTLS(t, g.ca, g.ca.Client(cfg.Cluster, "new"))
	cfg.LeaseTTL = g.nodes[0].cfg.LeaseTTL
	client, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())
	began := time.Now()
	mustUnlock(t, mustLock(t, client.Mutex("x")))
	t.Logf("a newcomer has its first lock after %v", time.Since(began))
	eventually(t, "what is left of the flood to be gone", func() bool { return snapshot(g.target()).Port.Open < 30 })
}
