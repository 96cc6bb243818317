package dmutex

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// keyDir returns the credentials of a directory that has p and trusts the given CAs.
func keyDir(t testing.TB, trusted []byte, p testca.Pair) Credentials {
	t.Helper()
	dir := t.TempDir()
	writeCredentials(t, dir, map[string][]byte{"ca.crt": trusted, "tls.crt": p.Cert, "tls.key": p.Key})
	return KeyDir(dir)
}

func TestValidateCredentials(t *testing.T) {
	ca := testca.New(t)
	for name, c := range map[string]struct {
		change func(*Config)
		want   string // a part of the error, or empty if the configuration is valid
	}{
		"member": {func(c *Config) { c.Credentials = keyDir(t, ca.PEM, ca.Member("dmutex", "a")) }, ""},
		"client": {func(c *Config) {
			c.Name, c.Role, c.Credentials = "x", RoleClient, keyDir(t, ca.PEM, ca.Client("dmutex", "x"))
		}, ""},
		"client of any name": {func(c *Config) {
			c.Name, c.Role, c.Credentials = "x", RoleClient, keyDir(t, ca.PEM, ca.Client("dmutex", ""))
		}, ""},
		"another name":     {func(c *Config) { c.Credentials = keyDir(t, ca.PEM, ca.Member("dmutex", "b")) }, "is for dmutex://dmutex/member/b, but this node is dmutex://dmutex/member/a"},
		"another cluster":  {func(c *Config) { c.Credentials = keyDir(t, ca.PEM, ca.Member("other", "a")) }, "this node is"},
		"client as member": {func(c *Config) { c.Role, c.Credentials = RoleMember, keyDir(t, ca.PEM, ca.Client("dmutex", "")) }, "this node is"},
		"member as client": {func(c *Config) {
			c.Name, c.Role, c.Credentials = "x", RoleClient, keyDir(t, ca.PEM, ca.Member("dmutex", "x"))
		}, "this node is"},
		"zero": {func(c *Config) { c.Credentials = Credentials{} }, "Config.Credentials: there are no credentials"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := insecureConfig()
			cfg.LeaseTTL, cfg.NoStateDir = 3*time.Second, true
			cfg.Name, cfg.Peers = "a", []Peer{{"a", "127.0.0.1:1"}, {"b", "127.0.0.1:2"}, {"c", "127.0.0.1:3"}}
			c.change(&cfg)
			err := cfg.Validate()
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("Validate: %v, want %q", err, c.want)
			}
		})
	}
}

