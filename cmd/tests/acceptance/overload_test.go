//go:build acceptance && linux

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/metrics"
)

const (
	fleetSize    = 1000
	fleetHolders = 50
	// fleetTTL lets two cores run all clients and the members.
	fleetTTL = 30 * time.Second
)

// A thousand clients with TLS share one address with the members. They all ask for the status at
// once, and then the members restart one by one. The test does not run in parallel, because it
// needs the whole machine.
func TestThousandClients(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		keys := filepath.Join(t.TempDir(), "keys")
		c := newCluster(t, fleet.Config{Members: fleet.Names(3), Flags: func(string) []string {
			return []string{"--keys", filepath.Join(keys, "member"), "--ttl", fleetTTL.String()}
		}})
		if p := c.dmutex("", "keygen", "--keys", keys); p.wait() != 0 {
			t.Fatalf("%v: %s", p, p.output())
		}
		for _, member := range c.Nodes() {
			c.launch(member)
		}
		c.Init(c.Nodes()...)
		clients := startFleet(c, filepath.Join(keys, "client"))
		defer closeAll(clients)
		c.awaitClients()
		var leases []*dmutex.Lease
		for _, n := range clients[:fleetHolders] {
			lease, err := n.Mutex("held/"+n.Name(), dmutex.WithLongHold()).Lock(t.Context())
			c.must(err)
			leases = append(leases, lease)
		}
		inspectAtOnce(t, clients)
		time.Sleep(fleetTTL / 8) // The clients without a lease become idle.
		for _, member := range c.Nodes() {
			c.restartUnder(member, clients)
		}
		time.Sleep(fleetTTL) // A lease whose renewals have stopped ends within this time.
		lost := 0
		for _, lease := range leases {
			if lease.Unlock() != nil {
				lost++
			}
		}
		expect(stall.Timing(t), lost == 0, "%d of %d leases were lost", lost, len(leases))
		lease, err := clients[fleetSize-1].Mutex("first").TryLock(t.Context())
		expect(stall.Timing(t), err == nil && lease.Unlock() == nil, "the first TryLock of an idle client: %v", err)
	})
}

// startFleet starts the clients in this process.
func startFleet(c *cluster, keys string) (clients []*dmutex.Node) {
	cfg := dmutex.Config{Credentials: dmutex.KeyDir(keys)}
	cfg.Peers, cfg.Role, cfg.LeaseTTL = c.Peers("n1"), dmutex.RoleClient, fleetTTL
	for i := range fleetSize {
		cfg.Name = fmt.Sprint("c", i)
		n, err := dmutex.Start(cfg)
		c.must(err)
		c.t.Cleanup(func() { _ = n.Close(context.Background()) })
		clients = append(clients, n)
		time.Sleep(fleetTTL / fleetSize) // The clients arrive during the members' startup wait.
	}
	return clients
}

// awaitClients waits until the cluster may lose a member, and each member has all clients.
func (c *cluster) awaitClients() {
	c.t.Helper()
	var text string
	for end := time.Now().Add(4 * fleetTTL); time.Now().Before(end); time.Sleep(time.Second) {
		p := c.dmutex("n1", "status", "--json")
		p.wait()
		text = p.output()
		if strings.Count(text, fmt.Sprintf(`"clients":%d`, fleetSize)) == 3 && strings.Contains(text, `"ok_to_stop":true`) {
			return
		}
	}
	stall.Timing(c.t).Fatalf("the members are not ready with all clients: %.3000s", text)
}

func inspectAtOnce(t testing.TB, clients []*dmutex.Node) {
	var answered, overloaded, failed atomic.Int32
	var failure atomic.Pointer[error]
	var wg sync.WaitGroup
	began := time.Now()
	for _, n := range clients {
		wg.Go(func() {
			switch _, err := n.Inspect(t.Context()); {
			case err == nil:
				answered.Add(1)
			case errors.Is(err, dmutex.ErrOverloaded):
				overloaded.Add(1)
			default:
				failed.Add(1)
				failure.Store(&err)
			}
		})
	}
	wg.Wait()
	if err := failure.Load(); err != nil {
		t.Log(*err)
	}
	expect(stall.Timing(t), failed.Load() == 0 && answered.Load() > 0,
		"status: %d answered, %d overloaded, %d failed, within %v",
		answered.Load(), overloaded.Load(), failed.Load(), time.Since(began).Round(time.Millisecond))
}

// restartUnder restarts a member, and counts the dials until all clients are back. Holders dial as
// fast as they can, so the bound applies to each idle client, and to the average of all clients.
func (c *cluster) restartUnder(member string, clients []*dmutex.Node) {
	dials := dialsOf(c, clients)
	began := time.Now()
	c.must(c.Shutdown(c.t.Context(), member))
	c.launch(member)
	c.awaitClients()
	took := time.Since(began)
	total := 0
	for i, now := range dialsOf(c, clients) {
		dials[i] = now - dials[i]
		total += dials[i]
	}
	idle := slices.Max(dials[fleetHolders:])
	expect(stall.Timing(c.t), total <= 3*fleetSize && idle <= 3,
		"restart of %s: all clients are back after %v and %d dials; at most %d by an idle client, and %d by a holder",
		member, took.Round(time.Second), total, idle, slices.Max(dials[:fleetHolders]))
}

// dialsOf returns how often each client has dialed.
func dialsOf(c *cluster, clients []*dmutex.Node) (dials []int) {
	for _, n := range clients {
		registry := prometheus.NewRegistry()
		c.must(registry.Register(metrics.NewCollector(n)))
		families, err := registry.Gather()
		c.must(err)
		for _, family := range families {
			if family.GetName() == "dmutex_transport_dials_total" {
				dials = append(dials, int(family.GetMetric()[0].GetCounter().GetValue()))
			}
		}
	}
	return dials
}

// Cron starts all commands of a minute at once, here on 0.7 cores and with the default TTL.
func TestBurstOfCommands(t *testing.T) {
	t.Run("waiting", func(t *testing.T) { startBurstOfCommands(t, "") })
	t.Run("trying", func(t *testing.T) { startBurstOfCommands(t, "--try") })
}

func startBurstOfCommands(t *testing.T, flag string) {
	const commands = 500
	c := startCluster(t, fleet.Config{Members: fleet.Names(3), TTL: 15 * time.Second})
	script := `read start; for i in $(seq $0); do "$@" "job-$i" --once ever ` + flag + ` -- echo ran & done; wait`
	lock := c.On(c.Nodes()[0], "lock")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "sh", append([]string{"-c", script, fmt.Sprint(commands)}, lock.Args...)...)
	shell.Env, shell.WaitDelay = lock.Env, time.Second
	var output strings.Builder
	shell.Stdout, shell.Stderr = &output, &output
	gate, err := shell.StdinPipe()
	c.must(errors.Join(err, shell.Start()))
	limitCPU(t, shell.Process.Pid, 70)
	began := time.Now()
	c.must(errors.Join(gate.Close(), shell.Wait()))
	t.Logf("%d commands take %v", commands, time.Since(began))
	if ran := strings.Count(output.String(), "ran\n"); ran != commands || strings.Contains(output.String(), "lost") {
		t.Errorf("%d of %d commands have run, and none may lose its lease: %.2000s", ran, commands, strings.ReplaceAll(output.String(), "ran\n", ""))
	}
}
