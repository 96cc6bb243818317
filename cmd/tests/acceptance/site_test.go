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
	"path/filepath"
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

// setup describes how the agents of a site are started.
type setup struct {
	ttl       time.Duration
	roundTrip time.Duration
	programs  map[string][]string // The hosts that run another program than this build.
	sockets   bool                // The agents have sockets, without which their status warns.
	ca        *testca.CA          // The CA of the hosts' certificates, or nil if they have a secret.
}

// site is a realistic deployment. Each host has a host name, credentials and a configuration file.
type site struct {
	*cluster
	setup

	dir     string
	jobs    *jobs
	volumes map[string]string // The hosts that use the state directory of another host.
}

// hosts returns the names h1 to hN.
func hosts(n int) []string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("h", i+1))
	}
	return names
}

// startSite creates a site, and founds a cluster of the listed members.
func startSite(t testing.TB, with setup, list []string) *site {
	t.Helper()
	s := newSite(t, with)
	s.found(list, list...)
	s.awaitReadyz(list...)
	return s
}

// newSite creates the hosts h1 to h8, clientHost and spare.
func newSite(t testing.TB, with setup) *site {
	t.Helper()
	if _, err := os.Stat(fleet.TapDevice); err != nil && with.roundTrip > 0 {
		t.Skip(err)
	}
	s := &site{setup: with, dir: t.TempDir()}
	s.cluster = newCluster(t, fleet.Config{
		Members: append(hosts(8), clientHost, spare), Network: fleet.Hosts, Delay: with.roundTrip / 2, HostsFile: s.path("hosts"),
		Tokens: true, NoPeers: true, Sockets: with.sockets, Flags: s.flags,
		ProgramOn: func(host string) []string { return s.programs[host] },
	})
	s.jobs = newJobs(s.cluster)
	s.publish(hosts(8))
	s.dmutex("", "keygen", "--keys", s.path("keys")).want(0)
	if s.ca != nil {
		s.ca.Write(s.keys(clientHost), s.ca.Client("dmutex", clientHost))
		for _, name := range hosts(8) {
			s.ca.Write(s.keys(name), s.ca.Member("dmutex", name))
		}
	}
	return s
}

// keys returns the directory with the credentials of a node.
func (s *site) keys(name string) string {
	switch {
	case s.ca != nil:
		return s.path("keys", name)
	case name == clientHost:
		return s.path("keys", "client")
	}
	return s.path("keys", "member")
}

func (s *site) path(parts ...string) string { return filepath.Join(s.dir, filepath.Join(parts...)) }

func (s *site) flags(host string) []string {
	name := strings.Replace(host, spare, "h3", 1)
	flags := []string{"--name", name, "--keys", s.keys(name), "--config", s.path(host + ".toml"), "--ttl", s.ttl.String()}
	if *logs != "" {
		flags = append(flags, "--log-level", "debug")
	}
	if host == clientHost {
		return append(flags, "--client", "--state", "") // A client needs no state directory.
	}
	return append(flags, "--state", s.StateDir(cmp.Or(s.volumes[host], host)))
}

// publish makes the names h1, h2 and so on resolve to the given hosts.
func (s *site) publish(at []string) {
	var text []byte
	for i, name := range hosts(len(at)) {
		ip, _, _ := net.SplitHostPort(s.address(at[i]))
		text = fmt.Appendln(text, ip, name)
	}
	s.must(os.WriteFile(s.path("hosts"), text, 0o600))
}

// configure writes the configuration file of a host, with the list as its peers.
func (s *site) configure(list []string, host string) {
	text := fmt.Appendf(nil, "peers = [\"%s\"]\n", strings.Join(list, `", "`))
	s.must(os.WriteFile(s.path(host+".toml"), text, 0o600))
}

// found starts agents that may found a new cluster, and does not wait until they are ready.
func (s *site) found(list []string, names ...string) {
	s.start(list, names...)
	s.Init(names...)
}

// start starts agents with the list as their peers, and does not wait until they are ready.
func (s *site) start(list []string, names ...string) {
	for _, name := range names {
		s.configure(list, name)
		s.launch(name)
	}
}

// stop shuts down agents gracefully. Their own jobs are allowed to fail.
func (s *site) stop(names ...string) {
	for _, name := range names {
		s.jobs.excuse(name)
		s.must(s.Shutdown(s.t.Context(), name))
	}
}

// retire stops agents that will not return, as "systemctl stop" does. After SIGTERM, their leases
// would stay reserved for a successor until they expire.
func (s *site) retire(names ...string) {
	for _, name := range names {
		s.jobs.excuse(name)
		s.must(s.Drain(s.t.Context(), name))
	}
}

