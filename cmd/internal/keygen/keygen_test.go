package keygen

import (
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

func testConfig(t *testing.T, nodes ...Node) Config {
	t.Helper()
	return Config{Dir: filepath.Join(t.TempDir(), "keys"), Nodes: nodes, Days: DefaultDays, Now: time.Now()}
}

func makeKeys(t *testing.T, cfg Config) *Result {
	t.Helper()
	r, err := Make(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// contents returns the contents of all files below dir, by relative path.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(filepath.Join(dir, name))
		found[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestCertificatesIdentifyTheirNode(t *testing.T) {
	cfg := testConfig(t, Node{true, "a"}, Node{true, "10.0.0.1:7946"}, Node{false, "ops"}, Node{false, ""})
	cfg.Cluster = "prod"
	r := makeKeys(t, cfg)
	pool := x509.NewCertPool()
	text, err := os.ReadFile(filepath.Join(cfg.Dir, mtls.CAFile))
	if err != nil || !pool.AppendCertsFromPEM(text) {
		t.Fatalf("the CA cannot be read: %v", err)
	}
	want := []struct {
		uri    string
		server bool
	}{{"dmutex://prod/member/a", true}, {"dmutex://prod/member/10.0.0.1:7946", true}, {"dmutex://prod/client/ops", false}, {"dmutex://prod/client", false}}
	for i, p := range r.Nodes {
		pair, err := tls.LoadX509KeyPair(filepath.Join(p.Path, mtls.CertFile), filepath.Join(p.Path, mtls.KeyFile))
		if err != nil {
			t.Fatal(err)
		}
		cert := pair.Leaf
		if len(cert.URIs) != 1 || cert.URIs[0].String() != want[i].uri {
			t.Errorf("%v: URIs %v, want %s", p.Node, cert.URIs, want[i].uri)
		}
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
			_, err := cert.Verify(x509.VerifyOptions{Roots: pool, KeyUsages: []x509.ExtKeyUsage{usage}})
			if ok := usage == x509.ExtKeyUsageClientAuth || want[i].server; (err == nil) != ok {
				t.Errorf("%v: usage %v: %v, want allowed: %v", p.Node, usage, err, ok)
			}
		}
		if early := cfg.Now.Sub(cert.NotBefore); early < backdate-time.Second || early > backdate+time.Second {
			t.Errorf("%v: valid from %v before now, want %v", p.Node, early, backdate)
		}
		if valid := cert.NotAfter.Sub(cfg.Now); valid < 364*24*time.Hour || valid > 367*24*time.Hour {
			t.Errorf("%v: valid for %v, want a year", p.Node, valid)
		}
	}
	if years := r.CA.Expiry.Sub(cfg.Now).Hours() / 24 / 365; years < 9.9 || years > 10.1 {
		t.Errorf("the CA is valid for %.1f years, want 10", years)
	}
}

// A second run adds the missing files and leaves the others existing.
func TestExistingFilesAreKept(t *testing.T) {
	cfg := testConfig(t, Node{true, "a"}, Node{true, "b"})
	cfg.Cluster = "prod"
	makeKeys(t, cfg)
	before := contents(t, cfg.Dir)
	cfg.Cluster = "" // The cluster name comes from the CA.
	cfg.Nodes = append(cfg.Nodes, Node{true, "c"})
	r := makeKeys(t, cfg)
	after := contents(t, cfg.Dir)
	for name, text := range before {
		if after[name] != text {
			t.Errorf("%s was changed", name)
		}
	}
	if len(after) != len(before)+3 || r.Cluster != "prod" {
		t.Errorf("%d files before, %d after; cluster %q; want three more of prod", len(before), len(after), r.Cluster)
	}
	if r.CA.Action != Existing || r.Nodes[0].Action != Existing || r.Nodes[2].Action != Created {
		t.Errorf("actions are %v, %v, %v; want the last one created and the others existing", r.CA.Action, r.Nodes[0].Action, r.Nodes[2].Action)
	}
}

func TestRenewKeepsTheKey(t *testing.T) {
	cfg := testConfig(t, Node{true, "a"})
	makeKeys(t, cfg)
	before := contents(t, cfg.Dir)
	cfg.Renew, cfg.Now = true, cfg.Now.Add(300*24*time.Hour)
	r := makeKeys(t, cfg)
	after := contents(t, cfg.Dir)
	if after["a/tls.key"] != before["a/tls.key"] || after["a/tls.crt"] == before["a/tls.crt"] || after["ca.crt"] != before["ca.crt"] || len(after) != len(before) {
		t.Error("want a new certificate for the same key, and nothing else changed")
	}
	if r.Nodes[0].Action != Renewed || !r.Nodes[0].Expiry.After(cfg.Now.Add(360*24*time.Hour)) {
		t.Errorf("got %v until %v, want it renewed for a year", r.Nodes[0].Action, r.Nodes[0].Expiry)
	}
	if _, err := tls.LoadX509KeyPair(filepath.Join(cfg.Dir, "a", mtls.CertFile), filepath.Join(cfg.Dir, "a", mtls.KeyFile)); err != nil {
		t.Error(err)
	}
}

// An operator can renew all certificates without listing the names.
func TestRenewAll(t *testing.T) {
	nodes := []Node{{false, "client"}, {true, "10.0.0.1:7947"}, {false, ""}, {true, "db/1"}, {false, "ops"}}
	cfg := testConfig(t, nodes...)
	makeKeys(t, cfg)
	if err := os.Rename(filepath.Join(cfg.Dir, "ops"), filepath.Join(cfg.Dir, "ops.old")); err != nil {
		t.Fatal(err)
	}
	cfg.Nodes, cfg.Renew = nil, true
	before := contents(t, cfg.Dir)
	r := makeKeys(t, cfg)
	for _, node := range nodes[:4] {
		if !slices.ContainsFunc(r.Nodes, func(k Certificate) bool { return k.Node == node && k.Action == Renewed }) {
			t.Errorf("%v was not renewed", node)
		}
	}
	if after := contents(t, cfg.Dir); len(r.Nodes) != 4 || len(after) != len(before) || after["ops.old/tls.crt"] != before["ops.old/tls.crt"] {
		t.Errorf("%d were renewed, %d files before, %d after", len(r.Nodes), len(before), len(after))
	}
	cfg.Dir += "none"
	if _, err := Make(cfg); err == nil || !strings.Contains(err.Error(), "no certificates to renew") {
		t.Errorf("missing directory: %v", err)
	}
}

func TestInconsistentFilesAreReportedAndKept(t *testing.T) {
	remove := func(names ...string) func(string) {
		return func(dir string) {
			for _, name := range names {
				_ = os.Remove(filepath.Join(dir, name))
			}
		}
	}
	write := func(name, text string, mode os.FileMode) func(string) {
		return func(dir string) {
			path := filepath.Join(dir, name)
			_ = os.WriteFile(path, []byte(text), mode)
			_ = os.Chmod(path, mode)
		}
	}
	swap := func(from, to string) func(string) {
		return func(dir string) {
			text, _ := os.ReadFile(filepath.Join(dir, from))
			_ = os.WriteFile(filepath.Join(dir, to), text, 0o600)
		}
	}
	tests := []struct {
		name    string
		prepare func(dir string)
		change  func(*Config)
		want    string // expected in the error; empty if Make succeeds
	}{
		{"no key of the CA", remove("ca.key"), nil, "restore it"},
		{"no key of a node", remove("a/tls.key"), nil, "restore it"},
		{"no certificate of a node", remove("a/tls.crt"), nil, ""},
		{"no certificate of the CA", remove("ca.crt"), nil, "--renew"},
		{"no copy of the CA's certificate", remove("a/ca.crt"), nil, ""},
		{"another CA certificate in a directory", write("a/ca.crt", "x", 0o600), nil, "--renew"},
		{"half a key", write("a/tls.key", "-----BEGIN PRIV", 0o600), nil, "no key in PEM"},
		{"half a certificate", write("a/tls.crt", "-----BEGIN CERT", 0o600), nil, "remove it if an earlier run was interrupted"},
		{"an empty certificate file", write("a/tls.crt", "", 0o600), nil, "no certificate in PEM"},
		{"an open key", write("a/tls.key", "x", 0o644), nil, "accessible to all users"},
		{"a certificate of another node", swap("b/tls.crt", "a/tls.crt"), nil, "not for member"},
		{"a key of another node", swap("b/tls.key", "a/tls.key"), nil, "do not belong together"},
		{"a CA without its key", swap("a/tls.key", "ca.key"), nil, "no certificate in"},
		{"a node's files as the CA", func(dir string) { swap("a/tls.key", "ca.key")(dir); swap("a/tls.crt", "ca.crt")(dir) }, nil, "not created by dmutex keygen"},
		{"another cluster", nil, func(c *Config) { c.Cluster = "test" }, `for the cluster "dmutex", not "test"`},
		{"a client with a member's name", nil, func(c *Config) { c.Nodes = []Node{{false, "a"}} }, "not for client"},
		{"a CA that has expired", nil, func(c *Config) { c.Now = c.Now.AddDate(11, 0, 0) }, "expired"},
		{"a name twice", nil, func(c *Config) { c.Nodes = []Node{{true, "x"}, {true, "x"}} }, "twice"},
		{"names that differ in capital letters", nil, func(c *Config) { c.Nodes = []Node{{true, "x"}, {true, "X"}} }, "the same directory"},
		{"client and member", nil, func(c *Config) { c.Nodes = []Node{{true, "x"}, {false, "x"}} }, "the same directory"},
		{"no days", nil, func(c *Config) { c.Days = 0 }, "0 days"},
		{"too many days", nil, func(c *Config) { c.Days = MaxDays + 1 }, "days"},
		{"two CAs in one file", func(dir string) {
			other := Config{Dir: filepath.Join(dir, "other"), Days: 1, Now: time.Now()}
			_, _ = Make(other)
			text, _ := os.ReadFile(filepath.Join(dir, "ca.crt"))
			old, _ := os.ReadFile(filepath.Join(other.Dir, "ca.crt"))
			_ = os.WriteFile(filepath.Join(dir, "ca.crt"), append(old, text...), 0o600)
			_ = os.RemoveAll(other.Dir)
		}, func(c *Config) { c.Nodes = []Node{{true, "c"}} }, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if runtime.GOOS == "windows" && strings.Contains(test.want, "all users") {
				t.Skip("permissions are not in the mode")
			}
			cfg := testConfig(t, Node{true, "a"}, Node{true, "b"})
			makeKeys(t, cfg)
			if test.prepare != nil {
				test.prepare(cfg.Dir)
			}
			if test.change != nil {
				test.change(&cfg)
			}
			before := contents(t, cfg.Dir)
			_, err := Make(cfg)
			after := contents(t, cfg.Dir)
			for name, text := range before {
				if after[name] != text {
					t.Errorf("%s was changed", name)
				}
			}
			switch {
			case test.want == "" && err != nil:
				t.Error(err)
			case test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)):
				t.Errorf("got %v, want an error about %q", err, test.want)
			}
		})
	}
}

