package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
)

func TestKeygenCreatesAToken(t *testing.T) {
	status, stdout, stderr := run(t, "keygen")
	if status != exitOK || len(stdout) != 45 || stderr != "" {
		t.Errorf("status %d, %d characters, %q; want one line of 44", status, len(stdout), stderr)
	}
	path := filepath.Join(t.TempDir(), "token")
	for i, want := range []int{exitOK, exitFailure} { // The second run would overwrite the file.
		if status, stdout, stderr := run(t, "keygen", "--out", path); status != want || stdout != "" {
			t.Errorf("run %d: status %d, %q, %q; want status %d", i, status, stdout, stderr, want)
		}
	}
	if _, err := keygen.ReadTokens(path); err != nil {
		t.Error(err)
	}
}

func TestKeygenExplainsHowToCopyTheCertificates(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	status, stdout, stderr := run(t, "keygen", "--ca", dir, "--cluster", "prod", "--member", "h1.example.net,h2.example.net,2001:db8::1", "--client", "ops", "--client-any")
	if status != exitOK {
		t.Fatalf("status %d, %s", status, stderr)
	}
	for _, want := range []string{
		"created  " + filepath.Join(dir, "ca.key") + `: the CA of cluster "prod", until `,
		"created  " + filepath.Join(dir, "h1.example.net") + `: member "h1.example.net", until `,
		"created  " + filepath.Join(dir, "client") + `: clients of any name, until `,
		"keep " + filepath.Join(dir, "ca.key") + " here",
		"\n  for host in h1.example.net h2.example.net ops; do scp " + shellWord(dir) + "/$host/* root@$host:/etc/dmutex/; done\n",
		"\n  scp " + shellWord(filepath.Join(dir, "2001+3adb8+3a+3a1")) + "/* root@HOST:/etc/dmutex/\n",
		"\n  scp " + shellWord(filepath.Join(dir, "client")) + "/* root@HOST:/etc/dmutex/\n",
	} {
		if !strings.Contains(stdout, want) {
			t.Errorf("%q is not in\n%s", want, stdout)
		}
	}
}

func TestKeygenDistinguishesNewAndExistingFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	for _, test := range []struct {
		when, remove string
		args         []string
		want         []string
	}{
		{"at first", "", nil, []string{"created  " + dir + "/ca.key", "created  " + dir + "/a"}},
		{"with one more", "", []string{"--member", "b"}, []string{"existing " + dir + "/ca.key", "existing " + dir + "/a", "created  " + dir + "/b"}},
		{"with --renew", "", []string{"--renew"}, []string{"existing " + dir + "/ca.key", "renewed  " + dir + "/a"}},
		{"with a key alone", "a/tls.crt", nil, []string{"renewed  " + dir + "/a"}},
		{"with the CA's key alone", "ca.crt", []string{"--renew"}, []string{"renewed  " + dir + "/ca.key"}},
	} {
		if test.remove != "" {
			if err := os.Remove(filepath.Join(dir, test.remove)); err != nil {
				t.Fatal(err)
			}
		}
		status, stdout, stderr := run(t, append([]string{"keygen", "--ca", dir, "--member", "a"}, test.args...)...)
		for _, want := range test.want {
			if status != exitOK || !strings.Contains(stdout, filepath.FromSlash(want)+": ") {
				t.Errorf("%s: status %d, %q is not in\n%s%s", test.when, status, want, stdout, stderr)
			}
		}
	}
}

func TestKeygenUsageErrors(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	for _, test := range []struct {
		args   []string
		status int
		want   string
	}{
		{[]string{"--member", "a"}, exitUsage, "--ca"},
		{[]string{"--ca", ""}, exitUsage, "--ca"},
		{[]string{"--ca", dir, "--out", "x"}, exitUsage, "--out"},
		{[]string{"--ca", dir, "x"}, exitUsage, "x"},
		{[]string{"--ca", dir, "--member", "a=10.0.0.1:7946"}, exitUsage, `the name alone, "a"`},
		{[]string{"--ca", dir, "--member", "h1.example.net:7946"}, exitUsage, `the name alone, "h1.example.net"`},
		{[]string{"--ca", dir, "--member", "h1:22946,h2:22946"}, exitUsage, `the name alone, "h1"`},
		{[]string{"--ca", dir, "--member", "a\u202eb"}, exitUsage, "U+202E"},
		{[]string{"--ca", dir, "--member", strings.Repeat("x", 129)}, exitUsage, "129 bytes"},
		{[]string{"--ca", dir, "--cluster", "a b", "--member", "a"}, exitUsage, "cluster name"},
		{[]string{"--ca", dir, "--member", "a", "--client", "a"}, exitUsage, "the same directory"},
		{[]string{"--ca", dir, "--member", "a", "--days", "0"}, exitUsage, "0 days"},
	} {
		status, stdout, stderr := run(t, append([]string{"keygen"}, test.args...)...)
		if status != test.status || !strings.Contains(stderr, test.want) || stdout != "" {
			t.Errorf("keygen %q: status %d, %q, %q; want status %d and a message about %q", test.args, status, stdout, stderr, test.status, test.want)
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("a wrong call made the directory")
	}
}

func TestWordsAreQuotedForAShell(t *testing.T) {
	for word, want := range map[string]string{
		"a-b_1.x/y:z": "a-b_1.x/y:z", "": "''", "a b": "'a b'", "$x": "'$x'", "it's": `'it'\''s'`, "a;b": "'a;b'", "ü": "'ü'",
	} {
		if got := shellWord(word); got != want {
			t.Errorf("%q became %s, want %s", word, got, want)
		}
	}
}

// keygen and the agent derive the same name from a peer, and --check prints the peers as given.
func TestCertificatesMatchPeersWithPorts(t *testing.T) {
	for _, test := range []struct{ members, directory, peers string }{
		{"localhost", "localhost", "localhost:22946"},
		{"127.0.0.1,127.0.0.2", "127.0.0.1", "127.0.0.1:22946,127.0.0.2:22946"},
		{"127.0.0.1:1,127.0.0.1:2", "127.0.0.1+3*1", "127.0.0.1:1,127.0.0.1:2"},
	} {
		dir := t.TempDir()
		if status, _, stderr := run(t, "keygen", "--ca", dir, "--member", test.members); status != 0 {
			t.Fatalf("keygen for %s: status %d, %s", test.members, status, stderr)
		}
		keys, _ := filepath.Glob(filepath.Join(dir, test.directory))
		status, stdout, stderr := run(t, "agent", "--check", "--api", "127.0.0.1:2", "--keys", keys[0], "--state", t.TempDir(), "--peers", test.peers)
		if status != 0 || !strings.Contains(stdout, " "+test.peers+" ") {
			t.Errorf("peers %s: got status %d, want 0 and these peers:\n%s%s", test.peers, status, stdout, stderr)
		}
	}
}
