package agent

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/transport/advice"
)

// testKeys creates a CA and certificates, and returns their directory.
func testKeys(t testing.TB, days int, nodes ...keygen.Node) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "keys")
	_, err := keygen.Make(keygen.Config{Dir: dir, Nodes: nodes, Days: days, Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// changed returns a copy of a node's directory. Each file in instead is replaced by the file that it
// maps to, or is omitted if it maps to "".
func changed(t testing.TB, dir string, instead map[string]string) string {
	t.Helper()
	copied := t.TempDir()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		from, ok := instead[e.Name()]
		if ok && from == "" {
			continue
		}
		text, err := os.ReadFile(cmp.Or(from, filepath.Join(dir, e.Name())))
		if err == nil {
			err = os.WriteFile(filepath.Join(copied, e.Name()), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return copied
}

func TestInvalidCredentialsAreExplained(t *testing.T) {
	member := func(name string) keygen.Node { return keygen.Node{Member: true, Name: name} }
	dir := testKeys(t, 1, member("a"), member("b"), member("x"), keygen.Node{Name: "ops"}, keygen.Node{})
	other := testKeys(t, 1, member("a"))
	expired := filepath.Join(t.TempDir(), "keys")
	if _, err := keygen.Make(keygen.Config{Dir: expired, Nodes: []keygen.Node{member("a")}, Days: 1, Now: time.Now().AddDate(0, 0, -2)}); err != nil {
		t.Fatal(err)
	}
	file := func(names ...string) string { return filepath.Join(append([]string{dir}, names...)...) }
	with := func(files map[string]string) string { return changed(t, file("a"), files) }
	open := with(nil)
	if err := os.Chmod(filepath.Join(open, "tls.key"), 0o644); err != nil { //nolint:gosec // the mode under test
		t.Fatal(err)
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name  string
		keys  string
		flags []string
		as    string   // the node's name
		want  []string // parts of the error, or nil for success
	}{
		{"a member", file("a"), nil, "a", nil},
		{"a client", file("ops"), nil, "ops", nil},
		{"a client whose file is that of members", file("ops"), []string{"--listen=:7946"}, "ops", nil},
		{"a client of any name", file("client"), nil, host, nil},
		{"a client with a name", file("client"), []string{"--name=x"}, "x", nil},
		{"all as it is", file("a"), []string{"--name=a", "--cluster=dmutex", "--client=false"}, "a", nil},
		{"the directory of the CA", dir, nil, "", []string{"has no tls.crt, tls.key: "}},
		{"no directory", file("none"), nil, "", []string{file("none") + " has no ca.crt, tls.crt, tls.key"}},
		{"no key", with(map[string]string{"tls.key": ""}), nil, "", []string{"has no tls.key"}},
		{"keys and insecure", file("a"), []string{"--insecure"}, "", []string{"--insecure is for agents without certificates"}},
		{"another node's", file("b"), []string{"--name=a"}, "", []string{
			"is for dmutex://dmutex/member/b, but this node is dmutex://dmutex/member/a", "use the name, cluster and role from the certificate",
		}},
		{"another cluster", file("a"), []string{"--cluster=prod"}, "", []string{"this node is dmutex://prod/member/a"}},
		{"a client's as a member", file("ops"), []string{"--name=a", "--client=false"}, "", []string{"this node is dmutex://dmutex/member/a"}},
		{"not on the list", file("x"), nil, "", []string{`certificate: "x" is not one of the peers`, `"x=ADDRESS"`, "dmutex keygen"}},
		{"another key", with(map[string]string{"tls.key": file("b", "tls.key")}), nil, "", []string{"tls.crt and ", "does not match"}},
		{"swapped", with(map[string]string{"tls.key": file("a", "tls.crt"), "tls.crt": file("a", "tls.key")}), nil, "", []string{"tls.crt and ", "switched"}},
		{"another CA", with(map[string]string{"ca.crt": filepath.Join(other, "ca.crt")}), nil, "", []string{"tls.crt: ", "unknown CA"}},
		{"a certificate as the CA", with(map[string]string{"ca.crt": file("a", "tls.crt")}), nil, "", []string{"ca.crt: ", "is not a CA"}},
		{"expired", filepath.Join(expired, "a"), nil, "", []string{"tls.crt: ", "expired"}},
		{"open key", open, nil, "", []string{"tls.key holds a secret", "chmod 600"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if test.as == "localhost" {
				t.Skip("this machine has no name of its own")
			}
			peers := "--peers=a=10.0.0.1:1,b=10.0.0.2:1"
			c, err := settingsFrom(t, append([]string{peers, "--keys", test.keys, "--state", t.TempDir()}, test.flags...), nil, "", false)
			if err == nil {
				err = c.complete(t.Context())
			}
			if len(test.want) == 0 {
				if err != nil || c.node.Name != test.as || c.node.TLS == nil {
					t.Errorf("name %q, %v; want %q", c.node.Name, err, test.as)
				}
				return
			}
			for _, want := range test.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error about %q", err, want)
				}
			}
			if n := len(advice.Split(err)); n > 1 {
				t.Errorf("got %d errors, want one:\n%v", n, err)
			}
		})
	}
}

func TestNodeWithoutCertificatesStaysOnLoopback(t *testing.T) {
	const here, there = "--peers=a=127.0.0.1:1,b=[::1]:2,c=localhost:3", "--peers=a=10.0.0.1:1,b=10.0.0.2:1,c=h:1"
	tests := []struct {
		flags []string
		want  string
	}{
		{[]string{here, "--name=a"}, ""},
		{[]string{here, "--name=b"}, ""},
		{[]string{here, "--name=c"}, ""},
		{[]string{here, "--name=x", "--client"}, ""},
		{[]string{here, "--listen=127.9.9.9:1", "--name=a"}, ""},
		{[]string{here, "--listen=:1", "--name=a"}, "listen on :1 without certificates"},
		{[]string{here, "--listen=0.0.0.0:1", "--name=a"}, "listen on 0.0.0.0:1 without certificates"},
		{[]string{here, "--listen=[::]:1", "--name=a"}, "listen on [::]:1 without certificates"},
		{[]string{there, "--name=a"}, "listen on 10.0.0.1:1 without certificates"},
		{[]string{there, "--name=c"}, "listen on h:1 without certificates"},
		{[]string{there, "--name=x", "--client"}, "would connect to 10.0.0.1:1 without certificates"},
		{[]string{there, "--name=a", "--insecure"}, ""},
		{[]string{there, "--name=x", "--client", "--insecure"}, ""},
	}
	for _, test := range tests {
		c, err := settingsFrom(t, append(test.flags, "--state", t.TempDir()), nil, "", false)
		if err == nil {
			err = c.complete(t.Context())
		}
		switch {
		case test.want == "" && err != nil:
			t.Errorf("%q: %v", test.flags, err)
		case test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), "dmutex keygen") ||
			!strings.Contains(err.Error(), "--insecure")):
			t.Errorf("%q: got %v, want an error about %q and both remedies", test.flags, err, test.want)
		}
	}
}

func TestAllInvalidCertificateFilesAreReported(t *testing.T) {
	dir := testKeys(t, 1, keygen.Node{Member: true, Name: "a"})
	cert := filepath.Join(dir, "a", "tls.crt")
	keys := changed(t, filepath.Join(dir, "a"), map[string]string{"ca.crt": cert, "tls.key": cert})
	got := Check(t.Context(), Options{Flags: parsedFlags(t, "--keys", keys, "--peers=a=10.0.0.1:1,b=10.0.0.2:1,c=10.0.0.3:1")}).Errors
	if len(got) != 2 || !strings.Contains(got[0], "ca.crt: ") || !strings.Contains(got[1], "found a certificate rather than a key") {
		t.Errorf("got %q, want one error each for ca.crt and tls.key", got)
	}
}
