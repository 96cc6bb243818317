//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/lab/freeport"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	floodTime = 10 * time.Second
	// roundBound limits the time in which the other caller uses a lock, a value, a job, a watch and
	// an inspection during a flood.
	roundBound = 5 * time.Second
	// restartTTL is the shortest TTL with which SECURITY.md promises a clean restart after a flood.
	restartTTL = 6 * time.Second
	// floodedAgent is the member that the floods and the other caller use.
	floodedAgent = "n1"
)

// sharedResources returns the rows of the table in SECURITY.md, by their first cell.
func sharedResources(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile("../../../SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Shared resources\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows := make(map[string]string)
	for _, match := range regexp.MustCompile(`(?m)^\| ([A-Z].*?) \|(.*)$`).FindAllStringSubmatch(section, -1) {
		rows[match[1]] = match[2]
	}
	return rows
}

func TestFloodsCoverTheSharedResources(t *testing.T) {
	rows, all := sharedResources(t), floods()
	for resource, row := range rows {
		if all[resource].run == nil && !strings.Contains(row, "**Exception:**") {
			t.Errorf("the row %q of SECURITY.md has no flood, and names no exception", resource)
		}
	}
	for resource := range all {
		if rows[resource] == "" {
			t.Errorf("SECURITY.md has no row for the flood %q", resource)
		}
	}
}

// chartMemoryLimit returns the memory limit of an agent in the Helm chart, in MiB.
func chartMemoryLimit(t testing.TB) int {
	t.Helper()
	text, err := os.ReadFile("../../dmutex/packaging/chart/values.yaml")
	match := regexp.MustCompile(`limits: \{memory: (\d+)Mi\}`).FindSubmatch(text)
	if match == nil {
		t.Fatalf("the chart has no memory limit: %v", err)
	}
	limit, _ := strconv.Atoi(string(match[1]))
	return limit
}

// TestFloods floods one of three members for each shared resource. Meanwhile another caller of that
// member keeps a lease, and uses the rest of the API over new connections. The floods do not run in
// parallel, because each one uses all processors. A failure is not retried after a stall, because
// the flood may have caused that stall.
func TestFloods(t *testing.T) {
	limit, all := chartMemoryLimit(t), floods()
	for _, resource := range slices.Sorted(maps.Keys(all)) {
		t.Run(resource, func(t *testing.T) {
			monitoring := freeport.Addrs(t, 1)[0]
			c := startCluster(t, floodConfig(t, all[resource], monitoring))
			a := newFloodTarget(c, all[resource], monitoring)
			a.play(resource)
			peak := a.peakMemory()
			expect(t, peak < limit, "peak memory %d MiB, limit %d MiB", peak, limit)
		})
	}
}

// floodTarget is the agent of a cluster that a flood attacks.
type floodTarget struct {
	cluster *cluster

	monitoring string         // The address of the flooded agent's monitoring port.
	trust      *tls.Config    // It is nil if the API does not use TLS.
	socket     string         // The socket of the API, if it has one.
	untracked  *fleet.Process // The flooded agent, if it uses TLS or a socket.
	peak       int            // The highest resident memory of an agent so far, in MiB.
}

// greedyPrefixes are the prefixes of the tokens that flood the agent.
func greedyPrefixes() []string { return []string{"a", "b", "c"} }

func tokenOf(role, prefix string) string {
	return fmt.Sprintf("%s:%s:a-secret-of-a-test-%[1]s-%[2]x", role, prefix)
}

// floodConfig describes three members with API tokens. The flooded agent has a monitoring port.
func floodConfig(t testing.TB, f flood, monitoring string) fleet.Config {
	t.Helper()
	tokens := []string{tokenOf("admin", "*"), tokenOf("read", "*"), tokenOf("lock", "other")}
	for _, prefix := range greedyPrefixes() {
		tokens = append(tokens, tokenOf("read", prefix), tokenOf("lock", prefix), tokenOf("admin", prefix))
	}
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte(strings.Join(tokens, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := func(name string) []string {
		if name == floodedAgent {
			return []string{"--api-token-file", file, "--monitoring", monitoring}
		}
		return []string{"--api-token-file", file}
	}
	cfg := fleet.Config{Members: fleet.Names(3), APIToken: tokens[0], Flags: flags}
	if f.restarts {
		cfg.Env = []string{"DMUTEX_TTL=" + restartTTL.String()}
	}
	return cfg
}

// newFloodTarget gives the flooded agent the kind of API that the flood needs.
func newFloodTarget(c *cluster, f flood, monitoring string) *floodTarget {
	a := &floodTarget{cluster: c, monitoring: monitoring}
	if f.tls {
		a.restartWithTLS()
	}
	if f.socket {
		a.socket = filepath.Join(filepath.Dir(a.cluster.StateDir(floodedAgent)), "s")
		a.restartWith("--api", a.socket+","+a.cluster.API(floodedAgent), "--api-token-file", "")
	}
	return a
}

func (a *floodTarget) restartWithTLS() {
	ca := testca.New(a.cluster.t)
	dir := ca.Write(a.cluster.t.TempDir(), ca.Server("127.0.0.1"))
	a.trust = &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1", MinVersion: tls.VersionTLS12}
	a.restartWith("--api-cert-file", filepath.Join(dir, mtls.CertFile), "--api-key-file", filepath.Join(dir, mtls.KeyFile))
}

// restartWith replaces the flooded agent by one with further flags. The fleet does not track that
// agent, because it cannot reach its API.
func (a *floodTarget) restartWith(flags ...string) {
	a.cluster.must(a.cluster.Shutdown(a.cluster.t.Context(), floodedAgent))
	cmd := a.cluster.AgentCommand(floodedAgent)
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = slices.DeleteFunc(cmd.Env, func(variable string) bool { return strings.HasPrefix(variable, "DMUTEX_API_TOKEN=") })
	a.untracked = a.cluster.daemon(floodedAgent, cmd)
	poll.Until(a.cluster.t, patience, "the agent is ready", func() bool {
		node, err := a.otherCaller().Status(a.cluster.t.Context())
		return err == nil && node.Ready
	})
}

// otherCaller returns a client without connections, whose token has a prefix of its own.
func (a *floodTarget) otherCaller() *client.Client {
	return client.New(client.Config{Addr: cmp.Or(a.socket, a.cluster.API(floodedAgent)), Token: tokenOf("lock", "other"), TLS: a.trust})
}

// play runs a flood and the other caller.
func (a *floodTarget) play(resource string) {
	held, err := a.otherCaller().Lock(a.cluster.t.Context(), "other/held", client.Options{})
	a.cluster.must(err)
	self, err := os.Executable()
	a.cluster.must(err)
	cmd := exec.Command(self)
	cmd.Env = []string{floodVariable + "=" + strings.Join([]string{a.cluster.API(floodedAgent), a.cluster.address(floodedAgent), a.monitoring, resource}, " ")}
	flood := a.cluster.program(cmd, nil)
	var rounds int
	var slowest time.Duration
	for ; !async.IsClosed(flood.over); rounds++ {
		began := time.Now()
		if err := a.useEverything(fmt.Sprint("other/", rounds)); err != nil {
			a.cluster.t.Errorf("FAIL the other caller, after %.1f s: %v", time.Since(began).Seconds(), err)
		}
		slowest = max(slowest, time.Since(began))
		time.Sleep(200 * time.Millisecond)
	}
	if floods()[resource].restarts {
		a.peakMemory()
		began := time.Now()
		a.cluster.must(a.cluster.Shutdown(a.cluster.t.Context(), floodedAgent))
		a.cluster.launch(floodedAgent)
		a.cluster.t.Logf("the restart took %.1f s", time.Since(began).Seconds())
		time.Sleep(restartTTL)
	}
	err = held.Unlock(a.cluster.t.Context())
	expect(a.cluster.t, err == nil, "the other caller has kept its lease (error: %v); %d rounds, the slowest in %.2f s", err, rounds, slowest.Seconds())
	expect(a.cluster.t, flood.wait() == 0, "the flood has reached its resource: %s", flood.output())
}

// useEverything is one round of the other caller.
func (a *floodTarget) useEverything(name string) error {
	ctx, cancel := context.WithTimeout(a.cluster.t.Context(), roundBound)
	defer cancel()
	c := a.otherCaller()
	defer c.Close()
	lease, err := c.Lock(ctx, name, client.Options{})
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	_, tokenErr := lease.Token(ctx)
	_, writeErr := lease.SetValue(ctx, client.Write{Data: []byte("a")})
	_, peekErr := c.PeekValue(ctx, name)
	lock, inspectErr := c.InspectLock(ctx, name)
	if inspectErr == nil && !lock.Available {
		inspectErr = fmt.Errorf("the inspection lacks the members %v", lock.Missing)
	}
	watchErr := errors.New("the watch has no result")
	for _, watchErr = range c.Watch(ctx, "other/held") {
		break
	}
	ran, jobErr := lab.Connect(c).Mutex(name+"/job").DoOnce(ctx, dmutex.Schedule{Period: "daily"}, func(context.Context, *dmutex.Lease) error { return nil })
	if jobErr == nil && !ran {
		jobErr = errors.New("the job has not run")
	}
	return errors.Join(tokenErr, writeErr, peekErr, inspectErr, watchErr, jobErr, lease.Unlock(ctx))
}

// peakMemory returns the highest resident memory that any agent has had, in MiB.
func (a *floodTarget) peakMemory() int {
	for _, name := range a.cluster.Nodes() {
		agent, err := a.cluster.Agent(name)
		if name == floodedAgent && a.untracked != nil {
			agent, err = a.untracked, nil
		}
		a.cluster.must(err)
		a.peak = max(a.peak, peakMemoryOf(a.cluster.t, agent))
	}
	return a.peak
}
