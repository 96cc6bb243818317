package dmutex

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node/lab/testseed"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/node/membership"
)

var initSeeds = flag.Int("init-seeds", testsize.Of(2, 6), "the number of seeds of TestInitNeverFoundsTwoClusters")

// Calls of Init on any members race with wipes, crashes, partitions and full disks. The checker
// reads the state directories before each step, so it sees every cluster that has ever existed:
//
//   - No two directories ever hold different clusters.
//   - A cluster exists only if a call of Init ran after the latest wipe of each of its founders.
//
// A member that knows a cluster must be wiped before it can be a founder. A second cluster
// therefore needs a call of Init after the wipe of every member that knew the first one.
func TestInitNeverFoundsTwoClusters(t *testing.T) {
	first := testseed.New(t)
	var total foundingCounts
	for seed := first; seed < first+uint64(*initSeeds) && !t.Failed(); seed++ {
		runCluster(t, options{}, func(_ *testing.T, cl *cluster) { newFoundings(cl, seed, &total).run() })
	}
	t.Logf("%d seeds from %d: %+v", *initSeeds, first, total)
}

// foundingCounts shows what the runs have reached.
type foundingCounts struct {
	Calls, Clusters int
	// Later counts the clusters that were not the first of their run. Unfinished counts those of them
	// with a founder that was not wiped, because it had never learned of the previous cluster.
	Later, Unfinished int
}

// foundings is one run of TestInitNeverFoundsTwoClusters.
type foundings struct {
	*cluster

	seed      uint64
	random    *rand.Rand
	names     string
	roundTrip time.Duration
	counts    *foundingCounts
	trace     []string

	wiped    map[string]time.Time // when each member last got an empty directory
	created  map[uint64]time.Time // the value of wiped for each directory ID
	founders sync.Map             // the voters of each proposal, by the ID of its cluster
	clusters map[uint64]bool      // the committed clusters
	previous []membership.Voter   // the founders of the latest cluster

	calls    sync.WaitGroup
	mu       sync.Mutex
	running  int       // the number of calls of Init
	lastCall time.Time // when a call last returned
}

func newFoundings(cl *cluster, seed uint64, counts *foundingCounts) *foundings {
	f := &foundings{
		cluster: cl, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), counts: counts,
		wiped: make(map[string]time.Time), created: make(map[uint64]time.Time),
		clusters: make(map[uint64]bool),
	}
	f.names = []string{"abc", "abcde"}[f.random.IntN(2)]
	delay := time.Millisecond + f.upTo(150*time.Millisecond)
	f.roundTrip = 2 * delay
	cl.net.SetAll(testbed.Link{Delay: delay, Jitter: delay / 2})
	return f
}

func (f *foundings) upTo(d time.Duration) time.Duration {
	return time.Duration(f.random.Int64N(int64(d)))
}

func (f *foundings) anyMember() string { return letters(f.names)[f.random.IntN(len(f.names))] }

// anyTime returns a time within a founding, or one in which a startup wait can end.
func (f *foundings) anyTime() time.Duration {
	return f.upTo([]time.Duration{f.roundTrip, 2 * f.roundTrip, 3 * f.ttl}[f.random.IntN(3)])
}

func (f *foundings) failf(format string, args ...any) {
	f.t.Errorf("seed %d: %s\n%s\nreplay: TEST_SEED=%[1]d go test ./dmutex -run TestInitNeverFoundsTwoClusters -init-seeds 1",
		f.seed, fmt.Sprintf(format, args...), strings.Join(f.trace, "\n"))
}

