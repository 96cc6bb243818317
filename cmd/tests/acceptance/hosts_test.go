//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/server"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

const (
	clientHost = "app"   // This host's agent is always a client.
	spare      = "spare" // This host can replace h3.
)

// hostOptions describes a realistic deployment, in which each host has a host name, credentials and
// a configuration file. The methods in this file need such a cluster.
type hostOptions struct {
	members   []string // The founders, for startConfiguredHosts.
	ttl       time.Duration
	roundTrip time.Duration
	programs  map[string][]string // The hosts that run another program than this build.
	sockets   bool                // The agents have sockets, without which their status warns.
	ca        *testca.CA          // The CA of the hosts' certificates, or nil if they have a secret.
}

// hosts returns the names h1 to hN.
func hosts(n int) []string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("h", i+1))
	}
	return names
}

// startConfiguredHosts creates the hosts, founds a cluster of the members, and waits until they are
// ready.
func startConfiguredHosts(t testing.TB, options hostOptions) *cluster {
	t.Helper()
	c := newConfiguredHosts(t, options)
	c.found(options.members, options.members...)
	c.awaitReadyz(options.members...)
	return c
}

// newConfiguredHosts creates the hosts h1 to h8, clientHost and spare, without starting any agent.
func newConfiguredHosts(t testing.TB, options hostOptions) (c *cluster) {
	t.Helper()
	if _, err := os.Stat(fleet.TapDevice); err != nil && options.roundTrip > 0 {
		t.Skip(err)
	}
	c = newCluster(t, fleet.Config{
		Members:   append(hosts(8), clientHost, spare),
		Network:   fleet.Hosts,
		Delay:     options.roundTrip / 2,
		HostsFile: newHostsFile(t),
		Tokens:    true,
		NoPeers:   true,
		Sockets:   options.sockets,
		Flags:     func(host string) []string { return c.flags(host) },
		ProgramOn: func(host string) []string { return c.options.programs[host] },
	})
	c.options, c.jobs = options, newJobs(c)
	c.publish(hosts(8))
	c.dmutex("", "keygen", "--keys", c.path("keys")).want(0)
	if c.options.ca != nil {
		c.options.ca.Write(c.keys(clientHost), c.options.ca.Client("dmutex", clientHost))
		for _, name := range hosts(8) {
			c.options.ca.Write(c.keys(name), c.options.ca.Member("dmutex", name))
		}
	}
	return c
}

// keys returns the directory with the credentials of a node.
func (c *cluster) keys(name string) string {
	switch {
	case c.options.ca != nil:
		return c.path("keys", name)
	case name == clientHost:
		return c.path("keys", "client")
	}
	return c.path("keys", "member")
}

func (c *cluster) flags(host string) []string {
	name := strings.Replace(host, spare, "h3", 1)
	flags := []string{"--name", name, "--keys", c.keys(name), "--config", c.path(host + ".toml"), "--ttl", c.options.ttl.String()}
	if *logs != "" {
		flags = append(flags, "--log-level", "debug")
	}
	if host == clientHost {
		return append(flags, "--client", "--state", "") // A client needs no state directory.
	}
	return append(flags, "--state", c.StateDir(cmp.Or(c.stateOf[host], host)))
}

// publish makes the names h1, h2 and so on resolve to the given hosts.
func (c *cluster) publish(at []string) {
	var text []byte
	for i, name := range hosts(len(at)) {
		ip, _, _ := net.SplitHostPort(c.address(at[i]))
		text = fmt.Appendln(text, ip, name)
	}
	c.must(os.WriteFile(c.hostsFile, text, 0o600))
}

// configure writes the configuration file of a host, with the list as its peers.
func (c *cluster) configure(list []string, host string) {
	text := fmt.Appendf(nil, "peers = [\"%s\"]\n", strings.Join(list, `", "`))
	c.must(os.WriteFile(c.path(host+".toml"), text, 0o600))
}

// found starts agents that may found a new cluster, and does not wait until they are ready.
func (c *cluster) found(list []string, names ...string) {
	c.start(list, names...)
	c.Init(names...)
}

// start starts agents with the list as their peers, and does not wait until they are ready.
func (c *cluster) start(list []string, names ...string) {
	for _, name := range names {
		c.configure(list, name)
		c.launch(name)
	}
}

// stop shuts down agents gracefully. Their own jobs are allowed to fail.
func (c *cluster) stop(names ...string) {
	for _, name := range names {
		c.jobs.excuse(name)
		c.must(c.Shutdown(c.t.Context(), name))
	}
}

// retire stops agents that will not return, as "systemctl stop" does. After SIGTERM, their leases
// would stay reserved for a successor until they expire.
func (c *cluster) retire(names ...string) {
	for _, name := range names {
		c.jobs.excuse(name)
		c.must(c.StopForGood(c.t.Context(), name))
	}
}

