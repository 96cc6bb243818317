package dmutex_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/durable"
)

// hostsFile returns a lookup function that resolves only the given host names.
func hostsFile(hosts map[string]string) func(context.Context, string) ([]netip.AddrPort, error) {
	return func(_ context.Context, addr string) ([]netip.AddrPort, error) {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		if ip, err := netip.ParseAddr(host); err == nil {
			return []netip.AddrPort{netip.AddrPortFrom(ip, 1)}, nil
		}
		ip, ok := hosts[host]
		if !ok {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
		return []netip.AddrPort{netip.AddrPortFrom(netip.MustParseAddr(ip), 1)}, nil
	}
}

// On Debian, a machine's own name resolves to a loopback address, which other members cannot reach.
func TestListenAddr(t *testing.T) {
	hosts := hostsFile(map[string]string{"hunt1": "127.0.1.1", "hunt2": "10.0.0.2", "here": "127.0.0.1", "lan": "10.0.0.1"})
	for _, c := range []struct{ own, other, listen, want, warns string }{
		{"hunt1:7970", "hunt2:7970", "", ":7970", "hunt1:7970 resolves to a loopback address"},
		{"hunt1:7970", "10.0.0.2:7970", "", ":7970", "all interfaces"},
		{"hunt1:7970", "unknown:7970", "", ":7970", "set the listen address"},
		{"lan:7970", "hunt2:7970", "", "lan:7970", ""},
		// Listening fails later, with its own error.
		{"unknown:7970", "hunt2:7970", "", "unknown:7970", ""},
		{"hunt1:1", "here:2", "", "hunt1:1", ""}, // All members are on one machine.
		{"127.0.0.1:1", "127.0.0.1:2", "", "127.0.0.1:1", ""},
		// A node with an explicit loopback address may run without TLS, so it never listens
		// elsewhere.
		{"127.0.0.1:1", "hunt2:1", "", "127.0.0.1:1", "listens on 127.0.0.1:1, which other machines cannot reach, and b is at hunt2:1"},
		{"localhost:1", "hunt2:1", "", "localhost:1", "set the listen address"},
		{"hunt1:1", "hunt2:1", "hunt1:1", "hunt1:1", "set the listen address"},
		{"hunt1:1", "hunt2:1", "10.0.0.1:1", "10.0.0.1:1", ""},
		{"hunt1:1", "hunt2:1", ":1", ":1", ""},
	} {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Listen, hidden.Pointer(&cfg).Lookup = "a", c.listen, hosts
		cfg.Role = dmutex.RoleMember
		cfg.Peers = []dmutex.Peer{{Name: "b", Addr: c.other}, {Name: "a", Addr: c.own}}
		got, warning := dmutex.SettingsOf(cfg).ListenAddr(t.Context(), dmutex.SettingsOf(cfg).OwnAddr(nil))
		if got != c.want || (warning == "") != (c.warns == "") || !strings.Contains(warning, c.warns) {
			t.Errorf("%+v: got %q, warning %q", c, got, warning)
		}
		cfg.Role = dmutex.RoleClient
		if got, warning := dmutex.SettingsOf(cfg).ListenAddr(t.Context(), dmutex.SettingsOf(cfg).OwnAddr(nil)); got != "" || warning != "" {
			t.Errorf("%+v: a client listens on %q, %q", c, got, warning)
		}
	}
}

// Behind NAT, a machine does not have the address to which its name resolves. With TLS, it can
// safely listen on all interfaces, and needs no name server for that.
func TestListenAddrWithTLS(t *testing.T) {
	for _, c := range []struct{ own, listen, want string }{
		{"h1.example.net:7970", "", ":7970"},
		{"h1.example.net:7970", "10.0.0.1:1", "10.0.0.1:1"},
		{"10.0.0.1:7970", "", "10.0.0.1:7970"},
		{"[2001:db8::1]:7970", "", "[2001:db8::1]:7970"},
		{"localhost:1", "", "localhost:1"},
	} {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Listen = "a", c.listen
		cfg.Role = dmutex.RoleMember
		cfg.Peers = []dmutex.Peer{{Name: "a", Addr: c.own}, {Name: "b", Addr: "localhost:2"}}
		hidden.Pointer(&cfg).Lookup = func(_ context.Context, addr string) ([]netip.AddrPort, error) {
			if addr == "h1.example.net:7970" {
				t.Errorf("%+v: unexpected lookup of %s", c, addr)
			}
			return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:1")}, nil
		}
		secure := dmutex.SettingsOf(cfg)
		secure.TLS = new(mtls.Credentials)
		if got, warning := secure.ListenAddr(t.Context(), dmutex.SettingsOf(cfg).OwnAddr(nil)); got != c.want || warning != "" {
			t.Errorf("%+v: got %q, warning %q", c, got, warning)
		}
	}
}

func TestStartListensOnAllInterfacesIfItsNameIsLoopback(t *testing.T) {
	_, port, err := net.SplitHostPort(rig.FreePeers(t, 1)[0].Addr)
	if err != nil {
		t.Fatal(err)
	}
	log, lines := test.NewNullLogger()
	cfg := rig.InsecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Logger, hidden.Pointer(&cfg).Lookup = "a", log, hostsFile(map[string]string{"hunt1": "127.0.1.1"})
	cfg.Peers, cfg.NoStateDir = []dmutex.Peer{{Name: "a", Addr: "hunt1:" + port}, {Name: "b", Addr: "hunt2:7970"}}, true
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if got := n.Status().Addr; !strings.HasSuffix(got, "]:"+port) && got != "0.0.0.0:"+port {
		t.Errorf("listens on %s, want all addresses", got)
	}
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
	var all string
	for _, line := range lines.AllEntries() {
		all += line.Level.String() + " " + line.Message + "\n"
	}
	for _, want := range []string{"hunt1:" + port + " resolves to a loopback address", "info waiting for the host name hunt2"} {
		if !strings.Contains(all, want) {
			t.Errorf("no line says %q, but\n%s", want, all)
		}
	}
}

// The test assumes that this machine has no address in 192.0.2.0/24.
func TestCredentialsOfAnotherMembersHostAreRefused(t *testing.T) {
	self, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	hosts := map[string]string{"h1.example": "192.0.2.1", "h2.example": "127.0.0.1", "h3.example": "192.0.2.3", self: "192.0.2.9"}
	for _, c := range []struct {
		what, name, peers string
		wrong             bool
	}{
		{"the credentials of another host", "h1.example", "h1.example h2.example h3.example", true},
		{"the credentials of this host", "h2.example", "h1.example h2.example h3.example", false},
		{"behind NAT", "h1.example", "h1.example h3.example", false},
		{"all on this machine", "a", "a=h2.example:1 b=h2.example:2 c=127.0.0.1:3", false},
		{"tunnels to the others", "h1.example", "h1.example b=127.0.0.1:2 c=localhost:3", false},
		{"not found", "gone.example", "gone.example h2.example", false},
		{"this machine has another address than before", self, self + " h2.example", false},
		{"not on the list", "x", "h1.example h2.example", false},
	} {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, hidden.Pointer(&cfg).Lookup = c.name, hostsFile(hosts)
		if cfg.Peers, err = dmutex.ParsePeers(strings.Fields(c.peers)); err != nil {
			t.Fatal(err)
		}
		_, err := dmutex.SettingsOf(cfg).CheckHosts(t.Context())
		wrong, ok := errors.AsType[*dmutex.FieldError](err)
		if ok != c.wrong || ok && !strings.Contains(wrong.Error(), "named h1.example, but this machine is h2.example") {
			t.Errorf("%s: got %v, want an error: %v", c.what, err, c.wrong)
		}
		if !c.wrong {
			continue
		}
		if _, err := dmutex.Start(cfg); !errors.As(err, &wrong) {
			t.Errorf("%s: a node starts: %v", c.what, err)
		}
	}
}

// A name server that does not answer delays the check by two seconds at most.
func TestUnresolvedPeersAreNamedInAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Role = "a", dmutex.RoleClient
		cfg.Peers = []dmutex.Peer{{Name: "h1", Addr: "h1.example:1"}, {Name: "h2", Addr: "h2.example:1"}, {Name: "h33", Addr: "h33.example:1"}}
		known := hostsFile(map[string]string{"h1.example": "192.0.2.1", "h2.example": "192.0.2.2"})
		away := func(ctx context.Context, _ string) ([]netip.AddrPort, error) {
			<-ctx.Done()
			return nil, &net.DNSError{Err: "i/o timeout", IsTimeout: true}
		}
		for _, c := range []struct {
			lookup func(context.Context, string) ([]netip.AddrPort, error)
			want   string
			took   time.Duration
		}{
			{known, "h33.example cannot be found: check its spelling", 0},
			{away, "h1.example, h2.example, h33.example cannot be resolved: check the spelling and the name server (lookup : i/o timeout)", 2 * time.Second},
		} {
			began := time.Now()
			hidden.Pointer(&cfg).Lookup = c.lookup
			warnings, err := cfg.Check(t.Context())
			if len(warnings) != 1 || warnings[0] != c.want || err != nil {
				t.Errorf("got %q, %v; want %q", warnings, err, c.want)
			}
			if took := time.Since(began); took != c.took {
				t.Errorf("Check took %v, want %v", took, c.took)
			}
		}
	})
}