func (f *foundings) notef(format string, args ...any) {
	f.trace = append(f.trace, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

func (f *foundings) run() {
	f.restart(f.names, true)
	for i := 0; i < 40 && !f.t.Failed(); i++ {
		time.Sleep(f.anyTime())
		f.check()
		f.act()
	}
	f.repair()
	f.calls.Wait()
	time.Sleep(2 * f.ttl) // A permission that has outlived its call would now found a cluster.
	f.check()
	for _, name := range letters(f.names) {
		f.call(name, 20*f.ttl)
	}
	f.calls.Wait()
	f.check()
	for _, name := range letters(f.names) {
		if f.clusterOf(name) == "" {
			f.failf("without faults, Init on all members leaves %s without a cluster: %v", name, f.at(name).Ready())
		}
	}
}

// act takes a random step.
func (f *foundings) act() {
	name := f.anyMember()
	switch n := f.random.IntN(20); {
	case n < 6:
		f.call(name, f.anyTime())
	case n < 7:
		for _, name := range letters(f.names) {
			f.call(name, f.anyTime())
		}
	case n < 10:
		f.restart(name, true)
	case n < 12:
		f.restart(f.names, true)
	case n < 13:
		f.restart(name, false)
	case n < 14:
		f.apply("cut", name)
	case n < 15:
		other := f.anyMember()
		f.notef("cut the link from %s to %s", name, other)
		f.net.SetCut(name, other, name != other)
	case n < 16:
		f.apply("fill", name)
	default:
		f.repair()
	}
}

func (f *foundings) apply(verb, name string) {
	f.notef("%s %s", verb, name)
	if err := f.step(verb, name, f.names); err != nil {
		f.failf("%s %s: %v", verb, name, err)
	}
}

// repair ends all partitions, and frees all disks.
func (f *foundings) repair() {
	f.notef("repair")
	f.split(f.names, f.names, false)
	for _, name := range letters(f.names) {
		f.net.SetOffline(name, false)
		f.memory(name).SetFull(false)
	}
}

// restart kills members, and starts them again.
func (f *foundings) restart(names string, wipe bool) {
	for _, name := range letters(names) {
		if f.at(name) != nil {
			f.apply("kill", name)
		}
	}
	f.check()
	for _, name := range letters(names) {
		f.memory(name).SetFull(false)
		if wipe {
			f.notef("wipe %s", name)
			f.memory(name).Wipe()
			f.wiped[name] = time.Now()
		}
		f.launch(name)
	}
}

// launch starts a member. Before each operation on its disk, it records the founders in the state
// file, which later versions of the configuration replace.
func (f *foundings) launch(name string) {
	f.notef("run %s", name)
	disk := f.disk(name)
	f.start(name, func(c *Config) {
		f.settings("run", name, f.names)(c)
		c.inputs().Disk = withFault(disk, func(string, string) error {
			if state, _ := statedir.Peek(disk, name); state != nil {
				f.noteFounders(state.Membership.Configuration)
			}
			return nil
		})
	})
}

func (f *foundings) noteFounders(c *membership.Configuration) {
	if c != nil && c.Version <= 1 {
		f.founders.Store(c.Cluster, c.Voters)
	}
}

// call starts a call of Init that ends by its deadline, or is canceled.
func (f *foundings) call(name string, limit time.Duration) {
	f.notef("Init on %s for %v", name, limit)
	f.counts.Calls++
	ctx, cancel := context.WithCancel(f.t.Context())
	if f.random.IntN(2) == 0 {
		time.AfterFunc(limit, cancel)
		limit *= 2
	}
	n := f.at(name)
	f.countCall(1)
	f.calls.Go(func() {
		defer f.countCall(-1)
		defer cancel()
		ctx, stop := context.WithTimeout(ctx, limit)
		defer stop()
		_ = n.Init(ctx)
	})
}

func (f *foundings) countCall(change int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running += change
	f.lastCall = time.Now()
}

// calledAfter reports whether a call of Init has run after the given time.
func (f *foundings) calledAfter(t time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.running > 0 || f.lastCall.After(t)
}

// check reads all state directories.
func (f *foundings) check() {
	synctest.Wait()
	known := make(map[uint64]bool)
	for _, name := range letters(f.names) {
		state, err := statedir.Peek(f.disk(name), name)
		if err != nil {
			f.failf("read the state of %s: %v", name, err)
		}
		if state == nil {
			continue
		}
		f.created[state.Membership.Directory] = f.wiped[name]
		if c := state.Membership.Configuration; c.Committed() {
			f.noteFounders(c)
			known[c.Cluster] = true
		}
	}
	if len(known) > 1 {
		f.failf("the directories hold %d clusters", len(known))
	}
	for id := range known {
		if !f.clusters[id] {
			f.checkNew(id)
		}
	}
}

// checkNew checks a cluster that no directory has held before.
func (f *foundings) checkNew(id uint64) {
	f.notef("the cluster %x exists", id)
	stored, _ := f.founders.Load(id)
	founders, ok := stored.([]membership.Voter)
	if !ok {
		f.failf("the founders of the cluster %x are unknown", id)
	}
	for _, v := range founders {
		if !f.calledAfter(f.created[v.Directory]) {
			f.failf("the cluster %x was founded without a call of Init after the wipe of %s", id, v.Name)
		}
	}
	f.counts.Clusters++
	if len(f.clusters) > 0 {
		f.counts.Later++
	}
	notWiped := func(v membership.Voter) bool { return f.created[v.Directory].Equal(f.wiped[v.Name]) }
	if slices.ContainsFunc(f.previous, notWiped) {
		f.counts.Unfinished++
	}
	f.clusters[id] = true
	f.previous = founders
}
