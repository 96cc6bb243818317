package dmutex_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

func TestValidateCredentials(t *testing.T) {
	ca := testca.New(t)
	for name, c := range map[string]struct {
		change func(*dmutex.Config)
		want   string // a part of the error, or empty if the configuration is valid
	}{
		"member": {func(c *dmutex.Config) { c.Credentials = rig.KeyDir(t, ca.PEM, ca.Member("dmutex", "a")) }, ""},
		"client": {func(c *dmutex.Config) {
			c.Name, c.Role, c.Credentials = "x", dmutex.RoleClient, rig.KeyDir(t, ca.PEM, ca.Client("dmutex", "x"))
		}, ""},
		"client of any name": {func(c *dmutex.Config) {
			c.Name, c.Role, c.Credentials = "x", dmutex.RoleClient, rig.KeyDir(t, ca.PEM, ca.Client("dmutex", ""))
		}, ""},
		"another name":    {func(c *dmutex.Config) { c.Credentials = rig.KeyDir(t, ca.PEM, ca.Member("dmutex", "b")) }, "is for dmutex://dmutex/member/b, but this node is dmutex://dmutex/member/a"},
		"another cluster": {func(c *dmutex.Config) { c.Credentials = rig.KeyDir(t, ca.PEM, ca.Member("other", "a")) }, "this node is"},
		"client as member": {func(c *dmutex.Config) {
			c.Role, c.Credentials = dmutex.RoleMember, rig.KeyDir(t, ca.PEM, ca.Client("dmutex", ""))
		}, "this node is"},
		"member as client": {func(c *dmutex.Config) {
			c.Name, c.Role, c.Credentials = "x", dmutex.RoleClient, rig.KeyDir(t, ca.PEM, ca.Member("dmutex", "x"))
		}, "this node is"},
		"zero": {func(c *dmutex.Config) { c.Credentials = dmutex.Credentials{} }, "Config.Credentials: there are no credentials"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := rig.InsecureConfig()
			cfg.LeaseTTL, cfg.NoStateDir = 3*time.Second, true
			cfg.Name, cfg.Peers = "a", []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}, {Name: "b", Addr: "127.0.0.1:2"}, {Name: "c", Addr: "127.0.0.1:3"}}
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
		rig.WriteCredentials(t, dir, map[string][]byte{"ca.crt": ca, "tls.crt": p.Cert, "tls.key": p.Key})
	}
	good := ca.Member("dmutex", "a")
	write(ca.PEM, good)
	n, err := dmutex.Start(dmutex.Config{Peers: []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:0"}}, Credentials: dmutex.KeyDir(dir), NoStateDir: true})
	if err != nil {
		t.Fatal(err)
	}
	defer rig.CloseAll(t, []*dmutex.Node{n})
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
		if err := n.SetCredentials(dmutex.KeyDir(dir)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Reload: %v, want %q", name, err, c.want)
		}
	}
	for want, c := range map[string]dmutex.Credentials{
		"there are no credentials": {}, "cannot switch TLS on or off": dmutex.Insecure(), "cannot switch between a secret": dmutex.Secret(strings.Repeat("s", 32)),
	} {
		if err := n.SetCredentials(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if got := n.Status().CertificateExpiry; !got.Equal(expires) {
		t.Errorf("after the failed reloads the certificate expires at %v, want the previous one", got)
	}
	write(append(ca.PEM, other.PEM...), other.Member("dmutex", "a"))
	if err := n.SetCredentials(dmutex.KeyDir(dir)); err != nil {
		t.Errorf("Reload of a good one: %v", err)
	}
	key := filepath.Join(dir, "tls.key")
	if err := os.Chmod(key, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := n.SetCredentials(dmutex.KeyDir(dir)); runtime.GOOS != "windows" && (err == nil || !strings.Contains(err.Error(), "chmod 600")) {
		t.Errorf("Reload of a key that is open to everybody: %v, want that refused", err)
	}
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if err := n.SetCredentials(dmutex.KeyDir(dir)); err == nil || !strings.Contains(err.Error(), dir+" has no tls.key") {
		t.Errorf("Reload without the key: %v, want the name of its file", err)
	}
}

func TestCredentialsSupplyTheDefaults(t *testing.T) {
	ca := testca.New(t)
	a, ops, anybody := rig.KeyDir(t, ca.PEM, ca.Member("prod", "a")), rig.KeyDir(t, ca.PEM, ca.Client("prod", "ops")), rig.KeyDir(t, ca.PEM, ca.Client("prod", ""))
	members, clients := dmutex.Secret(strings.Repeat("s", 32)), dmutex.Secret("client:"+strings.Repeat("0", 64))
	here := []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}}
	for name, test := range map[string]struct {
		cfg  dmutex.Config
		want string // the name, the role, the cluster and the TTL, or a part of the error
	}{
		"member":             {dmutex.Config{Credentials: a}, "a member prod 15s"},
		"member, all set":    {dmutex.Config{Credentials: a, Name: "a", Cluster: "prod", Role: dmutex.RoleMember}, "a member prod 15s"},
		"client":             {dmutex.Config{Credentials: ops}, "ops client prod 0s"},
		"client of any name": {dmutex.Config{Credentials: anybody, Name: "x"}, "x client prod 0s"},
		"another name":       {dmutex.Config{Credentials: a, Name: "b"}, "is for dmutex://prod/member/a, but this node is dmutex://prod/member/b"},
		"another cluster":    {dmutex.Config{Credentials: a, Cluster: "dmutex"}, "but this node is dmutex://dmutex/member/a"},
		"another role":       {dmutex.Config{Credentials: a, Role: dmutex.RoleClient}, "but this node is dmutex://prod/client/a"},
		"bad certificate":    {dmutex.Config{Credentials: rig.KeyDir(t, ca.PEM, testca.Pair{})}, "tls.crt and "},

		"members' secret":             {dmutex.Config{Credentials: members, Peers: here}, "a member dmutex 15s"},
		"members' secret on a client": {dmutex.Config{Credentials: members, Name: "x", Role: dmutex.RoleClient}, "x client dmutex 0s"},
		"clients' secret":             {dmutex.Config{Credentials: clients, Name: "x", Peers: here}, "x client dmutex 0s"},
		"clients' secret on a peer":   {dmutex.Config{Credentials: clients, Peers: here}, "this is the clients' secret"},
		"clients' secret on a member": {dmutex.Config{Credentials: clients, Name: "x", Role: dmutex.RoleMember}, "this is the clients' secret"},
		"short secret":                {dmutex.Config{Credentials: dmutex.Secret("short")}, "is too short"},

		"insecure":         {dmutex.Config{Credentials: dmutex.Insecure(), Peers: here}, "a member dmutex 15s"},
		"standalone":       {dmutex.Config{Role: dmutex.RoleStandalone}, "standalone standalone dmutex 15s"},
		"named standalone": {dmutex.Config{Role: dmutex.RoleStandalone, Name: "x"}, "x standalone dmutex 15s"},
		"unknown role":     {dmutex.Config{Role: "voter"}, `Config.Role: "voter" is not a role`},
	} {
		cfg, err := dmutex.SettingsOf(test.cfg).Complete()
		got := fmt.Sprintf("%s %s %s %v", cfg.Name, cfg.Role, cfg.Cluster, cfg.LeaseTTL)
		if err == nil && got != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, test.want)
		}
	}
}

