//go:build slow

package dmutex

import (
	"context"
	"net"
	"testing"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

func TestIncompleteHandshakesAreLimitedAndTimeOut(t *testing.T) {
	v := startVictims(t)
	const sockets = 900
	starts := [][]byte{nil, {0x16}, {0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}, {0x16, 3, 1, 0x40, 0}}
	conns := make([]net.Conn, 0, sockets)
	defer func() {
		for _, c := range conns {
			c.Close()
		}
	}()
	for i := range sockets {
		conn, err := net.Dial("tcp", v.target().Status().Addr)
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
		_, _ = conn.Write(starts[i%len(starts)]) // Ignore the error: excess connections are closed.
	}
	testutil.Eventually(t, "most connections to be refused", func() bool { return snapshot(v.target()).Port.TooManyPending >= sockets-550 })
	if open := snapshot(v.target()).Port.Open; open > 550 {
		t.Errorf("%d connections are open, want at most 512 incomplete ones and those of the members", open)
	}
	v.expectHandoffs()
	testutil.Eventually(t, "the other connections to time out", func() bool { return snapshot(v.target()).Port.Open < 30 })
	v.expectHandoffs()
}

// When a node no longer trusts a CA, it refuses new connections with certificates of that CA and
// closes the existing ones.
func TestRemovingACAEndsItsConnections(t *testing.T) {
	t.Parallel()
	ca, next := testca.New(t), testca.New(t)
	both := append(append([]byte(nil), ca.PEM...), next.PEM...)
	var pairs []testca.Pair
	nodes := startTCP(t, socketOptions{members: 3, config: func(c *Config) {
		pair := next.Member(c.Cluster, c.Name)
		c.Credentials = keyDir(t, both, pair) // The members already use the new CA.
		pairs = append(pairs, pair)
	}})
	defer closeAll(t, nodes)
	start := func(issuer *testca.CA, name string) *Node {
		cfg := insecureConfig()
		creds := keyDir(t, both, issuer.Client(cfg.Cluster, name))
		cfg.Name, cfg.Peers, cfg.Role, cfg.Credentials, cfg.LeaseTTL = name, nodes[0].cfg.Peers, RoleClient, creds, nodes[0].cfg.LeaseTTL
		n, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	old, good := start(ca, "old"), start(next, "good")
	defer old.Close(context.Background())
	defer good.Close(context.Background())
	lost, kept := mustLock(t, old.Mutex("x")), mustLock(t, good.Mutex("y"))
	for i, n := range nodes { // Remove the old CA.
		if err := n.SetCredentials(keyDir(t, next.PEM, pairs[i])); err != nil {
			t.Fatal(err)
		}
	}
	testutil.Receive(t, lost.Context().Done())
	mustUnlock(t, mustLock(t, nodes[0].Mutex("x")))
	for _, n := range nodes {
		testutil.Eventually(t, n.Name()+" to refuse it again", func() bool { return snapshot(n).Refused[mtls.ReasonUnknownCA] > 1 })
	}
	if s := snapshot(nodes[0]).Transport; s.Revoked == 0 {
		t.Errorf("counted %+v, want connections closed", s)
	}
	if err := kept.Context().Err(); err != nil {
		t.Errorf("the lock of a client with a valid certificate was lost: %v", context.Cause(kept.Context()))
	}
	mustUnlock(t, kept)
}
