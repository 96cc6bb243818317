package local_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

func TestTLSEndToEnd(t *testing.T) {
	defer goleak.VerifyNone(t)
	ca := testca.New(t)
	nodes := rig.StartTCP(t, rig.SocketOptions{Members: 3, Config: func(c *dmutex.Config) {
		withStateDir(c)
		secure(t, ca, c)
	}})
	defer rig.CloseAll(t, nodes)
	cfg := rig.InsecureConfig()
	cfg.Name, cfg.Peers, cfg.Role, cfg.Credentials = "client", rig.ListedPeers(nodes[0]), dmutex.RoleClient, rig.KeyDir(t, ca.PEM, ca.Client(cfg.Cluster, ""))
	cfg.LeaseTTL = proxy.Of(nodes[0]).LeaseTTL()
	client, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())
	for _, n := range append(nodes, client) {
		lease := rig.MustLock(t, n.Mutex("x"))
		if token, err := lease.Token(t.Context()); err != nil || token == 0 {
			t.Errorf("%s: token %d, %v", n.Name(), token, err)
		}
		rig.MustUnlock(t, lease)
	}
	for _, n := range nodes {
		testutil.Eventually(t, "gossip to show all members as up", func() bool { return allAlive(n) })
		s := rig.Snapshot(n)
		delete(s.Refused, mtls.ReasonByPeer) // A member that is still starting closes connections.
		if len(s.Refused) > 0 {
			t.Errorf("%s refused %+v, want none", n.Name(), s.Refused)
		}
	}
}

// The impostor runs at the address of n2. It dials the members, and they dial it.
func TestNobodyPosesAsAMember(t *testing.T) {
	testsize.LeaveToCI(t)
	onlyClients := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }
	for name, c := range map[string]struct {
		certificate func(progs *rig.TLSPrograms) *tls.Certificate
		want        mtls.Reason
	}{
		"a client":        {func(progs *rig.TLSPrograms) *tls.Certificate { return rig.IssueFor(progs.CA, "n2.clients.test") }, mtls.ReasonWrongRole},
		"another member":  {func(progs *rig.TLSPrograms) *tls.Certificate { return rig.IssueFor(progs.CA, "n9.members.test") }, mtls.ReasonWrongName},
		"another service": {func(progs *rig.TLSPrograms) *tls.Certificate { return rig.IssueFor(progs.CA, "n2.web.test") }, mtls.ReasonWrongName},
		"another CA": {func(progs *rig.TLSPrograms) *tls.Certificate {
			return rig.IssueFor(testca.New(progs.T), "n2.members.test")
		}, mtls.ReasonUnknownCA},
		"expired": {func(progs *rig.TLSPrograms) *tls.Certificate {
			return rig.IssueFor(progs.CA, "n2.members.test", testca.Expired)
		}, mtls.ReasonExpired},
		"no server usage": {func(progs *rig.TLSPrograms) *tls.Certificate {
			return rig.IssueFor(progs.CA, "n2.members.test", onlyClients)
		}, mtls.ReasonWrongRole},
	} {
		rig.WithPrograms(t, name, func(t *testing.T, progs *rig.TLSPrograms) {
			forged := c.certificate(progs)
			member := progs.Run(dmutex.Config{Listener: progs.Listen(progs.Peers[0].Addr), Credentials: dmutex.Certificates(progs.Static("n0.members.test"),
				func(cert *x509.Certificate) (dmutex.Identity, error) {
					if _, err := cert.Verify(x509.VerifyOptions{Roots: progs.CA.Pool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); err != nil {
						t.Errorf("identify has got a certificate that does not verify: %v", err)
					}
					return rig.ByDNSName(cert)
				})})
			progs.RunImpostor(forged)
			time.Sleep(rig.ProgramsStart)
			s := rig.Snapshot(member)
			if s.Transport.Inbound+s.Transport.Outbound > 0 || s.Port.Accepted == 0 {
				t.Errorf("the member has the connections %+v at the port %+v, want attempts but no connection", s.Transport, s.Port)
			}
			if got := inNode(member).Network().Refusal("n2"); got != c.want {
				t.Errorf("the member has refused n2 with %q, want %q", got, c.want)
			}
		})
	}
}

// A member can learn of a voter before it learns that voter's address.
func TestClientCannotUseTheNameOfAVoterWithoutAnAddress(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, connected := range map[string]bool{"a new client": false, "a connected client": true} {
		rig.WithPrograms(t, name, func(t *testing.T, progs *rig.TLSPrograms) {
			progs.RunMembers(func(string) dmutex.Credentials { return rig.ProgramSecret() })
			runClient := func() *dmutex.Node {
				return progs.Run(dmutex.Config{Name: "n3", Role: dmutex.RoleClient, Credentials: rig.ProgramSecret()})
			}
			var impostor *dmutex.Node
			if connected {
				impostor = runClient()
				rig.MustUnlock(t, rig.MustLock(t, impostor.Mutex("x")))
			}
			for _, n := range progs.Members() {
				inNode(n).FollowPeers(&node.Event{Addrs: inNode(n).Config().Addresses(), Voters: []string{"n0", "n1", "n2", "n3"}})
			}
			if !connected {
				impostor = runClient()
			}
			if _, err := impostor.Mutex("y", dmutex.WithMaxWait(rig.ProgramsStart)).Lock(t.Context()); err == nil {
				t.Error("the client has acquired a lock under the name of a voter")
			}
			if got, want := progs.TakeWarnings(), `a client uses the name of the member "n3"`; !strings.Contains(got, want) {
				t.Errorf("got the warnings\n%swant %q", got, want)
			}
		})
	}
}
