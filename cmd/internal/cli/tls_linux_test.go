//go:build slow

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// tlsCluster is a cluster of three agents with certificates.
type tlsCluster struct {
	t      testing.TB
	dir    string
	peers  string
	nodes  []keygen.Node
	agents []*process
	apis   []string
}

// testKeys creates a CA and certificates, and returns their directory.
func testKeys(t testing.TB, days int, nodes ...keygen.Node) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "keys")
	if _, err := keygen.Make(keygen.Config{Dir: dir, Nodes: nodes, Days: days, Now: time.Now()}); err != nil {
		t.Fatal(err)
	}
	return dir
}

func startTLSCluster(t testing.TB) *tlsCluster {
	t.Helper()
	addrs := freeAddresses(t, 3)
	c := &tlsCluster{t: t, peers: fmt.Sprintf("a=%s,b=%s,c=%s", addrs[0], addrs[1], addrs[2])}
	for _, name := range []string{"a", "b", "c"} {
		c.nodes = append(c.nodes, keygen.Node{Member: true, Name: name})
	}
	c.dir = testKeys(t, 30, append(c.nodes, keygen.Node{Name: "ops"})...)
	for _, n := range c.nodes {
		agent, api := startFounder(t, c.peers, "--keys", filepath.Join(c.dir, n.Name))
		c.agents, c.apis = append(c.agents, agent), append(c.apis, api)
	}
	return c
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
	for _, n := range c.nodes {
		c.writeOf(n.Name, name, parts...)
	}
}

func (c *tlsCluster) writeOf(node, name string, parts ...[]byte) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, node, name), bytes.Join(parts, nil), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func (c *tlsCluster) read(dir, name string) []byte {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		c.t.Fatal(err)
	}
	return text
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
func TestCredentialsRotateWhileALockIsHeld(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		c := startTLSCluster(t)
		holder := launch(t, c.apis[0], "lock", "held", "--", "sh", "-c", "echo in; read x; echo out")
		holder.wantLine("in")
		c.lockAll("at first")

		const certsRead = "reloaded the certificates"
		if _, err := keygen.Make(keygen.Config{Dir: c.dir, Nodes: c.nodes, Days: 60, Renew: true, Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		c.hangUp(certsRead)
		c.lockAll("with new certificates")

		next := testKeys(t, 30, c.nodes...)
		c.write("ca.crt", c.read(c.dir, "ca.crt"), c.read(next, "ca.crt"))
		c.hangUp(certsRead)
		for _, n := range c.nodes {
			for _, name := range []string{"tls.crt", "tls.key"} {
				c.writeOf(n.Name, name, c.read(filepath.Join(next, n.Name), name))
			}
		}
		c.hangUp(certsRead)
		c.write("ca.crt", c.read(next, "ca.crt"))
		c.hangUp(certsRead)
		c.lockAll("with another CA")

		c.writeOf("a", "tls.key", c.read(filepath.Join(next, "b"), "tls.key"))
		c.agents[0].signal(syscall.SIGHUP)
		poll.Until(t, patience, "the agent says that key and certificate differ", func() bool {
			return strings.Contains(c.agents[0].stderr.String(), "cannot reload the certificates")
		})
		_, _ = fmt.Fprintln(holder.stdin) // If the holder has exited, wantLine reports why.
		holder.wantLine("out")
		holder.want(exitOK)
	})
}

// A client needs a certificate from the cluster's CA. Rejected clients do not disturb the members.
func TestOnlyAuthenticatedClientsAcquireLocks(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		c := startTLSCluster(t)
		_, api := startAgent(t, "--keys", filepath.Join(c.dir, "ops"), "--peers", c.peers)
		launch(t, api, "lock", "nightly", "--", "true").want(exitOK)

		foreign := testKeys(t, 30, keygen.Node{Name: "ops"}, keygen.Node{Name: "ops2"})
		own := filepath.Join(foreign, "ops")
		trusts := filepath.Join(foreign, "ops2")
		if err := os.WriteFile(filepath.Join(trusts, "ca.crt"), slices.Concat(c.read(c.dir, "ca.crt"), c.read(foreign, "ca.crt")), 0o600); err != nil {
			t.Fatal(err)
		}
		for name, flags := range map[string][]string{
			"no keys":                             {"--insecure", "--client", "--name", "ops"},
			"foreign keys":                        {"--keys", own},
			"foreign keys that trust the cluster": {"--keys", trusts},
		} {
			_, api := startAgent(t, append(flags, "--peers", c.peers)...)
			p := launch(t, api, "lock", "nightly", "--wait", "1s", "--", "true")
			if status := p.status(); status != exitUnavailable {
				t.Errorf("%s: status %d, want %d; it wrote: %s", name, status, exitUnavailable, p.stderr.String())
			}
		}
		c.lockAll("with unauthenticated peers")
	})
}