func TestFailedReloadKeepsThePreviousCredentials(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	dir := t.TempDir()
	write := func(ca []byte, p testca.Pair) {
		writeCredentials(t, dir, map[string][]byte{"ca.crt": ca, "tls.crt": p.Cert, "tls.key": p.Key})
	}
	good := ca.Member("dmutex", "a")
	write(ca.PEM, good)
	n, err := Start(Config{Peers: []Peer{{"a", "127.0.0.1:0"}}, Credentials: KeyDir(dir), NoStateDir: true})
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(t, []*Node{n})
	expires := n.Status().CertificateExpiry
	another := ca.Member("dmutex", "a")
	for name, c := range map[string]struct {
		ca   []byte
		pair testca.Pair
		want string
	}{
		"no CA":            {nil, good, "ca.crt: found 0 PEM certificates"},
		"a node as CA":     {good.Cert, good, "is not a CA"},
		"a key as CA":      {good.Key, good, `"PRIVATE KEY"`},
		"another CA":       {other.PEM, good, "unknown CA"},
		"another key":      {ca.PEM, testca.Pair{Cert: good.Cert, Key: another.Key}, "does not match"},
		"another name":     {ca.PEM, ca.Member("dmutex", "b"), "this node is dmutex://dmutex/member/a"},
		"expired":          {ca.PEM, ca.Member("dmutex", "a", testca.Expired), "expired"},
		"not valid yet":    {ca.PEM, ca.Member("dmutex", "a", testca.NotYetValid), "not valid yet"},
		"garbage for cert": {ca.PEM, testca.Pair{Cert: []byte("x"), Key: good.Key}, "tls.crt and "},
	} {
		write(c.ca, c.pair)
		if err := n.SetCredentials(KeyDir(dir)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Reload: %v, want %q", name, err, c.want)
		}
	}
	for want, c := range map[string]Credentials{
		"there are no credentials": {}, "cannot switch TLS on or off": Insecure(), "cannot switch between a secret": Secret(strings.Repeat("s", 32)),
	} {
		if err := n.SetCredentials(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if got := n.Status().CertificateExpiry; !got.Equal(expires) {
		t.Errorf("after the failed reloads the certificate expires at %v, want the previous one", got)
	}
	write(append(ca.PEM, other.PEM...), other.Member("dmutex", "a"))
	if err := n.SetCredentials(KeyDir(dir)); err != nil {
		t.Errorf("Reload of a good one: %v", err)
	}
	key := filepath.Join(dir, "tls.key")
	if err := os.Chmod(key, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := n.SetCredentials(KeyDir(dir)); runtime.GOOS != "windows" && (err == nil || !strings.Contains(err.Error(), "chmod 600")) {
		t.Errorf("Reload of a key that is open to everybody: %v, want that refused", err)
	}
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if err := n.SetCredentials(KeyDir(dir)); err == nil || !strings.Contains(err.Error(), dir+" has no tls.key") {
		t.Errorf("Reload without the key: %v, want the name of its file", err)
	}
}

// writeCredentials writes files into a credentials directory.
func writeCredentials(t testing.TB, dir string, texts map[string][]byte) {
	t.Helper()
	for name, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCredentialsSupplyTheDefaults(t *testing.T) {
	ca := testca.New(t)
	a, ops, anybody := keyDir(t, ca.PEM, ca.Member("prod", "a")), keyDir(t, ca.PEM, ca.Client("prod", "ops")), keyDir(t, ca.PEM, ca.Client("prod", ""))
	members, clients := Secret(strings.Repeat("s", 32)), Secret("client:"+strings.Repeat("0", 64))
	here := []Peer{{"a", "127.0.0.1:1"}}
	for name, test := range map[string]struct {
		cfg  Config
		want string // the name, the role, the cluster and the TTL, or a part of the error
	}{
		"member":             {Config{Credentials: a}, "a member prod 15s"},
		"member, all set":    {Config{Credentials: a, Name: "a", Cluster: "prod", Role: RoleMember}, "a member prod 15s"},
		"client":             {Config{Credentials: ops}, "ops client prod 0s"},
		"client of any name": {Config{Credentials: anybody, Name: "x"}, "x client prod 0s"},
		"another name":       {Config{Credentials: a, Name: "b"}, "is for dmutex://prod/member/a, but this node is dmutex://prod/member/b"},
		"another cluster":    {Config{Credentials: a, Cluster: "dmutex"}, "but this node is dmutex://dmutex/member/a"},
		"another role":       {Config{Credentials: a, Role: RoleClient}, "but this node is dmutex://prod/client/a"},
		"bad certificate":    {Config{Credentials: keyDir(t, ca.PEM, testca.Pair{})}, "tls.crt and "},

		"members' secret":             {Config{Credentials: members, Peers: here}, "a member dmutex 15s"},
		"members' secret on a client": {Config{Credentials: members, Name: "x", Role: RoleClient}, "x client dmutex 0s"},
		"clients' secret":             {Config{Credentials: clients, Name: "x", Peers: here}, "x client dmutex 0s"},
		"clients' secret on a peer":   {Config{Credentials: clients, Peers: here}, "this is the clients' secret"},
		"clients' secret on a member": {Config{Credentials: clients, Name: "x", Role: RoleMember}, "this is the clients' secret"},
		"short secret":                {Config{Credentials: Secret("short")}, "is too short"},

		"insecure":         {Config{Credentials: Insecure(), Peers: here}, "a member dmutex 15s"},
		"standalone":       {Config{Role: RoleStandalone}, "standalone standalone dmutex 15s"},
		"named standalone": {Config{Role: RoleStandalone, Name: "x"}, "x standalone dmutex 15s"},
		"unknown role":     {Config{Role: "voter"}, `Config.Role: "voter" is not a role`},
	} {
		cfg, err := test.cfg.complete()
		got := fmt.Sprintf("%s %s %s %v", cfg.Name, cfg.Role, cfg.Cluster, cfg.LeaseTTL)
		if err == nil && got != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, test.want)
		}
	}
}

func TestPrintingAConfigShowsNoSecret(t *testing.T) {
	secret := strings.Repeat("s", 32)
	cfg := Config{Credentials: Secret(secret)}
	if text := fmt.Sprintf("%v %+v %#v", cfg, cfg, cfg); strings.Contains(text, secret) {
		t.Errorf("the secret is in %s", text)
	}
}

func TestTLSEndToEnd(t *testing.T) {
	defer goleak.VerifyNone(t)
	ca := testca.New(t)
	nodes := startTCP(t, socketOptions{members: 3, config: func(c *Config) {
		withStateDir(c)
		secure(t, ca, c)
	}})
	defer closeAll(t, nodes)
	cfg := insecureConfig()
	cfg.Name, cfg.Peers, cfg.Role, cfg.Credentials = "client", nodes[0].cfg.Peers, RoleClient, keyDir(t, ca.PEM, ca.Client(cfg.Cluster, ""))
	cfg.LeaseTTL = nodes[0].cfg.LeaseTTL
	client, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())
	for _, n := range append(nodes, client) {
		lease := mustLock(t, n.Mutex("x"))
		if token, err := lease.Token(t.Context()); err != nil || token == 0 {
			t.Errorf("%s: token %d, %v", n.Name(), token, err)
		}
		mustUnlock(t, lease)
	}
	for _, n := range nodes {
		testutil.Eventually(t, "gossip to show all members as up", func() bool { return allAlive(n) })
		s := snapshot(n)
		delete(s.Refused, mtls.ReasonByPeer) // A member that is still starting closes connections.
		if len(s.Refused) > 0 {
			t.Errorf("%s refused %+v, want none", n.Name(), s.Refused)
		}
	}
}

// tlsPrograms adds what programs bring to a cluster with TCP: their own sockets and certificates,
// and a listener for warnings.
type tlsPrograms struct {
	*cluster

	ca    *testca.CA
	dials atomic.Int64

	mu       sync.Mutex
	warnings []string
}

// programsStart is the time after which the members of tlsPrograms grant locks.
const programsStart = 20 * time.Second

func withPrograms(t *testing.T, name string, test func(t *testing.T, progs *tlsPrograms)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cl := newCluster(t, options{members: 3, tcp: true})
			test(t, &tlsPrograms{cluster: cl, ca: testca.New(t)})
		})
	})
}