// awaitSaved waits until the state directory of cfg contains the address.
func awaitSaved(t *testing.T, cfg *dmutex.Config, addr string) {
	t.Helper()
	testutil.Eventually(t, addr+" to be saved", func() bool {
		text, _ := os.ReadFile(filepath.Join(cfg.StateDir, "addresses.json"))
		return strings.Contains(string(text), addr)
	})
}

// All hosts have names, including the one that the member listens on. One name does not exist.
func TestRestartNeedsNoNameServer(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	dns := rig.NewNameServer(map[string]string{"n01.example": "127.0.0.1", "n02.example": "127.0.0.1"})
	var configs []dmutex.Config
	var other string
	nodes := rig.StartTCP(t, rig.SocketOptions{Members: 2, Config: func(c *dmutex.Config) {
		other = c.Peers[1].Addr
		var named []dmutex.Peer
		for _, p := range c.Peers {
			named = append(named, dmutex.Peer{Name: p.Name, Addr: strings.Replace(p.Addr, "127.0.0.1", p.Name+".example", 1)})
		}
		c.Peers, c.StateDir, hidden.Pointer(c).Lookup = named, t.TempDir(), dns.Lookup
		configs = append(configs, *c)
	}})
	defer func() { rig.CloseAll(t, nodes) }()
	configs[0].Peers = append(configs[0].Peers, dmutex.Peer{Name: "n03", Addr: "gone.example:1"})
	if err := nodes[0].SetPeers(configs[0].Peers); err != nil {
		t.Fatal(err)
	}
	dns.Down.Store(true)
	nodes[0] = rig.RestartNode(t, nodes[0], configs[0])
	if got := dns.Longest.Load(); time.Duration(got) > configs[0].LeaseTTL/32 {
		t.Errorf("Start waited for a lookup with a timeout of %v, want at most LeaseTTL/32", time.Duration(got))
	}
	testutil.Eventually(t, "n01 to reach n02 at "+other, func() bool { m := nodes[0].Status().Members[1]; return m.Responds() })
}