// restart and reload are the two ways to give new peers to a running agent.
func (c *cluster) restart(list []string, name string) {
	c.stop(name)
	c.start(list, name)
}

func (c *cluster) reload(list []string, name string) {
	c.configure(list, name)
	agent, err := c.Agent(name)
	c.must(err)
	c.must(agent.Signal(syscall.SIGHUP))
}

// die powers off a host, so that not even its kernel replies. Its short jobs end first, because the
// lock of a dead holder would stay blocked for a lease TTL.
func (c *cluster) die(name string) {
	c.jobs.excuse(name)
	time.Sleep(longestWait)
	c.Faults().Isolate(name)
	time.Sleep(c.options.ttl / 10) // Wait until the partition hides the closing of its connections.
	c.kill(name)
}

// await polls ask until it succeeds, and returns its output. On a timeout it logs the last output.
func (c *cluster) await(what string, ask func() (output string, ok bool)) string {
	c.t.Helper()
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		output, ok := ask()
		if ok {
			return output
		}
		if time.Since(began) > patience/4 {
			c.t.Fatalf("FAIL waited %v for %s: %s", patience/4, what, output)
		}
	}
}

func (c *cluster) readyz(name string) (output string, ok bool) {
	resp, err := c.HTTP(name).Get(strings.TrimSuffix(c.Page(name), server.PagePath) + "/readyz")
	if err != nil {
		return err.Error(), false
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(text)), resp.StatusCode == http.StatusOK
}

func (c *cluster) awaitReadyz(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.await("/readyz of "+name, func() (string, bool) { return c.readyz(name) })
	}
}

// awaitVoters waits until the named agents report exactly these voters.
func (c *cluster) awaitVoters(voters []string, names ...string) {
	c.t.Helper()
	for _, name := range names {
		for version := uint64(0); ; { // Each step of the change has its own time limit.
			var m status.Membership
			c.await(fmt.Sprint("the voters ", voters, " at ", name), func() (string, bool) {
				m = c.membership(name)
				return fmt.Sprintf("%+v", m), m.Configuration > version
			})
			if version = m.Configuration; slices.Equal(m.Voters, voters) {
				break
			}
		}
	}
}

func (c *cluster) membership(name string) status.Membership {
	c.t.Helper()
	node, err := c.Status(c.t.Context(), name)
	c.must(err)
	return node.Membership
}

// token runs a command under a lock at an agent, and returns its fencing token.
func (c *cluster) token(name string) uint64 {
	c.t.Helper()
	p := c.lock(name, "token", "--require-token", "--wait", "30s", "--", "sh", "-c", "echo $DMUTEX_TOKEN")
	p.wait()
	token, err := strconv.ParseUint(strings.TrimSpace(p.out.String()), 10, 64)
	if err != nil {
		p.reporter().Fatalf("FAIL no fencing token at %s: %s", name, p.output())
	}
	return token
}

// partition separates the two sides. Hosts that are on neither side reach all others.
func (c *cluster) partition(side, other []string) {
	across := func(a, b string) bool { return slices.Contains(side, a) && slices.Contains(other, b) }
	c.Faults().SetAll(func(from, to string) lab.Link {
		return lab.Link{Cut: across(from, to) || across(to, from)}
	})
}

// awaitPartition waits until packets from one host to another vanish. Faults take effect
// asynchronously.
func (c *cluster) awaitPartition(from, to string) {
	c.t.Helper()
	dial := c.HTTP(from).Transport.(*http.Transport).DialContext
	c.await("the partition", func() (string, bool) {
		ctx, cancel := context.WithTimeout(c.t.Context(), c.options.ttl/4)
		defer cancel()
		conn, err := dial(ctx, "tcp", c.address(to))
		if err == nil {
			_ = conn.Close()
		}
		return fmt.Sprint(err), os.IsTimeout(err)
	})
}

func (c *cluster) awaitAllUp(name string) {
	c.t.Helper()
	c.await("all members to be up at "+name, func() (string, bool) {
		m, err := c.Client(name).Inspect(c.t.Context(), client.Query{})
		return m.Summary, err == nil && !slices.ContainsFunc(m.Members, func(m status.Member) bool { return m.State != status.StateUp })
	})
}

// awaitMembers waits until the output of "dmutex members" contains the words, and logs it.
func (c *cluster) awaitMembers(name, words string) {
	c.t.Helper()
	c.t.Logf("ok   dmutex members at %s:\n%s", name, c.await(words, func() (string, bool) {
		p := c.dmutex(name, "members")
		p.wait()
		return p.output(), strings.Contains(strings.Join(strings.Fields(p.output()), " "), words)
	}))
}

// serve gives jobs to agents once they are ready, as a load balancer would.
func (c *cluster) serve(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.awaitReadyz(name)
		c.jobs.serve(name)
	}
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}