func TestPrintingAConfigShowsNoSecret(t *testing.T) {
	secret := strings.Repeat("s", 32)
	cfg := dmutex.Config{Credentials: dmutex.Secret(secret)}
	if text := fmt.Sprintf("%v %+v %#v", cfg, cfg, cfg); strings.Contains(text, secret) {
		t.Errorf("the secret is in %s", text)
	}
}

func TestProgramUsesItsOwnCertificates(t *testing.T) {
	lockEverywhere := func(t *testing.T, progs *rig.TLSPrograms, client *dmutex.Node) {
		for i, n := range append(progs.Members(), client) {
			rig.MustUnlock(t, rig.MustLock(t, n.Mutex("x")))
			if want := []string{"n0", "n1", "n2", "app"}[i]; n.Name() != want {
				t.Errorf("a node is named %q, want %q", n.Name(), want)
			}
		}
		if got := progs.TakeWarnings(); strings.Contains(got, "warning") {
			t.Errorf("got the warnings\n%s", got)
		}
	}
	rig.WithPrograms(t, "DNS names", func(t *testing.T, progs *rig.TLSPrograms) {
		progs.RunMembers(func(name string) dmutex.Credentials {
			return dmutex.Certificates(progs.Static(name+".members.test"), rig.ByDNSName)
		})
		lockEverywhere(t, progs, progs.Run(dmutex.Config{Credentials: dmutex.Certificates(progs.Static("app.clients.test"), rig.ByDNSName)}))
	})
	rig.WithPrograms(t, "SPIFFE IDs", func(t *testing.T, progs *rig.TLSPrograms) {
		credentials := func(name string) dmutex.Credentials {
			cert := rig.IssueFor(progs.CA, "spiffe://test/"+name)
			get := func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
				return cert, info.SupportsCertificate(cert)
			}
			return dmutex.Certificates(&tls.Config{RootCAs: progs.CA.Pool(), GetClientCertificate: get}, func(cert *x509.Certificate) (dmutex.Identity, error) {
				name := strings.TrimPrefix(cert.URIs[0].Path, "/")
				return dmutex.Identity{Name: name, Member: name != "app"}, nil
			})
		}
		progs.RunMembers(credentials)
		lockEverywhere(t, progs, progs.Run(dmutex.Config{Credentials: credentials("app")}))
	})
	rig.WithPrograms(t, "one SPIFFE ID for all hosts", func(t *testing.T, progs *rig.TLSPrograms) {
		cert := rig.IssueFor(progs.CA, "spiffe://test/locks")
		get := func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return cert, hello.SupportsCertificate(cert)
		}
		shared := dmutex.Certificates(&tls.Config{RootCAs: progs.CA.Pool(), GetCertificate: get},
			func(*x509.Certificate) (dmutex.Identity, error) { return dmutex.Identity{Member: true}, nil })
		progs.RunMembers(func(string) dmutex.Credentials { return shared })
		lockEverywhere(t, progs, progs.Run(dmutex.Config{Credentials: shared, Name: "app", Role: dmutex.RoleClient}))
	})
}