// run starts a node with the peers, the network and the clock of the cluster.
func (progs *tlsPrograms) run(cfg Config) *Node {
	progs.t.Helper()
	cfg.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		progs.dials.Add(1)
		return progs.dial(ctx, netip.MustParseAddrPort(addr))
	}
	cfg.OnEvent = func(e status.Event) {
		if e.Kind == status.EventWarning || e.Kind == status.EventLosing || e.Kind == status.EventMemberDown {
			progs.mu.Lock()
			defer progs.mu.Unlock()
			progs.warnings = append(progs.warnings, fmt.Sprintln(e.Kind, e.Message, e.Err))
		}
	}
	cfg.NoStateDir = true
	return progs.launch(cfg)
}

// runMembers starts the members, which find their own names, and waits until they grant locks.
func (progs *tlsPrograms) runMembers(credentials func(name string) Credentials) {
	for _, p := range progs.peers {
		n := progs.run(Config{Credentials: credentials(p.Name), Listener: progs.listen(p.Addr)})
		progs.hosts.Start(p.Name, func(hidden.Inputs) (*Node, error) { return n, nil })
	}
	time.Sleep(programsStart)
	progs.takeWarnings()
}

func (progs *tlsPrograms) takeWarnings() string {
	progs.mu.Lock()
	defer progs.mu.Unlock()
	defer func() { progs.warnings = nil }()
	return strings.Join(progs.warnings, "")
}

