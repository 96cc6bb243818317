package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Typical values and limits of Options.
const (
	DefaultLocks   = 3
	DefaultWorkers = 2
	MaxWorkers     = 64
	MaxLocks       = 1000
)

// ErrInterrupted means that the context was canceled before the run finished.
var ErrInterrupted = errors.New("interrupted before a verdict was reached")

// Options configures [Run]. For, TTL, Seed and Kinds determine the plan.
type Options struct {
	// For is the length of the fault phase. It must be at least 8 lease TTLs.
	For time.Duration
	// TTL is the lease TTL of the cluster.
	TTL time.Duration
	// Seed determines the plan and the random choices of the workers.
	Seed uint64
	// Kinds lists the kinds of faults to inject. Nil selects all kinds.
	Kinds []Kind
	// Workers is the number of workers on each node.
	Workers int
	// Locks is the number of locks for which the workers compete.
	Locks int
	// RTT is a constant round-trip time between all nodes. It must be at most TTL/20.
	RTT time.Duration
	// Cached adds a lock that one worker at a time acquires constantly and the others rarely, so that
	// nodes cache it.
	Cached bool
	// Values adds one worker on each node that increments counters in the values of further locks.
	// The history of each counter must be linearizable.
	Values bool
	// Agent returns the client of a node's agent. If it is not nil, each node gets two further
	// workers, which use shared locks, a semaphore and LockAll, and an observer.
	Agent func(node string) *client.Client
	// Log receives one line for each event, with the time since the start of the fault phase. Calls
	// never overlap. It may be nil.
	Log func(at time.Duration, text string)
}