// restart and reload are the two ways to give new peers to a running agent.
func (s *site) restart(list []string, name string) {
	s.stop(name)
	s.start(list, name)
}

func (s *site) reload(list []string, name string) {
	s.configure(list, name)
	agent, err := s.Agent(name)
	s.must(err)
	s.must(agent.Signal(syscall.SIGHUP))
}

// die powers off a host, so that not even its kernel replies. Its short jobs end first, because the
// lock of a dead holder would stay blocked for a lease TTL.
func (s *site) die(name string) {
	s.jobs.excuse(name)
	time.Sleep(longestWait)
	s.Faults().Isolate(name)
	time.Sleep(s.ttl / 10) // Wait until the partition hides the closing of its connections.
	s.kill(name)
}

// await polls ask until it succeeds, and returns its output. On a timeout it logs the last output.
func (s *site) await(what string, ask func() (output string, ok bool)) string {
	s.t.Helper()
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		output, ok := ask()
		if ok {
			return output
		}
		if time.Since(began) > patience/4 {
			s.t.Fatalf("FAIL waited %v for %s: %s", patience/4, what, output)
		}
	}
}

func (s *site) readyz(name string) (output string, ok bool) {
	resp, err := s.HTTP(name).Get(strings.TrimSuffix(s.Page(name), server.PagePath) + "/readyz")
	if err != nil {
		return err.Error(), false
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(text)), resp.StatusCode == http.StatusOK
}

func (s *site) awaitReadyz(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.await("/readyz of "+name, func() (string, bool) { return s.readyz(name) })
	}
}

// awaitVoters waits until the named agents report exactly these voters.
func (s *site) awaitVoters(voters []string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		for version := uint64(0); ; { // Each step of the change has its own time limit.
			var m status.Membership
			s.await(fmt.Sprint("the voters ", voters, " at ", name), func() (string, bool) {
				m = s.membership(name)
				return fmt.Sprintf("%+v", m), m.Configuration > version
			})
			if version = m.Configuration; slices.Equal(m.Voters, voters) {
				break
			}
		}
	}
}

func (s *site) membership(name string) status.Membership {
	s.t.Helper()
	node, err := s.Status(s.t.Context(), name)
	s.must(err)
	return node.Membership
}

// token runs a command under a lock at an agent, and returns its fencing token.
func (s *site) token(name string) uint64 {
	s.t.Helper()
	p := s.lock(name, "token", "--require-token", "--wait", "30s", "--", "sh", "-c", "echo $DMUTEX_TOKEN")
	p.wait()
	token, err := strconv.ParseUint(strings.TrimSpace(p.out.String()), 10, 64)
	if err != nil {
		p.reporter().Fatalf("FAIL no fencing token at %s: %s", name, p.output())
	}
	return token
}

// partition separates the two sides. Hosts that are on neither side reach all others.
func (s *site) partition(side, other []string) {
	across := func(a, b string) bool { return slices.Contains(side, a) && slices.Contains(other, b) }
	s.Faults().SetAll(func(from, to string) lab.Link {
		return lab.Link{Cut: across(from, to) || across(to, from)}
	})
}

// awaitPartition waits until packets from one host to another vanish. Faults take effect
// asynchronously.
func (s *site) awaitPartition(from, to string) {
	s.t.Helper()
	dial := s.HTTP(from).Transport.(*http.Transport).DialContext
	s.await("the partition", func() (string, bool) {
		ctx, cancel := context.WithTimeout(s.t.Context(), s.ttl/4)
		defer cancel()
		conn, err := dial(ctx, "tcp", s.address(to))
		if err == nil {
			_ = conn.Close()
		}
		return fmt.Sprint(err), os.IsTimeout(err)
	})
}

func (s *site) awaitAllUp(name string) {
	s.t.Helper()
	s.await("all members to be up at "+name, func() (string, bool) {
		m, err := s.Client(name).Inspect(s.t.Context(), client.Query{})
		return m.Summary, err == nil && !slices.ContainsFunc(m.Members, func(m status.Member) bool { return m.State != status.StateUp })
	})
}

// awaitMembers waits until the output of "dmutex members" contains the words, and logs it.
func (s *site) awaitMembers(name, words string) {
	s.t.Helper()
	s.t.Logf("ok   dmutex members at %s:\n%s", name, s.await(words, func() (string, bool) {
		p := s.dmutex(name, "members")
		p.wait()
		return p.output(), strings.Contains(strings.Join(strings.Fields(p.output()), " "), words)
	}))
}

// serve gives jobs to agents once they are ready, as a load balancer would.
func (s *site) serve(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.awaitReadyz(name)
		s.jobs.serve(name)
	}
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}
