//go:build slow

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex"
)

func writePeers(t testing.TB, file, peers string) {
	t.Helper()
	if err := os.WriteFile(file, fmt.Appendf(nil, "name = \"a\"\npeers = %q\n", peers), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestHangUpTakesThePeers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.toml")
	writePeers(t, file, "b=127.0.0.1:1")
	p, address := startAgent(t, "--config", file, "--client")
	for _, step := range []struct{ peers, says, bAt string }{
		{"b=127.0.0.1:2", "took the new peers", "127.0.0.1:2"},
		{"b=192.0.2.1:1", "without certificates", "127.0.0.1:2"},
		{"b=127.0.0.1:3,a=127.0.0.1:4", "is on the list of peers", "127.0.0.1:2"},
		{"b=127.0.0.1:1", "took the new peers", "127.0.0.1:1"}, // those of the start
	} {
		seen := len(p.stderr.String())
		writePeers(t, file, step.peers)
		p.signal(syscall.SIGHUP)
		poll.Until(t, patience, step.says, func() bool { return strings.Contains(p.stderr.String()[seen:], step.says) })
		status, err := (&apiAccess{addr: address}).client().Status(t.Context())
		if err != nil || status.Peers["b"] != step.bAt || strings.Contains(p.stderr.String(), "needs a restart") {
			t.Errorf("%s: %+v, %v; want b at %s, without a restart", step.peers, status.Peers, err, step.bAt)
		}
	}
}

// A member is removed from its peers. --check learns the state directory from the running agent.
func TestFormerMemberStarts(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		state, file := t.TempDir(), filepath.Join(t.TempDir(), "a.toml")
		writePeers(t, file, "b=127.0.0.1:1,a="+freeAddresses(t, 1)[0])
		p, address := startAgent(t, "--config", file, "--state", state)
		writePeers(t, file, "b=127.0.0.1:1")
		poll.Until(t, patience, "--check says that a leaves", func() bool {
			var out buffer
			Run(t.Context(), []string{"agent", "--check", "--json", "--config", file, "--api", address}, Streams{Out: &out, Err: &out})
			return strings.Contains(strings.Join(strings.Fields(out.String()), ""), `"leaving":["a"],"moving":[],"reload":false`)
		})
		p.signal(syscall.SIGTERM)
		p.want(exitOK)
		p, _ = startAgent(t, "--config", file, "--state", state)
		p.wantMessage("no longer on its list of peers")
	})
}

// A former member listens where its list file says, and needs keys there like any other.
func TestFormerMemberIsNotExposed(t *testing.T) {
	state := t.TempDir()
	t.Setenv("STATE_DIRECTORY", state+":/another")
	if err := os.WriteFile(filepath.Join(state, dmutex.ListFile), []byte(`{"name":"a","addr":"192.0.2.1:1","lists":[["a","b"]]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if status, _, stderr := checkAgent(t, "", "--name", "a", "--peers", "b=127.0.0.1:1"); !strings.Contains(stderr, "192.0.2.1:1 without certificates") {
		t.Errorf("status %d: %s", status, stderr)
	}
}

func TestMemberThatHasLeftIsNeitherDownNorSilent(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		state, addrs := t.TempDir(), freeAddresses(t, 3)
		two := "a=" + addrs[0] + ",b=" + addrs[1]
		three := two + ",c=" + addrs[2]
		_, address := startAgent(t, "--name", "a", "--peers", three)
		b, _ := startAgent(t, "--name", "b", "--peers", three)
		c, _ := startAgent(t, "--name", "c", "--peers", three, "--state", state)
		says := func(command, want string) {
			t.Helper()
			poll.Until(t, patience, command+" says "+want, func() bool {
				var out buffer
				Run(t.Context(), []string{command, "--api", address}, Streams{Out: &out, Err: &out})
				return strings.Contains(out.String(), want)
			})
		}
		says("status", "All 3 members are up")
		c.signal(syscall.SIGTERM)
		c.want(exitOK)
		startAgent(t, "--name", "c", "--peers", two, "--state", state)
		says("events", "  c has left") // a line of its own, not the one about lists
		says("status", "no lock has a holder or a waiter")
		b.signal(syscall.SIGTERM)
		says("events", "b is down")
		says("status", "unknown: no quorum")
	})
}