// Validate checks the workload and the round-trip time. [NewPlan] checks the other options.
func (o *Options) Validate() error {
	var errs []error
	if o.Workers < 1 || o.Workers > MaxWorkers {
		errs = append(errs, fmt.Errorf("%d workers per node are not supported: choose 1 to %d", o.Workers, MaxWorkers))
	}
	if o.Locks < 1 || o.Locks > MaxLocks {
		errs = append(errs, fmt.Errorf("%d locks are not supported: choose 1 to %d", o.Locks, MaxLocks))
	}
	if o.RTT < 0 || o.RTT > o.TTL/20 {
		err := fmt.Errorf("a round trip of %v does not suit a lease TTL of %v: choose 0 to %v", o.RTT, o.TTL, o.TTL/20)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Run starts the target's nodes, injects random faults while workers compete for locks, and checks
// the outcome. It blocks for Options.For plus several lease TTLs, and leaves the nodes running.
//
// The verdict is [Report.Err]. An error from Run means that there is no verdict: the options are
// invalid, the target failed to carry out a fault, or the run was interrupted ([ErrInterrupted]).
func Run(ctx context.Context, target Target, o Options) (*Report, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	plan, err := NewPlan(target.Nodes(), o)
	if err != nil {
		return nil, err
	}
	var locks []string
	if o.Cached {
		locks = append(locks, cachedLock) // It comes first, because faults that aim at a holder use the first lock.
	}
	for i := range o.Locks {
		locks = append(locks, fmt.Sprintf("chaos-%d", i+1))
	}
	r := newRun(target, o, plan, locks)
	stopObservers := r.mixed.startObservers(ctx)
	defer stopObservers()
	report, err := r.execute(ctx)
	if err != nil {
		return nil, err
	}
	r.checkAvailability(report)
	if r.Values {
		r.counters.check(ctx, report)
	}
	if r.Agent != nil {
		r.mixed.checkRecovery(ctx, report)
		stopObservers()
		r.mixed.check(report)
	}
	r.checkLeaks(ctx, report)
	if ctx.Err() != nil {
		return nil, ErrInterrupted
	}
	return report, nil
}

// run is the state of one run.
type run struct {
	Options

	target     Target
	plan       *Plan
	locks      []string
	workers    []*worker
	counters   counters
	mixed      mixed
	injector   *injector
	faultPhase pacing // The pacing until the faults end.

	root     string        // The root of the first lock's quorum tree.
	start    time.Duration // When the fault phase starts.
	healedAt atomic.Int64  // When the fault phase ended, or zero.
	reused   atomic.Uint64 // The number of leases of cachedLock that needed no new request.
	abort    context.CancelCauseFunc

	mu           sync.Mutex          // Guards the fields below.
	checkers     map[string]*checker // By lock name.
	service      *service
	timeline     *timeline
	errors       map[string]int // The errors that Acquire returned, counted by their text.
	firstOverlap string
}

// newRun prepares a run. Faults that aim at a holder or a root use the first of the locks.
func newRun(target Target, o Options, plan *Plan, locks []string) *run {
	if o.Log == nil {
		o.Log = func(time.Duration, string) {}
	}
	r := &run{
		Options:  o,
		target:   target,
		plan:     plan,
		locks:    locks,
		checkers: make(map[string]*checker),
		errors:   make(map[string]int),
	}
	r.faultPhase = stress{r}
	r.counters = counters{run: r, history: make(map[string][]operation)}
	r.mixed = mixed{run: r, leases: make(map[string][]mixedLease), shown: make(map[string]string)}
	for _, lock := range locks {
		r.checkers[lock] = &checker{onEnd: func(in interval) {
			r.service.record(in.entered, in.ended)
			r.timeline.record(r.workers[in.worker].node, lock, in.entered, in.ended)
		}}
	}
	for range o.Workers {
		for _, node := range plan.Nodes {
			n := len(r.workers)
			r.workers = append(r.workers, &worker{
				run:    r,
				number: n,
				node:   node,
				rand:   rand.New(rand.NewPCG(o.Seed, uint64(n)+1)),
			})
		}
	}
	return r
}

// execute carries out the plan, and returns a report of the safety and recovery checks.
func (r *run) execute(parent context.Context) (*Report, error) {
	ctx, abort := context.WithCancelCause(parent)
	defer abort(nil)
	r.abort = abort
	var healing Healing
	if err := r.startCluster(ctx); err != nil {
		abort(err)
	} else {
		healing = r.runWorkload(ctx)
	}
	switch {
	case parent.Err() != nil:
		return nil, ErrInterrupted
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return r.report(healing), nil
}

// startCluster starts all nodes. The fault phase starts when their startup wait has ended.
func (r *run) startCluster(ctx context.Context) error {
	base := lab.Link{Delay: r.RTT / 2}
	if r.RTT > 0 {
		r.target.Faults().SetAll(func(_, _ string) lab.Link { return base })
	}
	if err := r.target.StartAll(ctx); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	var err error
	if r.start, err = r.pacing().startTime(ctx); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	tree, err := r.target.Tree(ctx, r.locks[0])
	if err != nil {
		return fmt.Errorf("read the quorum tree: %w", err)
	}
	r.root = tree[0].Name
	r.notify(Event{Kind: Started, Tree: tree})
	r.service = newService(r.start)
	r.timeline = newTimeline(r.plan.Nodes, r.locks, r.start, r.For)
	r.injector = newInjector(r, base)
	return nil
}

// runWorkload runs the workers during the fault phase and until the cluster has recovered.
func (r *run) runWorkload(ctx context.Context) Healing {
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for _, w := range r.workers {
		workers.Go(func() { w.work(ctx) })
	}
	for i, node := range r.plan.Nodes {
		if r.Values {
			random := rand.New(rand.NewPCG(r.Seed, uint64(len(r.workers)+i)+1))
			workers.Go(func() { r.counters.work(ctx, node, random) })
		}
		for j := 1; j <= 2 && r.Agent != nil; j++ {
			random := rand.New(rand.NewPCG(r.Seed, uint64(len(r.workers)+j*len(r.plan.Nodes)+i)+1))
			workers.Go(func() { r.mixed.work(ctx, node, random) })
		}
	}
	r.injector.play(ctx)
	if ctx.Err() != nil {
		return Healing{}
	}
	return r.awaitRecovery(ctx)
}

// awaitRecovery waits until every worker has received a fencing token since the end of the faults,
// or until the time allowed for that has passed.
func (r *run) awaitRecovery(ctx context.Context) Healing {
	healedAt := r.target.Now()
	r.healedAt.Store(int64(healedAt))
	perLock := time.Duration(len(r.workers)/r.Locks + 1)
	bound := 9*r.TTL + perLock*(r.TTL/50+4*r.RTT)
	r.logf("The faults are over. Each of the %d workers must acquire a lock within %.1f s.",
		len(r.workers), bound.Seconds())
	for {
		longest, stuck := r.recoveryProgress()
		if len(stuck) == 0 || r.target.Now() > healedAt+bound || !async.Sleep(ctx, r.TTL/32) {
			return Healing{LongestMS: milliseconds(longest), BoundMS: milliseconds(bound), Stuck: stuck}
		}
	}
}

// recoveryProgress returns the longest wait since the faults ended, and the workers that still
// wait.
func (r *run) recoveryProgress() (longest time.Duration, stuck []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stuck = []string{} // An empty list must not become null in JSON.
	for _, w := range r.workers {
		longest = max(longest, w.recovery)
		if w.recovery == 0 {
			stuck = append(stuck, fmt.Sprintf("worker %d on %s", w.number, w.node))
		}
	}
	return longest, stuck
}

// healed reports whether the fault phase has ended.
func (r *run) healed() bool { return r.healedAt.Load() != 0 }

// pacing returns the pacing of the current phase.
func (r *run) pacing() pacing {
	if r.healed() {
		return stress{r}
	}
	return r.faultPhase
}

// elapsed returns the time since the start of the fault phase. It is negative before that.
func (r *run) elapsed() time.Duration { return r.target.Now() - r.start }

// enter reports a new lease to the checker. If the checker rejects the report, enter aborts the run
// and returns false.
func (r *run) enter(w *worker, lock string, in interval) bool {
	return r.check(w, lock, func(c *checker) error {
		in.entered = r.target.Now()
		return c.enter(in)
	})
}

// renew reports the current deadline of the worker's lease to the checker.
func (r *run) renew(w *worker, lock string, deadline time.Duration) {
	r.check(w, lock, func(c *checker) error {
		c.renew(w.number, w.seq, deadline)
		return nil
	})
}

// token reports the fencing token of the worker's lease to the checker. The argument called is the
// time at which the worker called Acquire.
func (r *run) token(w *worker, lock string, called time.Duration, token uint64) {
	r.check(w, lock, func(c *checker) error {
		if r.healed() && w.recovery == 0 {
			w.recovery = max(1, r.target.Now()-max(called, time.Duration(r.healedAt.Load())))
		}
		c.token(w.number, w.seq, token)
		return nil
	})
}

// leave reports to the checker that the worker is about to release its lease.
func (r *run) leave(w *worker, lock string, lease Lease) {
	r.check(w, lock, func(c *checker) error {
		// Read the lease's deadline before the clock, so that a renewal that arrives after the
		// work has ended does not extend the reported interval.
		return c.leave(w.number, w.seq, lease.Deadline(), r.target.Now())
	})
}

// check calls update with the lock's checker, and logs any overlap that results. If update fails,
// check aborts the run and returns false.
func (r *run) check(w *worker, lock string, update func(*checker) error) bool {
	const maxLogged = 10
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.checkers[lock]
	before := c.counts.Overlaps
	if err := update(c); err != nil {
		r.abort(fmt.Errorf("no verdict: %w", err))
		return false
	}
	if c.counts.Overlaps > before && before < maxLogged {
		at := r.elapsed()
		text := fmt.Sprintf("at %.3f s, worker %d on %s held %s while another worker held it",
			at.Seconds(), w.number, w.node, lock)
		r.firstOverlap = cmp.Or(r.firstOverlap, text)
		r.Log(at, "OVERLAP: "+text)
	}
	return true
}

// countError counts an error that Acquire returned.
func (r *run) countError(err error) {
	const maxKinds, maxLength = 20, 160
	text := err.Error()
	text = text[:min(len(text), maxLength)]
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.errors[text]; !known && len(r.errors) >= maxKinds {
		text = "other errors"
	}
	r.errors[text]++
}

// holder returns a node on which a lock is held, or an empty string if all locks are free. The
// caller must hold r.mu.
func (r *run) holder() string {
	for _, lock := range r.locks {
		if current := r.checkers[lock].current; len(current) > 0 {
			return r.workers[current[0].worker].node
		}
	}
	return ""
}

// locked calls f while it holds r.mu.
func (r *run) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// logf logs one line. The caller must not hold r.mu.
func (r *run) logf(format string, args ...any) {
	r.locked(func() { r.Log(r.elapsed(), fmt.Sprintf(format, args...)) })
}

// notify reports an event to the pacing of the current phase. The caller must not hold r.mu.
func (r *run) notify(e Event) { r.pacing().notify(e) }
