package agent

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// certifiedMember returns a directory with the certificate of a member.
func certifiedMember(t testing.TB, ca *testca.CA, name string, options ...testca.Option) string {
	t.Helper()
	return ca.Write(t.TempDir(), ca.Member("dmutex", name, options...))
}

// secretDir returns a directory with the file "secret".
func secretDir(t testing.TB, text string, mode os.FileMode) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	if err := errors.Join(os.WriteFile(file, []byte(text), mode), os.Chmod(file, mode)); err != nil {
		t.Fatal(err)
	}
	return filepath.Dir(file)
}

// usedStateDir returns a state directory in which the named member has run.
func usedStateDir(t testing.TB, name string) string {
	t.Helper()
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.Name, cfg.Peers, cfg.StateDir = name, []dmutex.Peer{{Name: name, Addr: "127.0.0.1:0"}}, t.TempDir()
	n, err := dmutex.Start(cfg)
	if err == nil {
		err = n.Close(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return cfg.StateDir
}

// changed returns a copy of a node's directory. Each file in instead is replaced by the file that
// it maps to, or is omitted if it maps to "".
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
	ca, dir := testca.New(t), t.TempDir()
	for _, name := range []string{"a", "b", "x"} {
		ca.Write(filepath.Join(dir, name), ca.Member("dmutex", name))
	}
	ca.Write(filepath.Join(dir, "ops"), ca.Client("dmutex", "ops"))
	ca.Write(filepath.Join(dir, "client"), ca.Client("dmutex", ""))
	other := certifiedMember(t, testca.New(t), "a")
	secret, ofClients := keygen.NewSecret(), "client:"+strings.Repeat("0", 64)
	members, clients := secretDir(t, secret, 0o640), secretDir(t, ofClients, 0o600)
	both := certifiedMember(t, ca, "a")
	if err := os.WriteFile(filepath.Join(both, "secret"), []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	used := usedStateDir(t, "a")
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
		{"a client whose file is that of members", file("ops"), []string{"--listen=:7970"}, "ops", nil},
		{"a client of any name", file("client"), nil, host, nil},
		{"a client with a name", file("client"), []string{"--name=x"}, "x", nil},
		{"all as it is", file("a"), []string{"--name=a", "--cluster=dmutex", "--client=false"}, "a", nil},
		{"no directory", file("none"), nil, "", []string{file("none") + ` has no file "secret"`, "dmutex keygen --keys"}},
		{"no key", with(map[string]string{"tls.key": ""}), nil, "", []string{"has no tls.key"}},
		{"keys and insecure", file("a"), []string{"--insecure"}, "", []string{"--insecure exclude each other"}},
		{"another node's", file("b"), []string{"--name=a"}, "", []string{
			"is for dmutex://dmutex/member/b, but this node is dmutex://dmutex/member/a", "use the name, cluster and role from the certificate",
		}},
		{"another cluster", file("a"), []string{"--cluster=prod"}, "", []string{"this node is dmutex://prod/member/a"}},
		{"a client's as a member", file("ops"), []string{"--name=a", "--client=false"}, "", []string{"is for dmutex://dmutex/client/ops"}},
		{"not on the list", file("x"), nil, "", []string{`certificate: "x" is not one of the peers`, `"x=ADDRESS"`}},
		{"another key", with(map[string]string{"tls.key": file("b", "tls.key")}), nil, "", []string{"tls.crt and ", "does not match"}},
		{"swapped", with(map[string]string{"tls.key": file("a", "tls.crt"), "tls.crt": file("a", "tls.key")}), nil, "", []string{"tls.crt and ", "switched"}},
		{"another CA", with(map[string]string{"ca.crt": filepath.Join(other, "ca.crt")}), nil, "", []string{"tls.crt: ", "unknown CA"}},
		{"a certificate as the CA", with(map[string]string{"ca.crt": file("a", "tls.crt")}), nil, "", []string{"ca.crt: ", "is not a CA"}},
		{"expired", certifiedMember(t, ca, "a", testca.Expired), nil, "a", nil},
		{"not valid yet", certifiedMember(t, ca, "a", testca.NotYetValid), nil, "a", nil},
		{"open key", open, nil, "", []string{"tls.key holds a secret", "chmod 600"}},

		{"secret and name", members, []string{"--name=a"}, "a", nil},
		{"secret and address", members, []string{"--listen=10.0.0.2:1"}, "b", nil},
		{"secret and host name", members, []string{"--peers=c=" + host + ".example.net"}, "c", nil},
		{"secret on a client", members, []string{"--client"}, host, nil},
		{"clients' secret", clients, nil, host, nil},
		{"clients' secret beside a member", clients, []string{"--client", "--peers=c=" + host}, host, nil},
		{"secret and an address to come", members, []string{"--state", used}, "a", nil},
		{"secret on an unknown host", members, []string{"--state", t.TempDir()}, "", []string{"none of the peers (a, b) is written as"}},
		{"secret and invalid peers", members, []string{"--peers=c=0.0.0.0"}, "", []string{"--peers"}},
		{"secret and an unlisted name", members, []string{"--name=x", "--state", t.TempDir()}, "", []string{`"x" is not one of the peers`}},
		{"secret and an invalid cluster", members, []string{"--name=a", "--cluster=a b"}, "", []string{"--cluster: "}},
		{"short secret", secretDir(t, "hunter2\n", 0o600), nil, "", []string{"secret: the secret on line 1 is too short"}},
		{"empty secret", secretDir(t, "", 0o600), []string{"--name=a"}, "", []string{"secret: the secret is empty"}},
		{"open secret", secretDir(t, secret, 0o644), nil, "", []string{"secret holds a secret", "chmod 600"}},
		{"secret and certificates", both, nil, "", []string{`has both "secret" and "tls.crt"`}},
		{"clients' secret and a member's name", clients, []string{"--name=a"}, "", []string{"this is the clients' secret"}},
		{"clients' secret on a member's host", clients, []string{"--peers=c=" + host}, "", []string{"this is the clients' secret"}},
		{"clients' secret on a declared member", clients, []string{"--client=false"}, "", []string{"this is the clients' secret"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if test.as == "localhost" {
				t.Skip("this machine has no name of its own")
			}
			peers := "--peers=a=10.0.0.1:1,b=10.0.0.2:1"
			state := t.TempDir()
			if test.want != nil && test.keys != file("x") { // The name in a state file must not cause a second error.
				state = used
			}
			flags := append([]string{peers, "--keys", test.keys, "--state", state}, test.flags...)
			c, err := load(t.Context(), Options{Flags: parsedFlags(t, flags...)})
			if len(test.want) == 0 {
				if err != nil || explain.Host(c.node.Name) != test.as || c.sources["client"] == "" {
					t.Errorf("name %q, %v; want %q", c.node.Name, err, test.as)
				}
				return
			}
			for _, want := range test.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error about %q", err, want)
				}
			}
			if all := Check(t.Context(), Options{Flags: parsedFlags(t, flags...)}).Errors; len(all) != 1 {
				t.Errorf("got %q, want one error", all)
			}
			if strings.Contains(fmt.Sprint(err), secret) || strings.Contains(fmt.Sprint(err), "hunter2") {
				t.Errorf("the error has the secret: %v", err)
			}
		})
	}
}