func TestProgramRenewsShortLivedCertificates(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const life = 2 * time.Minute
	for name, renewAfter := range map[string]time.Duration{"at half time": life / 2, "late": life - 5*time.Second, "at each call": 0} {
		rig.WithPrograms(t, name, func(t *testing.T, progs *rig.TLSPrograms) {
			renewing := func(name string) dmutex.Credentials {
				var mu sync.Mutex
				var cert *tls.Certificate
				var issued time.Time
				return dmutex.Certificates(progs.Asking(func() (*tls.Certificate, error) {
					mu.Lock()
					defer mu.Unlock()
					if time.Since(issued) >= renewAfter {
						cert, issued = rig.IssueFor(progs.CA, name, testca.ValidFor(life)), time.Now()
					}
					return cert, nil
				}), rig.ByDNSName)
			}
			progs.RunMembers(func(name string) dmutex.Credentials { return renewing(name + ".members.test") })
			client := progs.Run(dmutex.Config{Credentials: renewing("app.clients.test")})
			lease := rig.MustLock(t, client.Mutex("leader", dmutex.WithLongHold()))
			progs.TakeWarnings() // To a new client, all members are down at first.
			progs.Dials.Store(0)
			time.Sleep(2 * life)
			rig.MustUnlock(t, lease)
			const connections = 9
			if dials := progs.Dials.Load(); dials < 2*connections || dials > 2*connections*8 {
				t.Errorf("%d connections were opened, want each of %d replaced 1 to 8 times for each certificate", dials, connections)
			}
			for _, n := range append(progs.Members(), client) {
				if s := rig.Snapshot(n); s.Transport.Revoked > 0 || !n.Status().CertificateExpiry.IsZero() {
					t.Errorf("%s has closed %d connections, and announces the expiry %v", n.Name(), s.Transport.Revoked, s.CertificateExpiry)
				}
			}
			if got := progs.TakeWarnings(); got != "" {
				t.Errorf("got the warnings\n%s", got)
			}
		})
	}
	rig.WithPrograms(t, "without any handshake", func(t *testing.T, progs *rig.TLSPrograms) {
		progs.Peers = progs.Peers[:1]
		progs.RunMembers(func(string) dmutex.Credentials {
			return dmutex.Certificates(progs.Asking(func() (*tls.Certificate, error) {
				return rig.IssueFor(progs.CA, "n0.members.test", testca.ValidFor(30*time.Second)), nil
			}), rig.ByDNSName)
		})
		time.Sleep(life)
		if got := progs.TakeWarnings(); got != "" {
			t.Errorf("got the warnings\n%s", got)
		}
	})
}

