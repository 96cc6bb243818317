package chaos

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/x/async"
)

// These constants describe the locks that the workers use if Options.Agent is set.
const (
	sharedLock     = "chaos-shared"
	semaphoreLock  = "chaos-semaphore"
	semaphoreLimit = 2
	companionLock  = "chaos-companion" // It is acquired only together with sharedLock.
	// finalTimeout is the number of lease TTLs that each check after the faults may take.
	finalTimeout = 3
)

// mixed runs readers, writers, callers of a semaphore, callers of LockAll and observers, and
// records their leases.
type mixed struct {
	run *run

	mu      sync.Mutex
	leases  map[string][]mixedLease // By lock name.
	sets    int                     // The number of calls that acquired two locks.
	changes int                     // The number of results that the observers received.
	shown   map[string]string       // The label of the holder that each node's observer shows.
}

// mixedLease is a lease of any kind that has ended.
type mixedLease struct {
	Finished
	shared bool
	slot   int
}

// mixedCalls returns the calls that the workers choose from, as arguments of LockAll.
func mixedCalls() []map[string]client.Options {
	reader := client.Options{Shared: true}
	writer := client.Options{PrefetchToken: true}
	return []map[string]client.Options{
		{sharedLock: reader},
		{sharedLock: writer},
		{semaphoreLock: {Limit: semaphoreLimit, PrefetchToken: true}},
		{semaphoreLock: {Limit: semaphoreLimit, PrefetchToken: true}},
		{semaphoreLock: writer},
		{sharedLock: reader, companionLock: writer},
	}
}

// work makes random calls through one node until ctx is done.
func (m *mixed) work(ctx context.Context, node string, random *rand.Rand) {
	ttl := int64(m.run.TTL)
	calls := mixedCalls()
	for async.Sleep(ctx, time.Duration(random.Int64N(ttl/16))) {
		work := time.Duration(random.Int64N(ttl / 8))
		if random.IntN(30) == 0 {
			work = time.Duration(random.Int64N(2 * ttl))
		}
		// Some calls are canceled while they wait.
		wait, cancel := context.WithTimeout(ctx, time.Duration(random.Int64N(8*ttl)))
		call := calls[random.IntN(len(calls))]
		leases, err := m.run.Agent(node).LockAll(wait, call)
		cancel()
		if err == nil {
			m.hold(ctx, call, leases, work)
		}
	}
}

// hold works under leases for a time, records them, and releases them. Like [worker.hold], it
// records only a part of the time in which they were held.
func (m *mixed) hold(ctx context.Context, call map[string]client.Options, leases client.Leases, work time.Duration) {
	defer m.release(ctx, leases)
	acquired := m.run.target.Now()
	held, cancel := context.WithTimeout(leases.Context(), work)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	tokens := make([]uint64, len(leases))
	for i, l := range leases {
		tokens[i], _ = l.Token(held) // The token remains 0 for a reader, or if the work ends first.
	}
	<-held.Done()
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, l := range leases {
		if ended := min(l.Deadline(), m.run.target.Now()); acquired < ended {
			lease := mixedLease{Finished{acquired, ended, tokens[i]}, call[l.Name()].Shared, l.Slot()}
			m.leases[l.Name()] = append(m.leases[l.Name()], lease)
		}
	}
	m.sets += len(leases) - 1
}

// release unlocks leases. If the agent does not respond, they expire.
func (m *mixed) release(ctx context.Context, leases client.Leases) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.run.TTL/4)
	defer cancel()
	_ = leases.Unlock(ctx)
}

// startObservers starts an observer on each node if Options.Agent is set. The result stops the
// observers and waits for them.
func (m *mixed) startObservers(ctx context.Context) (stop func()) {
	var observers sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	for _, node := range m.run.plan.Nodes {
		if m.run.Agent != nil {
			observers.Go(func() { m.observe(ctx, node) })
		}
	}
	return func() {
		cancel()
		observers.Wait()
	}
}

// observe watches the shared lock through one node until ctx is done.
func (m *mixed) observe(ctx context.Context, node string) {
	for holders, err := range m.run.Agent(node).Watch(ctx, sharedLock) {
		m.mu.Lock()
		m.changes++
		m.shown[node] = ""
		if err == nil && len(holders) == 1 {
			m.shown[node] = holders[0].Label
		}
		m.mu.Unlock()
	}
}

