package dmutex

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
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
			cfg.LeaseTTL = 3 * time.Second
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
	n, err := Start(Config{Peers: []Peer{{"a", "127.0.0.1:0"}}, Credentials: KeyDir(dir)})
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
