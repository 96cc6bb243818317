package dmutex

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/internal/testutil"
	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/testca"
)

func newTLS(t testing.TB, ca *testca.CA, p testca.Pair) *TLS {
	t.Helper()
	tls, err := NewTLS(ca.PEM, p.Cert, p.Key)
	if err != nil {
		t.Fatal(err)
	}
	return tls
}

func TestValidateTLS(t *testing.T) {
	ca := testca.New(t)
	for name, c := range map[string]struct {
		change func(*Config)
		want   string // a part of the error, or empty if the configuration is valid
	}{
		"member":             {func(c *Config) { c.TLS = newTLS(t, ca, ca.Member("dmutex", "a")) }, ""},
		"client":             {func(c *Config) { c.Name, c.Client, c.TLS = "x", true, newTLS(t, ca, ca.Client("dmutex", "x")) }, ""},
		"client of any name": {func(c *Config) { c.Name, c.Client, c.TLS = "x", true, newTLS(t, ca, ca.Client("dmutex", "")) }, ""},
		"another name":       {func(c *Config) { c.TLS = newTLS(t, ca, ca.Member("dmutex", "b")) }, "is for dmutex://dmutex/member/b, but this node is dmutex://dmutex/member/a"},
		"another cluster":    {func(c *Config) { c.TLS = newTLS(t, ca, ca.Member("other", "a")) }, "this node is"},
		"client as member":   {func(c *Config) { c.TLS = newTLS(t, ca, ca.Client("dmutex", "")) }, "this node is"},
		"member as client":   {func(c *Config) { c.Name, c.Client, c.TLS = "x", true, newTLS(t, ca, ca.Member("dmutex", "x")) }, "this node is"},
		"zero":               {func(c *Config) { c.TLS = &TLS{} }, "the credentials are empty"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := DefaultConfig()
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
	var cfg Config
	if err := cfg.LoadCredentials(dir); err != nil {
		t.Fatal(err)
	}
	tls := cfg.TLS
	expires := tls.Expires()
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
		if err := tls.Reload(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Reload: %v, want %q", name, err, c.want)
		}
	}
	if !tls.Expires().Equal(expires) || tls.creds.Identity().String() != "dmutex://dmutex/member/a" {
		t.Errorf("after the failed reloads the identity is %s until %v, want the previous credentials", tls.creds.Identity().String(), tls.Expires())
	}
	write(append(ca.PEM, other.PEM...), other.Member("dmutex", "a"))
	if err := tls.Reload(); err != nil {
		t.Errorf("Reload of a good one: %v", err)
	}
	key := filepath.Join(dir, "tls.key")
	if err := os.Chmod(key, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := tls.Reload(); runtime.GOOS != "windows" && (err == nil || !strings.Contains(err.Error(), "chmod 600")) {
		t.Errorf("Reload of a key that is open to everybody: %v, want that refused", err)
	}
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if err := tls.Reload(); err == nil || !strings.Contains(err.Error(), dir+" has no tls.key") {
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

// LoadCredentials changes nothing if the files are invalid or contradict the configuration.
func TestLoadCredentialsSetsTheIdentity(t *testing.T) {
	ca := testca.New(t)
	a, ops, anybody := ca.Member("prod", "a"), ca.Client("prod", "ops"), ca.Client("prod", "")
	byDefault := DefaultConfig().Cluster
	for name, test := range map[string]struct {
		set  Config // Only Name, Cluster and Client are set.
		pair testca.Pair
		want Config // ignored if err is set, because the configuration must then be unchanged
		err  string
	}{
		"member":              {Config{Cluster: byDefault}, a, Config{Name: "a", Cluster: "prod"}, ""},
		"member, all set":     {Config{Name: "a", Cluster: "prod"}, a, Config{Name: "a", Cluster: "prod"}, ""},
		"client":              {Config{}, ops, Config{Name: "ops", Cluster: "prod", Client: true}, ""},
		"client of any name":  {Config{Name: "x"}, anybody, Config{Name: "x", Cluster: "prod", Client: true}, ""},
		"client without name": {Config{}, anybody, Config{Cluster: "prod", Client: true}, ""},
		"another name":        {Config{Name: "b"}, a, Config{}, "is for dmutex://prod/member/a, but this node is dmutex://prod/member/b"},
		"another cluster":     {Config{Cluster: "test"}, a, Config{}, "is for dmutex://prod/member/a, but this node is dmutex://test/member/a"},
		"another role":        {Config{Client: true}, a, Config{}, "is for dmutex://prod/member/a, but this node is dmutex://prod/client/a"},
		"bad certificate":     {Config{Name: "a"}, testca.Pair{}, Config{}, "tls.crt and "},
	} {
		dir := t.TempDir()
		writeCredentials(t, dir, map[string][]byte{"ca.crt": ca.PEM, "tls.crt": test.pair.Cert, "tls.key": test.pair.Key})
		got, want := test.set, test.want
		err := got.LoadCredentials(dir)
		if test.err != "" {
			want = test.set
		}
		if test.err == "" && err != nil || test.err != "" && (err == nil || !strings.Contains(err.Error(), test.err)) {
			t.Errorf("%s: %v, want %q", name, err, test.err)
		}
		if got.Name != want.Name || got.Cluster != want.Cluster || got.Client != want.Client ||
			(got.TLS != nil) != (test.err == "") {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

func TestTLSEndToEnd(t *testing.T) {
	defer goleak.VerifyNone(t)
	ca := testca.New(t)
	nodes := startTCPWith(t, 3, func(c *Config) {
		withStateDir(c)
		secure(t, ca, c)
	})
	defer closeAll(t, nodes)
	cfg := DefaultConfig()
	cfg.Name, cfg.Peers, cfg.Client, cfg.TLS = "client", nodes[0].cfg.Peers, true, newTLS(t, ca, ca.Client(cfg.Cluster, ""))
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