// issueFor returns a certificate for servers and clients, whose only name is a DNS name or a URI.
func issueFor(ca *testca.CA, name string, options ...testca.Option) *tls.Certificate {
	return ca.KeyPair(ca.Server(name, append(options, func(c *x509.Certificate) {
		if uri, _ := url.Parse(name); uri.Scheme != "" {
			c.DNSNames, c.URIs = nil, []*url.URL{uri}
		}
	})...))
}

// static returns the TLS configuration of a program with one certificate.
func (progs *tlsPrograms) static(name string, options ...testca.Option) *tls.Config {
	return &tls.Config{RootCAs: progs.ca.Pool(), Certificates: []tls.Certificate{*issueFor(progs.ca, name, options...)}}
}

func (progs *tlsPrograms) asking(get func() (*tls.Certificate, error)) *tls.Config {
	return &tls.Config{RootCAs: progs.ca.Pool(), GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return get() }}
}

// byDNSName accepts NAME.members.test and NAME.clients.test.
func byDNSName(cert *x509.Certificate) (Identity, error) {
	name, domain, _ := strings.Cut(cmp.Or(cert.DNSNames...), ".")
	if domain != "members.test" && domain != "clients.test" {
		return Identity{}, errors.New("it belongs to another service")
	}
	return Identity{Name: name, Member: domain == "members.test"}, nil
}

func TestProgramUsesItsOwnCertificates(t *testing.T) {
	lockEverywhere := func(t *testing.T, progs *tlsPrograms, client *Node) {
		for i, n := range append(progs.members(), client) {
			mustUnlock(t, mustLock(t, n.Mutex("x")))
			if want := []string{"n0", "n1", "n2", "app"}[i]; n.Name() != want {
				t.Errorf("a node is named %q, want %q", n.Name(), want)
			}
		}
		if got := progs.takeWarnings(); strings.Contains(got, "warning") {
			t.Errorf("got the warnings\n%s", got)
		}
	}
	withPrograms(t, "DNS names", func(t *testing.T, progs *tlsPrograms) {
		progs.runMembers(func(name string) Credentials { return Certificates(progs.static(name+".members.test"), byDNSName) })
		lockEverywhere(t, progs, progs.run(Config{Credentials: Certificates(progs.static("app.clients.test"), byDNSName)}))
	})
	withPrograms(t, "SPIFFE IDs", func(t *testing.T, progs *tlsPrograms) {
		credentials := func(name string) Credentials {
			cert := issueFor(progs.ca, "spiffe://test/"+name)
			get := func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
				return cert, info.SupportsCertificate(cert)
			}
			return Certificates(&tls.Config{RootCAs: progs.ca.Pool(), GetClientCertificate: get}, func(cert *x509.Certificate) (Identity, error) {
				name := strings.TrimPrefix(cert.URIs[0].Path, "/")
				return Identity{Name: name, Member: name != "app"}, nil
			})
		}
		progs.runMembers(credentials)
		lockEverywhere(t, progs, progs.run(Config{Credentials: credentials("app")}))
	})
	withPrograms(t, "one SPIFFE ID for all hosts", func(t *testing.T, progs *tlsPrograms) {
		cert := issueFor(progs.ca, "spiffe://test/locks")
		get := func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return cert, hello.SupportsCertificate(cert)
		}
		shared := Certificates(&tls.Config{RootCAs: progs.ca.Pool(), GetCertificate: get},
			func(*x509.Certificate) (Identity, error) { return Identity{Member: true}, nil })
		progs.runMembers(func(string) Credentials { return shared })
		lockEverywhere(t, progs, progs.run(Config{Credentials: shared, Name: "app", Role: RoleClient}))
	})
}

