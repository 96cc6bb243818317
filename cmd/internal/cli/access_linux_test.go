package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/keygen"
)

// secretFile writes a file that only this user can read.
func secretFile(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestInvalidTokensAreExplained(t *testing.T) {
	token := keygen.NewSecret()
	good, short := secretFile(t, "good", token), secretFile(t, "short", "short")
	open := secretFile(t, "open", token)
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		args []string
		env  string // DMUTEX_API_TOKEN
		want string
	}{
		{[]string{"agent", "--dev", "--api-token-file", "no-such-file"}, "", "no-such-file"},
		{[]string{"agent", "--dev", "--api-token-file", open}, "", "chmod 600"},
		{[]string{"agent", "--dev", "--api-token-file", short}, "", "dmutex keygen"},
		{[]string{"agent", "--dev"}, "short", "DMUTEX_API_TOKEN"},
		{[]string{"agent", "--dev", "--api", "0.0.0.0:0"}, "", "--api-token-file"},
		{[]string{"agent", "--dev", "--api", "x/y", "--api-token-file", good}, "", "host:port"},
		{[]string{"lock", "a", "--api-token-file", "no-such-file"}, "", "no-such-file"},
		{[]string{"lock", "a", "--api-token-file", open}, "", "chmod 600"},
		{[]string{"lock", "a", "--api-token-file", short}, "", "dmutex keygen"},
		{[]string{"lock", "a"}, "short", "DMUTEX_API_TOKEN"},
		{[]string{"agent", "--dev", "--api-cert-file", good}, "", "needs both"},
		{[]string{"agent", "--dev", "--api-cert-file", good, "--api-key-file", good}, "", "in PEM"},
		{[]string{"agent", "--dev", "--api-cert-file", good, "--api-key-file", open}, "", "chmod 600"},
		{[]string{"lock", "a", "--api-ca-file", good}, "", "has no certificate"},
		{[]string{"keygen", "--role", "root"}, "", "read, lock or admin"},
		{[]string{"keygen", "--prefix", ""}, "", "omit it"},
		{[]string{"keygen", "--role", "read", "--keys", t.TempDir()}, "", "cannot be combined"},
		{[]string{"lock", "a", "--api", "192.0.2.1:1"}, "", "--api-token-file"},
	}
	for _, test := range tests {
		if t.Setenv(agent.TokenVariable, test.env); test.env == "" {
			_ = os.Unsetenv(agent.TokenVariable)
		}
		status, _, stderr := run(t, test.args...)
		if status != exitUsage || !strings.Contains(stderr, test.want) || strings.Contains(stderr, token) {
			t.Errorf("dmutex %q: status %d, %q; want status %d, a message about %q, and no token", test.args, status, stderr, exitUsage, test.want)
		}
	}
}

// An agent with a token can listen on all addresses, and serves only the callers that have the
// token.
func TestTokenOpensTheAPI(t *testing.T) {
	token := keygen.NewSecret()
	file, other := secretFile(t, "token", token+"\n"), secretFile(t, "other", keygen.NewSecret())
	agent, api := startAgent(t, "--dev", "--ttl", longTTL, "--api", "0.0.0.0:0", "--api-token-file", file)
	_, port, _ := strings.Cut(api, "]:")
	api = "127.0.0.1:" + port
	tests := []struct {
		name   string
		env    map[string]string
		args   []string
		status int
	}{
		{"none", nil, nil, exitUsage},
		{"a wrong one", nil, []string{"--api-token-file", other}, exitUsage},
		{"a flag", map[string]string{"DMUTEX_API_TOKEN_FILE": other}, []string{"--api-token-file", file}, exitOK},
		{"a file in the environment", map[string]string{"DMUTEX_API_TOKEN_FILE": file}, nil, exitOK},
		{"the environment", map[string]string{"DMUTEX_API_TOKEN": token}, nil, exitOK},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			for key, value := range test.env {
				t.Setenv(key, value)
			}
			p := launch(t, api, append(append([]string{"lock", "nightly"}, test.args...), "--", "true")...)
			p.want(test.status)
			if test.status != exitOK {
				p.wantMessage("--api-token-file")
			}
		})
	}
	if strings.Contains(agent.stderr.String(), token) {
		t.Error("the log shows the token")
	}
	agent.wantMessage("a network that you trust")
}
