//go:build linux

package stack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	ttl         = 3 * time.Second // The usual lease TTL of the members.
	shortTTL    = time.Second     // The members never have a lease TTL as short as this.
	callerCount = 6
	clientNode  = "edge" // The name of the node that is not a member.
	apiToken    = "0123456789abcdef0123456789abcdef"

	// workTime is how long callers work while faults come and go.
	workTime = 20 * time.Second
	// settleTime is how long a state must last to count as stable.
	settleTime = 5 * ttl
	// healTime exceeds the time for which TCP can delay data.
	healTime = 30 * time.Second
	// virtualTimeLimit ends a run in which a call never returns.
	virtualTimeLimit = 15 * time.Minute
)

// world is one run of the simulation.
type world struct {
	*trace

	t       *testing.T
	ctx     context.Context // It lasts as long as the run.
	dir     string          // The directory of the configuration files.
	net     *lab.TCPNetwork
	members []string
	// roundTrip is the longest round trip of a link without faults, including the work at its ends.
	roundTrip time.Duration
	// graceShare is the longest --grace as a fraction of the lease's TTL.
	graceShare float64
	agents     []*agent // The members, and sometimes a client node.
	callers    []*caller
	proxy      *httpProxy
	apiConns   int // The limit of each agent's connections.

	settings settings
	nemesis  nemesis
	leases   leaseChecker
	values   valueChecker
	jobs     jobChecker
	handoffs handoffChecker
}

// run goes through the phases of a simulation.
func (w *world) run() {
	defer w.stop()
	if !w.boot() {
		return
	}

	w.notef("PHASE callers work while faults come and go")
	end := time.Now().Add(workTime)
	var callers sync.WaitGroup
	for _, c := range w.callers {
		callers.Go(func() { c.work(end) })
	}
	w.injectFaults(end)
	callers.Wait()

	w.notef("PHASE the remaining faults are frozen")
	time.Sleep(settleTime)
	longRest := w.enables(restingClient) && w.enables("long rest")
	if longRest {
		w.clientAgent().checkRestedReadiness()
	}
	w.checkStatus(false)
	w.stopAllThatMay()

	w.notef("PHASE all faults are healed")
	w.heal()
	time.Sleep(healTime)
	w.checkConservation()
	w.checkStatus(true)
	w.checkAllMayStop()
	w.checkValues()
	w.retryWithoutFaults()
	w.succeedWithoutFaults()
	w.endAttemptsWithoutFaults()
	w.handOffWithoutFaults()
	w.revokeWithoutFaults()
	w.competeOverSlowLinks()
	w.crashMajorityWithoutFaults()
	w.expireWithoutFaults()
	if longRest {
		w.notef("PHASE the client rests")
		w.clientAgent().checkRest()
		w.clientAgent().checkPartitionDuringRest()
	}
	w.letDaysPass()
	w.letMidnightPass()
}

func newWorld(t *testing.T, tr *trace, dir string) *world {
	tr.began = time.Now()
	w := &world{trace: tr, t: t, ctx: t.Context(), dir: dir, apiConns: maxConns}
	w.settings.ttl = ttl
	w.leases.world = w
	w.handoffs.world = w
	w.nemesis.healed = make(chan struct{})
	w.nemesis.cuts = make(map[[2]string]int)
	w.nemesis.disks = make(map[*agent]bool)
	d := w.random("world")
	w.members = numbered("n", pick(d, 3, 3, 5))
	nodes := slices.Clone(w.members)
	if w.enables("client node") || w.enables(restingClient) {
		nodes = append(nodes, clientNode)
	}
	callers := numbered("c", callerCount)
	w.net = lab.NewTCPNetwork(w.seed, slices.Concat(nodes, callers, []string{"proxy"})...)
	delay := d.between(100*time.Microsecond, 30*time.Millisecond)
	w.net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: delay, Jitter: delay / 2} })
	w.roundTrip = 3 * delay
	if w.enables("busy machines") {
		w.roundTrip += 4 * busyTime
	}
	w.skewClocks(slices.Concat(nodes, callers))
	for _, name := range nodes {
		w.agents = append(w.agents, newAgent(w, name))
	}
	w.setLimits(w.drawLimits())
	w.proxy = newProxy(w)
	for _, name := range callers {
		w.callers = append(w.callers, newCaller(w, name))
	}
	w.notef("nodes %v, delay %v", nodes, delay)
	return w
}