func TestProgramRenewsShortLivedCertificates(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const life = 2 * time.Minute
	for name, renewAfter := range map[string]time.Duration{"at half time": life / 2, "late": life - 5*time.Second, "at each call": 0} {
		withPrograms(t, name, func(t *testing.T, progs *tlsPrograms) {
			renewing := func(name string) Credentials {
				var mu sync.Mutex
				var cert *tls.Certificate
				var issued time.Time
				return Certificates(progs.asking(func() (*tls.Certificate, error) {
					mu.Lock()
					defer mu.Unlock()
					if time.Since(issued) >= renewAfter {
						cert, issued = issueFor(progs.ca, name, testca.ValidFor(life)), time.Now()
					}
					return cert, nil
				}), byDNSName)
			}
			progs.runMembers(func(name string) Credentials { return renewing(name + ".members.test") })
			client := progs.run(Config{Credentials: renewing("app.clients.test")})
			lease := mustLock(t, client.Mutex("leader", WithLongHold()))
			progs.takeWarnings() // To a new client, all members are down at first.
			progs.dials.Store(0)
			time.Sleep(2 * life)
			mustUnlock(t, lease)
			const connections = 9
			if dials := progs.dials.Load(); dials < 2*connections || dials > 2*connections*8 {
				t.Errorf("%d connections were opened, want each of %d replaced 1 to 8 times for each certificate", dials, connections)
			}
			for _, n := range append(progs.members(), client) {
				if s := snapshot(n); s.Transport.Revoked > 0 || !n.Status().CertificateExpiry.IsZero() {
					t.Errorf("%s has closed %d connections, and announces the expiry %v", n.Name(), s.Transport.Revoked, s.CertificateExpiry)
				}
			}
			if got := progs.takeWarnings(); got != "" {
				t.Errorf("got the warnings\n%s", got)
			}
		})
	}
	withPrograms(t, "without any handshake", func(t *testing.T, progs *tlsPrograms) {
		progs.peers = progs.peers[:1]
		progs.runMembers(func(string) Credentials {
			return Certificates(progs.asking(func() (*tls.Certificate, error) {
				return issueFor(progs.ca, "n0.members.test", testca.ValidFor(30*time.Second)), nil
			}), byDNSName)
		})
		time.Sleep(life)
		if got := progs.takeWarnings(); got != "" {
			t.Errorf("got the warnings\n%s", got)
		}
	})
}

// The impostor runs at the address of n2. It dials the members, and they dial it.
func TestNobodyPosesAsAMember(t *testing.T) {
	testsize.LeaveToCI(t)
	onlyClients := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }
	for name, c := range map[string]struct {
		certificate func(progs *tlsPrograms) *tls.Certificate
		want        mtls.Reason
	}{
		"a client":        {func(progs *tlsPrograms) *tls.Certificate { return issueFor(progs.ca, "n2.clients.test") }, mtls.ReasonWrongRole},
		"another member":  {func(progs *tlsPrograms) *tls.Certificate { return issueFor(progs.ca, "n9.members.test") }, mtls.ReasonWrongName},
		"another service": {func(progs *tlsPrograms) *tls.Certificate { return issueFor(progs.ca, "n2.web.test") }, mtls.ReasonWrongName},
		"another CA":      {func(progs *tlsPrograms) *tls.Certificate { return issueFor(testca.New(progs.t), "n2.members.test") }, mtls.ReasonUnknownCA},
		"expired": {func(progs *tlsPrograms) *tls.Certificate {
			return issueFor(progs.ca, "n2.members.test", testca.Expired)
		}, mtls.ReasonExpired},
		"no server usage": {func(progs *tlsPrograms) *tls.Certificate { return issueFor(progs.ca, "n2.members.test", onlyClients) }, mtls.ReasonWrongRole},
	} {
		withPrograms(t, name, func(t *testing.T, progs *tlsPrograms) {
			forged := c.certificate(progs)
			member := progs.run(Config{Listener: progs.listen(progs.peers[0].Addr), Credentials: Certificates(progs.static("n0.members.test"),
				func(cert *x509.Certificate) (Identity, error) {
					if _, err := cert.Verify(x509.VerifyOptions{Roots: progs.ca.Pool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); err != nil {
						t.Errorf("identify has got a certificate that does not verify: %v", err)
					}
					return byDNSName(cert)
				})})
			progs.runImpostor(forged)
			time.Sleep(programsStart)
			s := snapshot(member)
			if s.Transport.Inbound+s.Transport.Outbound > 0 || s.Port.Accepted == 0 {
				t.Errorf("the member has the connections %+v at the port %+v, want attempts but no connection", s.Transport, s.Port)
			}
			if got := member.net.Refusal("n2"); got != c.want {
				t.Errorf("the member has refused n2 with %q, want %q", got, c.want)
			}
		})
	}
}

