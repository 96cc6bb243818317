//go:build slow

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// keyDirs has the directory with the credentials of each of the members a, b and c.
type keyDirs map[string]string

func newKeyDirs(t testing.TB) keyDirs {
	return keyDirs{"a": t.TempDir(), "b": t.TempDir(), "c": t.TempDir()}
}

// certify gives each member a new certificate from a CA, and makes it trust the given CAs.
func (dirs keyDirs) certify(t testing.TB, ca *testca.CA, trusted ...[]byte) {
	t.Helper()
	for name, dir := range dirs {
		ca.Write(dir, ca.Member("dmutex", name))
	}
	dirs.write(t, "ca.crt", trusted...)
}

// write writes a file in the directory of each member.
func (dirs keyDirs) write(t testing.TB, name string, parts ...[]byte) {
	t.Helper()
	for _, dir := range dirs {
		if err := os.WriteFile(filepath.Join(dir, name), bytes.Join(parts, nil), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// startWithKeys starts the members with their credentials. They log to the directory logs.
func startWithKeys(t testing.TB, keys keyDirs, logs string) *fleet.Fleet {
	t.Helper()
	return startMembers(t, fleet.Config{
		Members: []string{"a", "b", "c"},
		Logs:    logs,
		Flags:   func(name string) []string { return []string{"--keys", keys[name]} },
	})
}

// hangUpAll sends SIGHUP to each agent, and waits until the agent logs a message.
func hangUpAll(t testing.TB, f *fleet.Fleet, logs, message string) {
	t.Helper()
	for _, name := range f.Nodes() {
		count := func() int {
			log, _ := os.ReadFile(filepath.Join(logs, name+".log"))
			return strings.Count(string(log), message)
		}
		before := count()
		agent, err := f.Agent(name)
		if err == nil {
			err = agent.Signal(syscall.SIGHUP)
		}
		if err != nil {
			t.Fatal(err)
		}
		poll.Until(t, patience, fmt.Sprintf("agent %s says %q", name, message), func() bool { return count() > before })
	}
}

// lockAtAll acquires a lock through each agent.
func lockAtAll(t testing.TB, f *fleet.Fleet, when string) {
	t.Helper()
	for _, name := range f.Nodes() {
		p := launch(t, f.API(name), "lock", "other", "--wait", "20s", "--", "true")
		t.Logf("%s: a lock through agent %s", when, name)
		p.want(exitOK)
	}
}

// The certificates are renewed and the CA is replaced while a command holds a lock.
func TestCertificatesRotateWhileALockIsHeld(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		old, next := testca.New(t), testca.New(t)
		keys, logs := newKeyDirs(t), t.TempDir()
		keys.certify(t, old, old.PEM)
		f := startWithKeys(t, keys, logs)
		holder := launch(t, f.API("a"), "lock", "held", "--", "sh", "-c", "echo in; read x; echo out")
		holder.wantLine("in")
		lockAtAll(t, f, "at first")

		const reloaded = "reloaded the credentials"
		keys.certify(t, old, old.PEM, next.PEM)
		hangUpAll(t, f, logs, reloaded)
		lockAtAll(t, f, "with new certificates")
		keys.certify(t, next, old.PEM, next.PEM)
		hangUpAll(t, f, logs, reloaded)
		keys.write(t, "ca.crt", next.PEM)
		hangUpAll(t, f, logs, reloaded)
		lockAtAll(t, f, "with another CA")

		keys.write(t, "tls.key", next.Member("dmutex", "x").Key)
		hangUpAll(t, f, logs, "cannot reload the credentials")
		_, _ = fmt.Fprintln(holder.stdin) // If the holder has exited, wantLine reports why.
		holder.wantLine("out")
		holder.want(exitOK)
	})
}

// A client needs the cluster's secret. Rejected clients do not disturb the members.
func TestOnlyAuthenticatedClientsAcquireLocks(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		made := testSecrets(t)
		secret, _ := os.ReadFile(made.MemberFile)
		keys := newKeyDirs(t)
		keys.write(t, "secret", secret)
		f := startWithKeys(t, keys, t.TempDir())
		peers := peersFlag(f.Peers("a"))
		_, api := startAgent(t, "--keys", filepath.Dir(made.ClientFile), "--name", "ops", "--peers", peers)
		launch(t, api, "lock", "nightly", "--", "true").want(exitOK)

		ca := testca.New(t)
		for name, flags := range map[string][]string{
			"no credentials": {"--insecure", "--client"},
			"another secret": {"--keys", filepath.Dir(testSecrets(t).ClientFile)},
			"a certificate":  {"--keys", ca.Write(t.TempDir(), ca.Client("dmutex", ""))},
		} {
			_, api := startAgent(t, append(flags, "--name", "outsider", "--peers", peers)...)
			p := launch(t, api, "lock", "nightly", "--wait", "1s", "--", "true")
			if status := p.status(); status != exitUnavailable {
				t.Errorf("%s: status %d, want %d; it wrote: %s", name, status, exitUnavailable, p.stderr.String())
			}
		}
		lockAtAll(t, f, "with unauthenticated peers")
	})
}