// checkRecovery checks that every kind of call succeeds on every node, and that every observer
// finds a new holder. The workers and the faults must have stopped, and the observers must still
// run.
func (m *mixed) checkRecovery(ctx context.Context, report *Report) {
	const label = "the last holder"
	for _, node := range m.run.plan.Nodes {
		observed := map[string]client.Options{sharedLock: {Label: label + " on " + node}}
		for _, call := range append(mixedCalls(), observed) {
			ctx, cancel := context.WithTimeout(ctx, finalTimeout*m.run.TTL)
			leases, err := m.run.Agent(node).LockAll(ctx, call)
			if err != nil {
				report.fail("%s could not acquire %v after the faults: %v", node, slices.Sorted(maps.Keys(call)), err)
			} else if want := call[sharedLock].Label; want != "" && !m.awaitObservers(ctx, want) {
				report.fail("not every observer found %s after the faults", want)
			}
			m.release(ctx, leases)
			cancel()
		}
	}
}

// awaitObservers reports whether all observers show a holder before ctx is done.
func (m *mixed) awaitObservers(ctx context.Context, label string) bool {
	for async.Sleep(ctx, m.run.TTL/64) {
		m.mu.Lock()
		behind := slices.ContainsFunc(m.run.plan.Nodes, func(node string) bool { return m.shown[node] != label })
		m.mu.Unlock()
		if !behind {
			return true
		}
	}
	return false
}

// Mixed describes the leases of a run with Options.Agent.
type Mixed struct {
	Readers int `json:"readers"` // The number of shared leases.
	Writers int `json:"writers"` // The number of exclusive leases of the shared lock.
	Slots   int `json:"slots"`   // The number of leases of the semaphore, including exclusive ones.
	Sets    int `json:"sets"`    // The number of calls that acquired two locks.
	Changes int `json:"changes"` // The number of results that the observers received.
	// The highest number of readers at the same time.
	MostReaders int `json:"most_readers"`
	// The highest number of holders of the semaphore at the same time.
	MostSlots int `json:"most_slots"`
}

// check checks the recorded leases. The workers and the observers must have stopped.
func (m *mixed) check(report *Report) {
	x := &report.Mixed
	x.Slots = len(m.leases[semaphoreLock])
	x.Sets = m.sets
	x.Changes = m.changes
	for _, l := range m.leases[sharedLock] {
		if l.shared {
			x.Readers++
		}
	}
	x.Writers = len(m.leases[sharedLock]) - x.Readers
	most := make(map[string]int)
	for _, lock := range slices.Sorted(maps.Keys(m.leases)) {
		var err error
		if most[lock], err = checkConflicts(m.leases[lock]); err != nil {
			report.fail("%s: %v", lock, err)
		}
	}
	x.MostReaders = most[sharedLock]
	x.MostSlots = most[semaphoreLock]
	switch {
	case x.MostSlots > semaphoreLimit:
		report.fail("%s had %d holders, but its limit is %d", semaphoreLock, x.MostSlots, semaphoreLimit)
	case x.MostSlots < semaphoreLimit || x.MostReaders < 2 || x.Writers == 0 || x.Sets == 0:
		report.fail("there was too little to check: %+v", *x)
	}
}

// excludes reports whether two leases of one lock must not overlap.
func (l mixedLease) excludes(other mixedLease) bool {
	sameSlot := l.slot > 0 && l.slot == other.slot
	return l.isExclusive() || other.isExclusive() || sameSlot
}

func (l mixedLease) isExclusive() bool { return !l.shared && l.slot == 0 }

// checkConflicts returns the highest number of simultaneous leases of one lock. It returns an error
// if two leases overlap that exclude each other, or if the tokens of the lock or of a slot do not
// rise.
func checkConflicts(leases []mixedLease) (most int, err error) {
	slices.SortFunc(leases, func(a, b mixedLease) int { return cmp.Compare(a.Acquired, b.Acquired) })
	var open []mixedLease
	tokens := make(map[int]uint64) // The latest token of each slot.
	for _, l := range leases {
		open = slices.DeleteFunc(open, func(o mixedLease) bool { return o.Ended <= l.Acquired })
		if i := slices.IndexFunc(open, l.excludes); i >= 0 {
			return most, fmt.Errorf("the leases %+v and %+v overlap", open[i], l)
		}
		if l.Token != 0 && l.Token <= tokens[l.slot] {
			return most, fmt.Errorf("the lease %+v follows the token %d", l, tokens[l.slot])
		}
		open = append(open, l)
		tokens[l.slot] = max(tokens[l.slot], l.Token)
		most = max(most, len(open))
	}
	return most, nil
}