// drawLimits returns limits that the callers can reach in one run.
func (w *world) drawLimits() (limits lab.Limits) {
	if w.enables("small limits") {
		limits = lab.Limits{Calls: 8, Queue: 2, Grants: 2, Tokens: 4}
	}
	if w.enables("few marks") {
		limits.Marks = pick(w.random("marks"), 1, 4, 16)
	}
	limits.Values = maxValues
	limits.ClockError = clockError
	return limits
}

// setLimits sets the limits of the agents, and of the nodes that callers embed.
func (w *world) setLimits(limits lab.Limits) {
	for _, name := range append(w.nodesBesides(nil), remoteMachines()...) {
		w.net.Machine(name).Limits = limits
	}
}

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i+1))
	}
	return names
}

// clockRate returns the rate of a machine's clock. The extremes are the default of max-clock-drift.
func (w *world) clockRate(machine string) float64 {
	if !w.enables("drift") {
		return 1
	}
	return pick(w.random("clock", machine), 0.9, 1, 1.1)
}

// boot founds the cluster, and reports whether all agents have become ready.
func (w *world) boot() bool {
	if w.enables("tls") {
		w.makeSecrets()
	}
	w.editSettings(func(s *settings) {
		s.tokens = make(map[string]string)
		for _, c := range w.callers {
			s.tokens[c.name] = c.token
		}
	})
	for _, a := range w.agents {
		go a.supervise()
	}
	began := time.Now()
	limit := 4 * w.membersTTL()
	if !w.found(limit) {
		return false
	}
	for deadline := began.Add(limit); slices.ContainsFunc(w.agents, (*agent).isStarting); {
		if time.Now().After(deadline) {
			w.foundf("liveness: a new cluster does not become ready", "after %v", limit)
			return false
		}
		time.Sleep(ttl / 8)
	}
	w.graceShare = w.askForGraceShare()
	return true
}

// found runs "dmutex init" on one member and on some other agents at once, and reports whether all
// of these commands have succeeded with the same cluster.
func (w *world) found(limit time.Duration) bool {
	first := pick(w.random("init"), w.members...)
	var mu sync.Mutex
	clusters := make(map[string]bool)
	founded := false
	failed := false
	w.eachAgent(func(a *agent) {
		if a.name != first && pick(w.random("init", a.name), false, true) {
			return
		}
		status, output := a.command("init", "--wait", limit.String())
		mu.Lock()
		defer mu.Unlock()
		if status != 0 {
			failed = true
			w.foundf("liveness: a new cluster does not become ready", "init on %s: %s", a.name, output)
		}
		clusters[regexp.MustCompile(`the cluster [0-9a-f]{16}`).FindString(output)] = true
		founded = founded || strings.Contains(output, "founded the cluster")
	})
	if !failed && (len(clusters) != 1 || !founded) {
		w.foundf("agent: init does not report one new cluster", "%v, founded: %t", clusters, founded)
	}
	return !failed
}

func (w *world) makeSecrets() {
	if _, err := keygen.MakeSecrets(w.path("keys")); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

// writeFile replaces a file atomically, because an agent may be reading it.
func (w *world) writeFile(name, text string) {
	err := os.WriteFile(w.path(name+".next"), []byte(text), 0o600)
	if err == nil {
		err = os.Rename(w.path(name+".next"), w.path(name))
	}
	if err != nil {
		w.t.Error(err)
	}
}

// eachAgent calls f for all agents at the same time, and waits for the calls.
func (w *world) eachAgent(f func(*agent)) {
	var calls sync.WaitGroup
	for _, a := range w.agents {
		calls.Go(func() { f(a) })
	}
	calls.Wait()
}

// stop ends all processes. The bubble fails if a goroutine remains afterward.
func (w *world) stop() {
	w.notef("PHASE the agents stop")
	w.eachAgent((*agent).retire)
	w.proxy.process.Kill()
	time.Sleep(time.Minute)
}
