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

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// tlsCluster is a cluster of three agents with TLS.
type tlsCluster struct {
	t      testing.TB
	dirs   map[string]string // the directory with the credentials of each member
	peers  string
	agents []*process
	apis   []string
}

// startTLSCluster starts the members a, b and c, after install has written their credentials.
func startTLSCluster(t testing.TB, install func(c *tlsCluster)) *tlsCluster {
	t.Helper()
	addrs := freeport.Addrs(t, 3)
	c := &tlsCluster{t: t, peers: fmt.Sprintf("a=%s,b=%s,c=%s", addrs[0], addrs[1], addrs[2])}
	c.dirs = map[string]string{"a": t.TempDir(), "b": t.TempDir(), "c": t.TempDir()}
	install(c)
	for _, name := range []string{"a", "b", "c"} {
		agent, api := startFounder(t, c.peers, "--name", name, "--keys", c.dirs[name])
		c.agents, c.apis = append(c.agents, agent), append(c.apis, api)
	}
	return c
}

// certify gives each member a new certificate from a CA, and makes it trust the given CAs.
func (c *tlsCluster) certify(ca *testca.CA, trusted ...[]byte) {
	for name, dir := range c.dirs {
		ca.Write(dir, ca.Member("dmutex", name))
	}
	c.write("ca.crt", trusted...)
}

// hangUp sends SIGHUP to each agent, and waits until the agent logs a message.
func (c *tlsCluster) hangUp(message string) {
	c.t.Helper()
	for i, a := range c.agents {
		before := strings.Count(a.stderr.String(), message)
		a.signal(syscall.SIGHUP)
		poll.Until(c.t, patience, fmt.Sprintf("agent %d says %q", i, message), func() bool { return strings.Count(a.stderr.String(), message) > before })
	}
}

// write writes a file in the directory of each member.
func (c *tlsCluster) write(name string, parts ...[]byte) {
	c.t.Helper()
	for _, dir := range c.dirs {
		if err := os.WriteFile(filepath.Join(dir, name), bytes.Join(parts, nil), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
}

// lockAll acquires a lock through each agent.
func (c *tlsCluster) lockAll(when string) {
	c.t.Helper()
	for i, api := range c.apis {
		p := launch(c.t, api, "lock", "other", "--wait", "20s", "--", "true")
		c.t.Logf("%s: a lock through agent %d", when, i)
		p.want(exitOK)
	}
}

// The certificates are renewed and the CA is replaced while a command holds a lock.
func TestCertificatesRotateWhileALockIsHeld(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		old, next := testca.New(t), testca.New(t)
		c := startTLSCluster(t, func(c *tlsCluster) { c.certify(old, old.PEM) })
		holder := launch(t, c.apis[0], "lock", "held", "--", "sh", "-c", "echo in; read x; echo out")
		holder.wantLine("in")
		c.lockAll("at first")

		const reloaded = "reloaded the credentials"
		c.certify(old, old.PEM, next.PEM)
		c.hangUp(reloaded)
		c.lockAll("with new certificates")
		c.certify(next, old.PEM, next.PEM)
		c.hangUp(reloaded)
		c.write("ca.crt", next.PEM)
		c.hangUp(reloaded)
		c.lockAll("with another CA")

		c.write("tls.key", next.Member("dmutex", "x").Key)
		c.hangUp("cannot reload the credentials")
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
		c := startTLSCluster(t, func(c *tlsCluster) { c.write("secret", secret) })
		_, api := startAgent(t, "--keys", filepath.Dir(made.ClientFile), "--name", "ops", "--peers", c.peers)
		launch(t, api, "lock", "nightly", "--", "true").want(exitOK)

		ca := testca.New(t)
		for name, flags := range map[string][]string{
			"no credentials": {"--insecure", "--client"},
			"another secret": {"--keys", filepath.Dir(testSecrets(t).ClientFile)},
			"a certificate":  {"--keys", ca.Write(t.TempDir(), ca.Client("dmutex", ""))},
		} {
			_, api := startAgent(t, append(flags, "--name", "outsider", "--peers", c.peers)...)
			p := launch(t, api, "lock", "nightly", "--wait", "1s", "--", "true")
			if status := p.status(); status != exitUnavailable {
				t.Errorf("%s: status %d, want %d; it wrote: %s", name, status, exitUnavailable, p.stderr.String())
			}
		}
		c.lockAll("with unauthenticated peers")
	})
}
