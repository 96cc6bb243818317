//go:build linux

package stack

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	ttl         = 3 * time.Second // The usual lease TTL of the members.
	shortTTL    = time.Second     // The members never have a lease TTL as short as this.
	callerCount = 6
	clientNode  = "edge" // The name of the node that is not a member.
	apiToken    = "0123456789abcdef0123456789abcdef"
	// topology names the random source that draws the members and the delay between them. Another
	// text would give each seed another plan.
	topology = "world"

	// workTime is how long callers work while faults come and go.
	workTime = 20 * time.Second
	// settleTime is how long a state must last to count as stable.
	settleTime = 5 * ttl
	// healTime exceeds the time for which TCP can delay data.
	healTime = 30 * time.Second
	// virtualTimeLimit ends a run in which a call never returns.
	virtualTimeLimit = 15 * time.Minute
)

// simulation is one run. It adds a plan, callers, faults and checkers to a cluster.
type simulation struct {
	*simhost.Cluster
	*trace

	t       *testing.T
	ctx     context.Context // It lasts as long as the run.
	members []string
	// roundTrip is the longest round trip of a link without faults, including the work at its ends.
	roundTrip time.Duration
	// graceShare is the longest --grace as a fraction of the lease's TTL.
	graceShare float64
	agents     []*agent // The members, and sometimes a client node.
	callers    []*caller
	proxy      *httpProxy

	settings settings
	nemesis  nemesis
	leases   leaseChecker
	values   valueChecker
	jobs     jobChecker
	handoffs handoffChecker

	pausedJobs atomic.Int32
}

// run goes through the phases of a simulation.
func (sim *simulation) run() {
	defer sim.stop()
	if !sim.boot() {
		return
	}

	sim.notef("PHASE callers work while faults come and go")
	end := time.Now().Add(workTime)
	var callers sync.WaitGroup
	for _, c := range sim.callers {
		callers.Go(func() { c.work(end) })
	}
	sim.injectFaults(end)
	callers.Wait()

	sim.notef("PHASE the remaining faults are frozen")
	time.Sleep(settleTime)
	longRest := sim.enables(restingClient) && sim.enables("long rest")
	if longRest {
		sim.clientAgent().checkRestedReadiness()
	}
	sim.checkStatus(false)
	sim.stopAllThatMay()

	sim.notef("PHASE all faults are healed")
	sim.heal()
	time.Sleep(healTime)
	sim.checkConservation()
	sim.checkStatus(true)
	sim.checkAllMayStop()
	sim.checkValues()
	sim.drainWithoutFaults()
	sim.retryWithoutFaults()
	sim.succeedWithoutFaults()
	sim.endAttemptsWithoutFaults()
	sim.handOffWithoutFaults()
	sim.revokeWithoutFaults()
	sim.competeOverSlowLinks()
	sim.crashMajorityWithoutFaults()
	sim.expireWithoutFaults()
	if longRest {
		sim.notef("PHASE the client rests")
		sim.clientAgent().checkRest()
		sim.clientAgent().checkPartitionDuringRest()
	}
	sim.letDaysPass()
	sim.letMidnightPass()
}

func newSimulation(t *testing.T, tr *trace, dir string) *simulation {
	tr.began = time.Now()
	sim := &simulation{trace: tr, t: t, ctx: t.Context()}
	sim.settings.ttl = ttl
	sim.leases.simulation = sim
	sim.handoffs.simulation = sim
	sim.nemesis.healed = make(chan struct{})
	sim.nemesis.cuts = make(map[[2]string]int)
	sim.nemesis.disks = make(map[*agent]bool)
	d := sim.random(topology)
	sim.members = numbered("n", pick(d, 3, 3, 5))
	nodes := slices.Clone(sim.members)
	if sim.enables("client node") || sim.enables(restingClient) {
		nodes = append(nodes, clientNode)
	}
	callers := numbered("c", callerCount)
	delay := d.between(100*time.Microsecond, 30*time.Millisecond)
	sim.Cluster = simhost.NewCluster(t, simhost.Options{
		Machines: slices.Concat(nodes, callers, []string{"proxy"}),
		Link:     lab.Link{Delay: delay, Jitter: delay / 2},
		Seed:     sim.seed,
		Dir:      dir,
		MaxConns: maxConns,
	})
	sim.roundTrip = 3 * delay
	if sim.enables("busy machines") {
		sim.roundTrip += 4 * busyTime
	}
	sim.skewClocks(slices.Concat(nodes, callers))
	for _, name := range nodes {
		sim.agents = append(sim.agents, newAgent(sim, name))
	}
	sim.setLimits(sim.drawLimits())
	sim.proxy = newProxy(sim)
	for _, name := range callers {
		sim.callers = append(sim.callers, newCaller(sim, name))
	}
	sim.notef("nodes %v, delay %v", nodes, delay)
	return sim
}