// The saved addresses belong to this machine and to another member by now. They must neither
// prevent the start nor outlive a new answer.
func TestNewAnswerReplacesSavedAddress(t *testing.T) {
	t.Parallel()
	addr := rig.FreePeers(t, 1)[0].Addr
	_, port, _ := net.SplitHostPort(addr)
	cfg := rig.InsecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = "a", []dmutex.Peer{{Name: "a", Addr: "h1.example:" + port}, {Name: "b", Addr: "h2.example:1"}}, t.TempDir()
	hidden.Pointer(&cfg).Lookup = rig.NewNameServer(map[string]string{"h1.example": "127.0.0.1", "h2.example": "127.0.0.3"}).Lookup
	stale := `{"hosts": {"h1.example:` + port + `": ["192.0.2.1:` + port + `"], "h2.example:1": ["127.0.0.1:1"]}}`
	if err := os.WriteFile(filepath.Join(cfg.StateDir, "addresses.json"), durable.AddChecksum([]byte(stale)), 0o600); err != nil {
		t.Fatal(err)
	}
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer rig.CloseAll(t, []*dmutex.Node{n})
	if n.Status().Addr != addr {
		t.Errorf("the member listens on %s, want %s", n.Status().Addr, addr)
	}
	awaitSaved(t, &cfg, addr)
	awaitSaved(t, &cfg, "127.0.0.3:1")
}

func TestRestartFollowsAMovedNameAndWarnsOfUnknownHosts(t *testing.T) {
	t.Parallel()
	addr := rig.FreePeers(t, 1)[0].Addr
	_, port, _ := net.SplitHostPort(addr)
	dns := rig.NewNameServer(map[string]string{"h1.example": "127.0.0.1"})
	cfg := rig.InsecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = "a", []dmutex.Peer{{Name: "a", Addr: "h1.example:" + port}}, t.TempDir()
	cfg.Listen, hidden.Pointer(&cfg).Lookup = cfg.Peers[0].Addr, dns.Lookup
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	awaitSaved(t, &cfg, addr)
	dns.Hosts.Store(&map[string]string{"h1.example": "127.0.0.2"})
	log, out := logrus.New(), new(testutil.Log)
	log.SetOutput(out)
	cfg.Logger, cfg.Peers = log, append(cfg.Peers, dmutex.Peer{Name: "b", Addr: "typo.example:1"})
	n = rig.RestartNode(t, n, cfg)
	defer rig.CloseAll(t, []*dmutex.Node{n})
	if want := "127.0.0.2:" + port; n.Status().Addr != want {
		t.Errorf("the member listens on %s, want %s", n.Status().Addr, want)
	}
	var lines string
	testutil.Eventually(t, "the warning about typo.example", func() bool {
		lines += strings.Join(out.Take(), "\n")
		return strings.Contains(lines, "waiting for the host name typo.example")
	})
}