// runImpostor starts a node that claims to be n2, on connections with the forged certificate.
func (progs *tlsPrograms) runImpostor(forged *tls.Certificate) {
	hostile := testca.InsecureConfig(progs.t, testca.Pair{}, ALPN)
	hostile.Certificates = []tls.Certificate{*forged}
	cfg := Config{Name: "n2", NoStateDir: true, Credentials: Insecure(), Listener: tls.NewListener(progs.listen(progs.peers[2].Addr), hostile)}
	cfg.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := progs.dial(ctx, netip.MustParseAddrPort(addr))
		if err != nil {
			return nil, err
		}
		return abruptConn{tls.Client(conn, hostile), conn}, nil
	}
	progs.launch(cfg)
}

// abruptConn closes a TLS connection without an alert.
type abruptConn struct {
	net.Conn

	raw net.Conn
}

func (c abruptConn) Close() error { return c.raw.Close() }

// The control for TestNobodyPosesAsAMember: its impostor succeeds with the right certificate.
func TestImpostorWithTheMembersCertificateConnects(t *testing.T) {
	withPrograms(t, "n2", func(t *testing.T, progs *tlsPrograms) {
		member := progs.run(Config{Listener: progs.listen(progs.peers[0].Addr), Credentials: Certificates(progs.static("n0.members.test"), byDNSName)})
		progs.runImpostor(issueFor(progs.ca, "n2.members.test"))
		time.Sleep(programsStart)
		if s := snapshot(member).Transport; s.Inbound != 1 || s.Outbound != 1 {
			t.Errorf("the member has the connections %+v, want one in each direction", s)
		}
	})
}

func TestDemotedMemberIsDisconnected(t *testing.T) {
	withPrograms(t, "SetCredentials", func(t *testing.T, progs *tlsPrograms) {
		progs.runMembers(func(name string) Credentials { return Certificates(progs.static(name+".members.test"), byDNSName) })
		err := progs.members()[0].SetCredentials(Certificates(progs.static("n0.members.test"), func(cert *x509.Certificate) (Identity, error) {
			id, err := byDNSName(cert)
			id.Member = id.Name != "n2"
			return id, err
		}))
		time.Sleep(6 * time.Second)
		if s := snapshot(progs.members()[0]).Transport; err != nil || s.Inbound != 1 || s.Outbound != 1 {
			t.Errorf("got %v and the connections %+v, want only those of n1", err, s)
		}
	})
}