func TestNodeWithoutCredentialsStaysOnLoopback(t *testing.T) {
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
		{[]string{here, "--listen=:1", "--name=a"}, "listen on :1 without a secret"},
		{[]string{here, "--listen=0.0.0.0:1", "--name=a"}, "listen on 0.0.0.0:1 without a secret"},
		{[]string{here, "--listen=[::]:1", "--name=a"}, "listen on [::]:1 without a secret"},
		{[]string{there, "--name=a"}, "listen on 10.0.0.1:1 without a secret"},
		{[]string{there, "--name=c"}, "listen on h:1 without a secret"},
		{[]string{there, "--name=x", "--client"}, "would connect to 10.0.0.1:1 without a secret"},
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
	dir := certifiedMember(t, testca.New(t), "a")
	cert := filepath.Join(dir, "tls.crt")
	keys := changed(t, dir, map[string]string{"ca.crt": cert, "tls.key": cert})
	got := Check(t.Context(), Options{Flags: parsedFlags(t, "--keys", keys, "--peers=a=10.0.0.1:1,b=10.0.0.2:1,c=10.0.0.3:1")}).Errors
	if len(got) != 2 || !strings.Contains(got[0], "ca.crt: ") || !strings.Contains(got[1], "found a certificate rather than a key") {
		t.Errorf("got %q, want one error each for ca.crt and tls.key", got)
	}
}