func TestDirectoryNamesAreEscaped(t *testing.T) {
	for name, want := range map[string]string{
		"a": "a", "Node_1.eu-west": "Node_1.eu-west", "10.0.0.1:7946": "10.0.0.1+3a7946", "[::1]:1": "+5b+3a+3a1+5d+3a1",
		"../x": "+2e.+2fx", "-rf": "+2drf", "a b/c": "a+20b+2fc", "a+3a": "a+2b3a", "ü": "+c3+bc", "%n$(x)": "+25n+24+28x+29",
		"ca": "ca", "ca.crt": "+63a.crt", "CA.key": "+43A.key", "client": "+63lient", "": "",
	} {
		if got := escapeName(name); got != want {
			t.Errorf("%q became %q, want %q", name, got, want)
		}
	}
}

func TestSecretIsNeverOverwritten(t *testing.T) {
	one, two := NewSecret(), NewSecret()
	if one == two || len(one) != 44 {
		t.Fatalf("secrets of %d characters, equal: %v", len(one), one == two)
	}
	path := filepath.Join(t.TempDir(), "api.token")
	if err := WriteToken(path, one); err != nil {
		t.Fatal(err)
	}
	if token, err := ReadTokens(path); err != nil || token[0] != one {
		t.Errorf("ReadTokens = %q, %v, want the new secret", token, err)
	}
	if err := WriteToken(path, one); err == nil {
		t.Error("WriteToken overwrote an existing file")
	}
}

func TestTokensAreRead(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{NewSecret() + "\n", ""},
		{"# for ops\n" + strings.Repeat("t", 16), ""},
		{"with#inside-is-a-token", ""},
		{"", "0 API tokens"},
		{"short", "5 characters"},
		{strings.Repeat("t", 513), "513 characters"},
		{"two words are no token", "printable"},
		{"first-line-of-a-token\nsecond-line-of-a-token", ""},
	} {
		path := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(path, []byte(test.text), 0o600); err != nil {
			t.Fatal(err)
		}
		token, err := ReadTokens(path)
		switch {
		case test.want == "" && (err != nil || !strings.HasSuffix(strings.TrimSpace(test.text), token[len(token)-1])):
			t.Errorf("%q: %q, %v", test.text, token, err)
		case test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)):
			t.Errorf("%q: got %v, want an error about %q", test.text, err, test.want)
		case err != nil && test.text != "" && strings.Contains(err.Error(), test.text):
			t.Errorf("the message shows the token: %v", err)
		}
	}
}