func TestFailingFunctionsOfTheProgramStallNothing(t *testing.T) {
	for name, c := range map[string]struct {
		fail func(ctx context.Context)
		want string
	}{
		"panic": {func(context.Context) { panic("oops") }, "has panicked: oops"},
		"block": {func(ctx context.Context) { <-ctx.Done() }, "has not returned within 1s"},
	} {
		for _, function := range []string{"identify", "GetCertificate"} {
			withPrograms(t, name+" in "+function, func(t *testing.T, progs *tlsPrograms) {
				var broken atomic.Value
				enter := func(function string) {
					if broken.Load() == function {
						c.fail(t.Context())
					}
				}
				progs.runMembers(func(name string) Credentials {
					cert := issueFor(progs.ca, name+".members.test")
					get := func() (*tls.Certificate, error) { enter("GetCertificate"); return cert, nil }
					return Certificates(progs.asking(get), func(cert *x509.Certificate) (Identity, error) { enter("identify"); return byDNSName(cert) })
				})
				lease := mustLock(t, progs.members()[0].Mutex("leader", WithLongHold()))
				broken.Store(function)
				client := progs.run(Config{Credentials: Certificates(progs.static("app.clients.test"), byDNSName)})
				for i := range 20 {
					mustUnlock(t, mustLockWithin(t, progs.members()[1].Mutex(fmt.Sprint(i)), 3*tcpRoundTrip))
					time.Sleep(time.Second)
				}
				if usesPrevious := function == "GetCertificate"; (client.Ready() == nil) != usesPrevious {
					t.Errorf("the readiness of a new client is %v", client.Ready())
				}
				if got := progs.takeWarnings(); !strings.Contains(got, c.want) {
					t.Errorf("got the warnings\n%swant %q", got, c.want)
				}
				broken.Store("")
				mustUnlock(t, mustLock(t, client.Mutex("x")))
				mustUnlock(t, lease)
			})
		}
	}
}

func TestRenewedCertificateMustBeForTheSameNode(t *testing.T) {
	withPrograms(t, "another name", func(t *testing.T, progs *tlsPrograms) {
		var swapped atomic.Bool
		progs.runMembers(func(name string) Credentials {
			own, other := issueFor(progs.ca, name+".members.test"), issueFor(progs.ca, "n9.members.test")
			return Certificates(progs.asking(func() (*tls.Certificate, error) {
				if swapped.Load() {
					return other, nil
				}
				return own, nil
			}), byDNSName)
		})
		swapped.Store(true)
		mustUnlock(t, mustLock(t, progs.run(Config{Credentials: Certificates(progs.static("app.clients.test"), byDNSName)}).Mutex("x")))
		time.Sleep(programsStart)
		if got := progs.takeWarnings(); !strings.Contains(got, "issue one for the same identity") || progs.members()[0].Status().Members[1].State != status.StateUp {
			t.Errorf("got the warnings\n%swant one about the identity", got)
		}
	})
}

// A program that replaces its certificate and its key in two steps supplies a mixed pair meanwhile.
func TestRenewedCertificateMustFitItsKey(t *testing.T) {
	withPrograms(t, "the key is late", func(t *testing.T, progs *tlsPrograms) {
		var step atomic.Int64
		progs.runMembers(func(name string) Credentials {
			old, renewed := issueFor(progs.ca, name+".members.test"), issueFor(progs.ca, name+".members.test")
			mixed := &tls.Certificate{Certificate: renewed.Certificate, PrivateKey: old.PrivateKey}
			return Certificates(progs.asking(func() (*tls.Certificate, error) {
				return []*tls.Certificate{old, mixed, renewed}[step.Load()], nil
			}), byDNSName)
		})
		for _, name := range []string{"during", "after"} {
			step.Add(1)
			client := progs.run(Config{Credentials: Certificates(progs.static(name+".clients.test"), byDNSName)})
			time.Sleep(programsStart)
			if err := client.Ready(); err != nil {
				t.Errorf("%s the renewal: %v", name, err)
			}
		}
		if got := progs.takeWarnings(); !strings.Contains(got, "does not belong to") {
			t.Errorf("got the warnings\n%swant one about the key", got)
		}
	})
}