// The control for TestNobodyPosesAsAMember: its impostor succeeds with the right certificate.
func TestImpostorWithTheMembersCertificateConnects(t *testing.T) {
	rig.WithPrograms(t, "n2", func(t *testing.T, progs *rig.TLSPrograms) {
		member := progs.Run(dmutex.Config{Listener: progs.Listen(progs.Peers[0].Addr), Credentials: dmutex.Certificates(progs.Static("n0.members.test"), rig.ByDNSName)})
		progs.RunImpostor(rig.IssueFor(progs.CA, "n2.members.test"))
		time.Sleep(rig.ProgramsStart)
		if s := rig.Snapshot(member).Transport; s.Inbound != 1 || s.Outbound != 1 {
			t.Errorf("the member has the connections %+v, want one in each direction", s)
		}
	})
}

func TestDemotedMemberIsDisconnected(t *testing.T) {
	rig.WithPrograms(t, "SetCredentials", func(t *testing.T, progs *rig.TLSPrograms) {
		progs.RunMembers(func(name string) dmutex.Credentials {
			return dmutex.Certificates(progs.Static(name+".members.test"), rig.ByDNSName)
		})
		err := progs.Members()[0].SetCredentials(dmutex.Certificates(progs.Static("n0.members.test"), func(cert *x509.Certificate) (dmutex.Identity, error) {
			id, err := rig.ByDNSName(cert)
			id.Member = id.Name != "n2"
			return id, err
		}))
		time.Sleep(6 * time.Second)
		if s := rig.Snapshot(progs.Members()[0]).Transport; err != nil || s.Inbound != 1 || s.Outbound != 1 {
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
			rig.WithPrograms(t, name+" in "+function, func(t *testing.T, progs *rig.TLSPrograms) {
				var broken atomic.Value
				enter := func(function string) {
					if broken.Load() == function {
						c.fail(t.Context())
					}
				}
				progs.RunMembers(func(name string) dmutex.Credentials {
					cert := rig.IssueFor(progs.CA, name+".members.test")
					get := func() (*tls.Certificate, error) { enter("GetCertificate"); return cert, nil }
					return dmutex.Certificates(progs.Asking(get), func(cert *x509.Certificate) (dmutex.Identity, error) { enter("identify"); return rig.ByDNSName(cert) })
				})
				lease := rig.MustLock(t, progs.Members()[0].Mutex("leader", dmutex.WithLongHold()))
				broken.Store(function)
				client := progs.Run(dmutex.Config{Credentials: dmutex.Certificates(progs.Static("app.clients.test"), rig.ByDNSName)})
				for i := range 20 {
					rig.MustUnlock(t, rig.MustLockWithin(t, progs.Members()[1].Mutex(fmt.Sprint(i)), 3*rig.TCPRoundTrip))
					time.Sleep(time.Second)
				}
				if usesPrevious := function == "GetCertificate"; (client.Ready() == nil) != usesPrevious {
					t.Errorf("the readiness of a new client is %v", client.Ready())
				}
				if got := progs.TakeWarnings(); !strings.Contains(got, c.want) {
					t.Errorf("got the warnings\n%swant %q", got, c.want)
				}
				broken.Store("")
				rig.MustUnlock(t, rig.MustLock(t, client.Mutex("x")))
				rig.MustUnlock(t, lease)
			})
		}
	}
}

func TestRenewedCertificateMustBeForTheSameNode(t *testing.T) {
	rig.WithPrograms(t, "another name", func(t *testing.T, progs *rig.TLSPrograms) {
		var swapped atomic.Bool
		progs.RunMembers(func(name string) dmutex.Credentials {
			own, other := rig.IssueFor(progs.CA, name+".members.test"), rig.IssueFor(progs.CA, "n9.members.test")
			return dmutex.Certificates(progs.Asking(func() (*tls.Certificate, error) {
				if swapped.Load() {
					return other, nil
				}
				return own, nil
			}), rig.ByDNSName)
		})
		swapped.Store(true)
		rig.MustUnlock(t, rig.MustLock(t, progs.Run(dmutex.Config{Credentials: dmutex.Certificates(progs.Static("app.clients.test"), rig.ByDNSName)}).Mutex("x")))
		time.Sleep(rig.ProgramsStart)
		if got := progs.TakeWarnings(); !strings.Contains(got, "issue one for the same identity") || progs.Members()[0].Status().Members[1].State != status.StateUp {
			t.Errorf("got the warnings\n%swant one about the identity", got)
		}
	})
}

// A program that replaces its certificate and its key in two steps supplies a mixed pair meanwhile.
func TestRenewedCertificateMustFitItsKey(t *testing.T) {
	rig.WithPrograms(t, "the key is late", func(t *testing.T, progs *rig.TLSPrograms) {
		var step atomic.Int64
		progs.RunMembers(func(name string) dmutex.Credentials {
			old, renewed := rig.IssueFor(progs.CA, name+".members.test"), rig.IssueFor(progs.CA, name+".members.test")
			mixed := &tls.Certificate{Certificate: renewed.Certificate, PrivateKey: old.PrivateKey}
			return dmutex.Certificates(progs.Asking(func() (*tls.Certificate, error) {
				return []*tls.Certificate{old, mixed, renewed}[step.Load()], nil
			}), rig.ByDNSName)
		})
		for _, name := range []string{"during", "after"} {
			step.Add(1)
			client := progs.Run(dmutex.Config{Credentials: dmutex.Certificates(progs.Static(name+".clients.test"), rig.ByDNSName)})
			time.Sleep(rig.ProgramsStart)
			if err := client.Ready(); err != nil {
				t.Errorf("%s the renewal: %v", name, err)
			}
		}
		if got := progs.TakeWarnings(); !strings.Contains(got, "does not belong to") {
			t.Errorf("got the warnings\n%swant one about the key", got)
		}
	})
}

func TestUnusableCertificatesAreExplained(t *testing.T) {
	rig.WithPrograms(t, "Validate", func(t *testing.T, progs *rig.TLSPrograms) {
		with := func(change func(*tls.Config)) dmutex.Credentials {
			c := progs.Static("n0.members.test")
			change(c)
			return dmutex.Certificates(c, rig.ByDNSName)
		}
		asking := func(get func() (*tls.Certificate, error)) dmutex.Credentials {
			return dmutex.Certificates(progs.Asking(get), rig.ByDNSName)
		}
		for want, credentials := range map[string]dmutex.Credentials{
			"configuration is nil":  dmutex.Certificates(nil, rig.ByDNSName),
			"a certificate is nil":  dmutex.Certificates(progs.Static("n0.members.test"), nil),
			"has no RootCAs":        with(func(c *tls.Config) { c.RootCAs, c.InsecureSkipVerify = nil, true }),
			"compare RootCAs":       with(func(c *tls.Config) { c.RootCAs = x509.NewCertPool() }),
			"has no certificate":    with(func(c *tls.Config) { c.Certificates = nil }),
			"without a private key": with(func(c *tls.Config) { c.Certificates[0].PrivateKey = nil }),
			"does not belong to":    with(func(c *tls.Config) { c.Certificates[0].PrivateKey = rig.IssueFor(progs.CA, "other").PrivateKey }),
			"call VerifyPeerCertificate": with(func(c *tls.Config) {
				c.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return nil }
			}),
			"or VerifyConnection":        with(func(c *tls.Config) { c.VerifyConnection = func(tls.ConnectionState) error { return nil } }),
			"an empty certificate":       asking(func() (*tls.Certificate, error) { return nil, nil }),
			"no certificate: sealed":     asking(func() (*tls.Certificate, error) { return nil, errors.New("sealed") }),
			"not returned within 10s":    asking(func() (*tls.Certificate, error) { <-t.Context().Done(); return nil, nil }),
			`"n0.web.test": it belongs`:  dmutex.Certificates(progs.Static("n0.web.test"), rig.ByDNSName),
			"is for dmutex://dmutex/cli": dmutex.Certificates(progs.Static("n0.clients.test"), rig.ByDNSName),
		} {
			cfg := dmutex.Config{Peers: progs.Peers, Credentials: credentials, Role: dmutex.RoleMember}
			err := cfg.Validate()
			if invalid, ok := errors.AsType[*dmutex.FieldError](err); !ok || invalid.Field != "Credentials" || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error of Credentials with %q", err, want)
			}
		}
		forgetful := func(*x509.Certificate) (dmutex.Identity, error) {
			return dmutex.Identity{Name: progs.Peers[0].Name}, nil
		}
		cfg := dmutex.Config{Peers: progs.Peers, Credentials: dmutex.Certificates(progs.Static("n0.members.test"), forgetful)}
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "Identity.Member") {
			t.Errorf("got %v, want the advice to set Identity.Member", err)
		}
	})
}