// drawLimits returns limits that the callers can reach in one run.
func (sim *simulation) drawLimits() (limits lab.Limits) {
	if sim.enables("small limits") {
		limits = lab.Limits{Calls: 8, Queue: 2, Grants: 2, Tokens: 4}
	}
	if sim.enables("few marks") {
		limits.Marks = pick(sim.random("marks"), 1, 4, 16)
	}
	limits.Values = maxValues
	limits.ClockError = clockError
	return limits
}

// setLimits sets the limits of the agents, and of the nodes that callers embed.
func (sim *simulation) setLimits(limits lab.Limits) {
	for _, name := range append(sim.nodesBesides(nil), remoteMachines()...) {
		sim.Net.Machine(name).Limits = limits
	}
}

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i+1))
	}
	return names
}

// clockRate returns the rate of a machine's clock. The extremes are the default of max-clock-drift.
func (sim *simulation) clockRate(machine string) float64 {
	if !sim.enables("drift") {
		return 1
	}
	return pick(sim.random("clock", machine), 0.9, 1, 1.1)
}

// boot founds the cluster, and reports whether all agents have become ready.
func (sim *simulation) boot() bool {
	if sim.enables("tls") {
		sim.makeSecrets()
	}
	sim.editSettings(func(s *settings) {
		s.tokens = make(map[string]string)
		for _, c := range sim.callers {
			s.tokens[c.name] = c.token
		}
	})
	for _, a := range sim.agents {
		go a.supervise()
	}
	began := time.Now()
	limit := 4 * sim.membersTTL()
	if !sim.found(limit) {
		return false
	}
	for deadline := began.Add(limit); slices.ContainsFunc(sim.agents, (*agent).isStarting); {
		if time.Now().After(deadline) {
			sim.foundf("liveness: a new cluster does not become ready", "after %v", limit)
			return false
		}
		time.Sleep(ttl / 8)
	}
	sim.graceShare = sim.askForGraceShare()
	return true
}

// found runs "dmutex init" on one member and on some other agents at once, and reports whether all
// of these commands have succeeded with the same cluster.
func (sim *simulation) found(limit time.Duration) bool {
	first := pick(sim.random("init"), sim.members...)
	var mu sync.Mutex
	clusters := make(map[string]bool)
	founded := false
	failed := false
	sim.eachAgent(func(a *agent) {
		if a.name != first && pick(sim.random("init", a.name), false, true) {
			return
		}
		status, output := a.command("init", "--wait", limit.String())
		mu.Lock()
		defer mu.Unlock()
		if status != 0 {
			failed = true
			sim.foundf("liveness: a new cluster does not become ready", "init on %s: %s", a.name, output)
		}
		clusters[regexp.MustCompile(`the cluster [0-9a-f]{16}`).FindString(output)] = true
		founded = founded || strings.Contains(output, "founded the cluster")
	})
	if !failed && (len(clusters) != 1 || !founded) {
		sim.foundf("agent: init does not report one new cluster", "%v, founded: %t", clusters, founded)
	}
	return !failed
}

func (sim *simulation) makeSecrets() {
	if _, err := keygen.MakeSecrets(sim.Path("keys")); err != nil {
		sim.t.Fatal(err)
	}
}

// eachAgent calls f for all agents at the same time, and waits for the calls.
func (sim *simulation) eachAgent(f func(*agent)) {
	var calls sync.WaitGroup
	for _, a := range sim.agents {
		calls.Go(func() { f(a) })
	}
	calls.Wait()
}

// stop ends all processes. The bubble fails if a goroutine remains afterward.
func (sim *simulation) stop() {
	sim.notef("PHASE the agents stop")
	sim.eachAgent((*agent).retire)
	sim.proxy.process.Kill()
	time.Sleep(time.Minute)
}
