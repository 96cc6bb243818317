package cli

import (
	"bytes"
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

// testSecrets creates the secrets of a cluster.
func testSecrets(t testing.TB) *keygen.Secrets {
	t.Helper()
	made, err := keygen.MakeSecrets(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return made
}

func TestKeygenCreatesTheSecretOnce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	member, client := filepath.Join(dir, "member", "secret"), filepath.Join(dir, "client", "secret")
	var outputs []string
	for _, action := range []string{"created ", "kept "} {
		status, stdout, stderr := run(t, "keygen", "--keys", dir)
		rest, ok := strings.CutPrefix(stdout, action+member+": ")
		secret, _ := os.ReadFile(member)
		if status != exitOK || !ok || !strings.Contains(rest, client) || strings.Contains(stdout, strings.TrimSpace(string(secret))) {
			t.Errorf("status %d, %q, %q; want both paths after %q, and no secret", status, stdout, stderr, action)
		}
		outputs = append(outputs, rest)
	}
	if outputs[0] != outputs[1] {
		t.Errorf("the fingerprint has changed: %q", outputs)
	}
}

func TestKeygenRefusesToOrphanOrMisuseASecret(t *testing.T) {
	made := testSecrets(t)
	dir := filepath.Dir(filepath.Dir(made.MemberFile))
	ofClients, _ := os.ReadFile(made.ClientFile)
	for text, want := range map[string]string{"": "is missing", "short": "too short", string(ofClients): "has the clients' secret"} {
		_ = os.Remove(made.MemberFile)
		if text != "" {
			_ = os.WriteFile(made.MemberFile, []byte(text), 0o600)
		}
		status, _, stderr := run(t, "keygen", "--keys", dir)
		if after, _ := os.ReadFile(made.ClientFile); status != exitFailure || !strings.Contains(stderr, want) || !bytes.Equal(after, ofClients) {
			t.Errorf("status %d, %q; want a failure with %q that changes nothing", status, stderr, want)
		}
	}
}

func TestKeygenUsageErrors(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	for want, args := range map[string][]string{
		"--keys": {"--keys", ""},
		"--out":  {"--keys", dir, "--out", "x"},
		"x":      {"--keys", dir, "x"},
	} {
		status, stdout, stderr := run(t, append([]string{"keygen"}, args...)...)
		if status != exitUsage || !strings.Contains(stderr, want) || stdout != "" {
			t.Errorf("keygen %q: status %d, %q, %q; want a usage error about %q", args, status, stdout, stderr, want)
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("a wrong call made the directory")
	}
}
