//go:build slow

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func writePeers(t testing.TB, file, peers string, more ...string) {
	t.Helper()
	if err := os.WriteFile(file, fmt.Appendf(nil, "name = \"a\"\npeers = %q\n%s", peers, strings.Join(more, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestSIGHUPAppliesThePeers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.toml")
	writePeers(t, file, "b=127.0.0.1:1")
	p, address := startAgent(t, "--config", file, "--client")
	for _, step := range []struct{ peers, says, bAt string }{
		{"b=127.0.0.1:2", "applied the new peers", "127.0.0.1:2"},
		{"b=192.0.2.1:1", "without a secret", "127.0.0.1:2"},
		{"b=127.0.0.1:3,a=127.0.0.1:4", "is on the list of peers", "127.0.0.1:2"},
		{"b=127.0.0.1:1", "applied the new peers", "127.0.0.1:1"}, // those of the start
	} {
		seen := len(p.stderr.String())
		writePeers(t, file, step.peers)
		p.signal(syscall.SIGHUP)
		poll.Until(t, patience, step.says, func() bool { return strings.Contains(p.stderr.String()[seen:], step.says) })
		status, err := (&option.Agent{Addr: address}).Client().Status(t.Context())
		if err != nil || status.Peers["b"] != step.bAt || strings.Contains(p.stderr.String(), "needs a restart") {
			t.Errorf("%s: %+v, %v; want b at %s, without a restart", step.peers, status.Peers, err, step.bAt)
		}
	}
}

// The status reaches every reader in the cluster, so it must not quote the file.
func TestStatusFollowsEachReload(t *testing.T) {
	addrs := freeport.Addrs(t, 2)
	file := filepath.Join(t.TempDir(), "a.toml")
	writePeers(t, file, "a="+addrs[0])
	p, address := startAgent(t, "--config", file, "--state", t.TempDir())
	for code, edit := range map[string][]string{
		problem.AddressEdited: {"a=" + addrs[1]},
		problem.ReloadFailed:  {"a=" + addrs[0], "cluster = confidential"},
	} {
		for i, lines := range [][]string{edit, {"a=" + addrs[0]}} {
			writePeers(t, file, lines[0], lines[1:]...)
			p.signal(syscall.SIGHUP)
			poll.Until(t, patience, fmt.Sprint(code, " follows ", lines), func() bool {
				_, out, _ := run(t, "status", "--json", "--api", address)
				if strings.Contains(out, "confidential") {
					t.Fatalf("the status quotes the file: %s", out)
				}
				return strings.Contains(out, code) == (i == 0)
			})
		}
	}
}

// awaitOutput runs a command at an agent until its output contains a text, or no longer does.
func awaitOutput(t testing.TB, address, command, text string, present bool) {
	t.Helper()
	poll.Until(t, patience, fmt.Sprintf("%s prints %q: %t", command, text, present), func() bool {
		_, out, _ := run(t, command, "--api", address)
		return out != "" && strings.Contains(out, text) == present
	})
}

// A member that is no longer among its own peers starts, because it is a voter until it is removed.
func TestLeavingMemberStarts(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		state := t.TempDir()
		p, address := startFounder(t, "a="+freeport.Addrs(t, 1)[0], "--name", "a", "--state", state, "--ttl", "500ms")
		awaitOutput(t, address, "status", ", ready\n", true)
		leaving := []string{"--name", "a", "--peers", "b=127.0.0.1:1"}
		// --check learns the state directory from the running agent.
		if status, _, stderr := run(t, append([]string{"agent", "--check", "--api", address}, leaving...)...); status != exitOK {
			t.Errorf("--check: status %d: %s", status, stderr)
		}
		p.signal(syscall.SIGTERM)
		p.want(exitOK)
		p, _ = startAgent(t, append(leaving, "--state", state)...)
		p.wantMessage("not one of its own peers")
	})
}

// A leaving member listens on the address in its state directory, and needs certificates there.
func TestLeavingMemberIsNotExposed(t *testing.T) {
	state := t.TempDir()
	p, address := startFounder(t, "a=192.0.2.1:1", "--name", "a", "--listen", freeport.Addrs(t, 1)[0], "--state", state, "--ttl", "500ms")
	awaitOutput(t, address, "status", ", ready\n", true)
	p.signal(syscall.SIGTERM)
	p.want(exitOK)
	t.Setenv("STATE_DIRECTORY", state+":/another")
	if status, _, stderr := checkAgent(t, "", "--name", "a", "--peers", "b=127.0.0.1:1"); !strings.Contains(stderr, "192.0.2.1:1 without a secret") {
		t.Errorf("status %d: %s", status, stderr)
	}
}