func TestUnusableCertificatesAreExplained(t *testing.T) {
	withPrograms(t, "Validate", func(t *testing.T, progs *tlsPrograms) {
		with := func(change func(*tls.Config)) Credentials {
			c := progs.static("n0.members.test")
			change(c)
			return Certificates(c, byDNSName)
		}
		asking := func(get func() (*tls.Certificate, error)) Credentials {
			return Certificates(progs.asking(get), byDNSName)
		}
		for want, credentials := range map[string]Credentials{
			"configuration is nil":  Certificates(nil, byDNSName),
			"a certificate is nil":  Certificates(progs.static("n0.members.test"), nil),
			"has no RootCAs":        with(func(c *tls.Config) { c.RootCAs, c.InsecureSkipVerify = nil, true }),
			"compare RootCAs":       with(func(c *tls.Config) { c.RootCAs = x509.NewCertPool() }),
			"has no certificate":    with(func(c *tls.Config) { c.Certificates = nil }),
			"without a private key": with(func(c *tls.Config) { c.Certificates[0].PrivateKey = nil }),
			"does not belong to":    with(func(c *tls.Config) { c.Certificates[0].PrivateKey = issueFor(progs.ca, "other").PrivateKey }),
			"call VerifyPeerCertificate": with(func(c *tls.Config) {
				c.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return nil }
			}),
			"or VerifyConnection":        with(func(c *tls.Config) { c.VerifyConnection = func(tls.ConnectionState) error { return nil } }),
			"an empty certificate":       asking(func() (*tls.Certificate, error) { return nil, nil }),
			"no certificate: sealed":     asking(func() (*tls.Certificate, error) { return nil, errors.New("sealed") }),
			"not returned within 10s":    asking(func() (*tls.Certificate, error) { <-t.Context().Done(); return nil, nil }),
			`"n0.web.test": it belongs`:  Certificates(progs.static("n0.web.test"), byDNSName),
			"is for dmutex://dmutex/cli": Certificates(progs.static("n0.clients.test"), byDNSName),
		} {
			cfg := Config{Peers: progs.peers, Credentials: credentials, Role: RoleMember}
			err := cfg.Validate()
			if invalid, ok := errors.AsType[*FieldError](err); !ok || invalid.Field != "Credentials" || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error of Credentials with %q", err, want)
			}
		}
		forgetful := func(*x509.Certificate) (Identity, error) { return Identity{Name: progs.peers[0].Name}, nil }
		cfg := Config{Peers: progs.peers, Credentials: Certificates(progs.static("n0.members.test"), forgetful)}
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "Identity.Member") {
			t.Errorf("got %v, want the advice to set Identity.Member", err)
		}
	})
}

// A member can learn of a voter before it learns that voter's address.
func TestClientCannotUseTheNameOfAVoterWithoutAnAddress(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, connected := range map[string]bool{"a new client": false, "a connected client": true} {
		withPrograms(t, name, func(t *testing.T, progs *tlsPrograms) {
			progs.runMembers(func(string) Credentials { return programSecret() })
			runClient := func() *Node { return progs.run(Config{Name: "n3", Role: RoleClient, Credentials: programSecret()}) }
			var impostor *Node
			if connected {
				impostor = runClient()
				mustUnlock(t, mustLock(t, impostor.Mutex("x")))
			}
			for _, n := range progs.members() {
				n.followPeers(&node.Event{Addrs: n.cfg.addresses(), Voters: []string{"n0", "n1", "n2", "n3"}})
			}
			if !connected {
				impostor = runClient()
			}
			if _, err := impostor.Mutex("y", WithMaxWait(programsStart)).Lock(t.Context()); err == nil {
				t.Error("the client has acquired a lock under the name of a voter")
			}
			if got, want := progs.takeWarnings(), `a client uses the name of the member "n3"`; !strings.Contains(got, want) {
				t.Errorf("got the warnings\n%swant %q", got, want)
			}
		})
	}
}
