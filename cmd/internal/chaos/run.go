package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// Defaults and limits of Options.
const (
	DefaultLocks   = 3
	DefaultWorkers = 2 // at each node
	MaxWorkers     = 64
	MaxLocks       = 1000
)

// ErrInterrupted says that the context ended before the run did.
var ErrInterrupted = errors.New("chaos: interrupted: there is no verdict")

// Options say what [Run] does.
type Options struct {
	For     time.Duration // of the faults, at least 8 TTL; healing and the end come on top
	TTL     time.Duration // T of the cluster
	Seed    uint64        // decides the plan and what workers draw
	Kinds   []Kind        // of faults; nil: all
	Workers int           // at each node; 0: DefaultWorkers
	Locks   int           // that they fight for; 0: DefaultLocks
	RTT     time.Duration // between all nodes, all the time; at most TTL/20
	// Kept adds a lock that one worker at a time takes again and again, and the others now and then, so
	// that nodes keep it between their callers. The target's leases must then be [RequestLease]s.
	Kept bool
	// Settle is for how long a node must have run without its quarantine, and two
	// have reached each other, before they count as part of a connected majority. 0:
	// TTL/2. Negative: not at all. The protocol promises a lock within 2.5 TTL.
	Settle time.Duration
	// Note, when it is not nil, is told in one line each what happens, at a time since
	// the begin of the plan. It is called by one goroutine at a time.
	Note func(at time.Duration, text string)
}

// Validate reports what is wrong with the workers, locks and the round trip; what
// concerns the plan, NewPlan does.
func (o *Options) Validate() error { return o.complete().check() }

// complete returns o with its defaults.
func (o *Options) complete() *Options {
	c := *o
	o = &c
	if o.Workers == 0 {
		o.Workers = DefaultWorkers
	}
	if o.Locks == 0 {
		o.Locks = DefaultLocks
	}
	if o.Settle == 0 {
		o.Settle = o.TTL / 2
	}
	o.Settle = max(0, o.Settle)
	return o
}

func (o *Options) check() error {
	var errs []error
	if o.Workers < 1 || o.Workers > MaxWorkers {
		errs = append(errs, fmt.Errorf("chaos: %d workers at each node: choose 1 to %d", o.Workers, MaxWorkers))
	}
	if o.Locks < 1 || o.Locks > MaxLocks {
		errs = append(errs, fmt.Errorf("chaos: %d locks: choose 1 to %d", o.Locks, MaxLocks))
	}
	if o.RTT < 0 || o.RTT > o.TTL/20 {
		errs = append(errs, fmt.Errorf("chaos: a round trip of %v does not go with leases of %v: choose at most %v", o.RTT, o.TTL, o.TTL/20))
	}
	return errors.Join(errs...)
}

// run is one run. What mu guards is the judges' and the books'.
type run struct {
	Options

	target  Target
	plan    *Plan
	ttl     time.Duration
	locks   []string
	workers []*worker
	begun   time.Duration // when the plan began
	healed  atomic.Int64  // when all was healed, 0 before
	reused  atomic.Uint64 // holds of keptLock by the request of the hold before
	cancel  context.CancelCauseFunc

	mu       sync.Mutex
	judges   map[string]*Judge
	services *services
	picture  *picture
	troubles map[string]int // what workers were told instead of a lock
	meetings []string       // the first overlaps
}

// Run hurts the target as the options say while workers fight for its locks, and
// reports what it saw. It starts all nodes, which must not run, and leaves them
// running when it returns a report. It blocks for Options.For and some TTL more. The
// report's Err is the verdict; Run's own error says that there is none: the options
// were wrong, the target could not do what it was told, or ErrInterrupted.
func Run(ctx context.Context, target Target, o Options) (*Report, error) {
	o = *o.complete()
	if err := o.check(); err != nil {
		return nil, err
	}
	plan, err := NewPlan(PlanOptions{Nodes: target.Nodes(), For: o.For, TTL: o.TTL, Seed: o.Seed, Kinds: o.Kinds})
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	report, err := newRun(target, o, plan, cancel).conduct(running)
	switch {
	case err == nil:
		return report, nil
	case ctx.Err() != nil:
		return nil, ErrInterrupted
	case running.Err() != nil:
		return nil, context.Cause(running)
	}
	return nil, err
}

func newRun(target Target, o Options, plan *Plan, cancel context.CancelCauseFunc) *run {
	r := &run{
		Options: o, target: target, plan: plan, ttl: o.TTL, cancel: cancel,
		judges: make(map[string]*Judge), troubles: make(map[string]int),
	}
	for i := range o.Locks {
		r.locks = append(r.locks, fmt.Sprintf("chaos-%d", i+1))
	}
	if o.Kept {
		r.locks = append([]string{keptLock}, r.locks...) // first: faults aim at its holder
	}
	for _, lock := range r.locks {
		r.judges[lock] = NewJudge(func(h Hold) { r.over(lock, h) })
	}
	for range o.Workers {
		for _, node := range plan.Nodes {
			n := len(r.workers)
			r.workers = append(r.workers, &worker{run: r, number: n, node: node, rand: rand.New(rand.NewPCG(o.Seed, uint64(n)+1))})
		}
	}
	return r
}

// conduct is the run from the first start to the report.
func (r *run) conduct(ctx context.Context) (*Report, error) {
	faults := r.target.Faults()
	base := dmutextest.Link{Delay: r.RTT / 2}
	faults.SetAll(func(_, _ string) dmutextest.Link { return base })
	for _, node := range r.plan.Nodes {
		if err := r.target.Start(ctx, node); err != nil {
			return nil, fmt.Errorf("chaos: start %s: %w", node, err)
		}
	}
	r.begun = r.target.Now() + r.ttl*6/5 // their quarantine
	r.services, r.picture = newServices(r.begun), newPicture(r.plan.Nodes, r.locks, r.begun, r.For)
	injector := newInjector(r, base)
	var working sync.WaitGroup
	work, stop := context.WithCancel(ctx)
	defer working.Wait()
	defer stop()
	for _, w := range r.workers {
		working.Go(func() { w.work(work) })
	}
	if err := injector.play(ctx); err != nil {
		return nil, err
	}
	heal := r.heal(ctx)
	stop()
	working.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	injector.weather.advance(r.begun + r.For)
	report := r.report(injector, heal)
	return report, r.measure(ctx, report)
}

// heal waits until each worker has had a lock since all is healed.
func (r *run) heal(ctx context.Context) Healing {
	r.healed.Store(int64(r.target.Now()))
	perLock := time.Duration(len(r.workers)/r.Locks + 1)
	bound := 9*r.ttl + perLock*(r.ttl/50+4*r.RTT)
	h := Healing{BoundMS: ms(bound)}
	r.note("all healed: each of %d workers has to get a lock within %.1f s", len(r.workers), bound.Seconds())
	tick := time.NewTicker(r.ttl / 32)
	defer tick.Stop()
	for ctx.Err() == nil {
		h.LongestMS, h.Stuck = r.served()
		if len(h.Stuck) == 0 || r.target.Now() > time.Duration(r.healed.Load())+bound {
			break
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	return h
}

// served returns the longest wait since all was healed, and who still waits.
func (r *run) served() (longestMS float64, stuck []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stuck = []string{} // not null in JSON
	var longest time.Duration
	for _, w := range r.workers {
		longest = max(longest, w.longest)
		if w.longest == 0 {
			stuck = append(stuck, fmt.Sprintf("worker %d at %s", w.number, w.node))
		}
	}
	return ms(longest), stuck
}

// calm reports whether all is healed.
func (r *run) calm() bool { return r.healed.Load() != 0 }

func (r *run) note(format string, args ...any) {
	if r.Note != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.Note(r.target.Now()-r.begun, fmt.Sprintf(format, args...))
	}
}

// enter tells the judge. It reports false when the judge cannot take it.
func (r *run) enter(w *worker, lock string, h Hold) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	h.Entered = r.target.Now()
	var err error
	if r.judged(w, lock, func(j *Judge) { err = j.Enter(h) }); err != nil {
		r.cancel(fmt.Errorf("chaos: no verdict: %w", err))
		return false
	}
	w.had = h.Had
	if healed := time.Duration(r.healed.Load()); healed != 0 && w.longest == 0 {
		w.longest = max(1, h.Had-max(h.Call, healed))
	}
	return true
}

func (r *run) renew(w *worker, lock string, deadline time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.judged(w, lock, func(j *Judge) { j.Renew(w.number, w.seq, deadline) })
}

func (r *run) token(w *worker, lock string, token uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.judges[lock].Token(w.number, w.seq, token)
}

func (r *run) leave(w *worker, lock string, lease Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.judged(w, lock, func(j *Judge) {
		// The deadline first: what comes later cannot have let anybody in by now.
		if err := j.Leave(w.number, w.seq, lease.Deadline(), r.target.Now()); err != nil {
			r.cancel(fmt.Errorf("chaos: no verdict: %w", err))
		}
	})
}

func (r *run) judged(w *worker, lock string, tell func(*Judge)) {
	j := r.judges[lock]
	before := j.Counts().Overlaps
	tell(j)
	if j.Counts().Overlaps > before {
		r.met(lock, w)
	}
}

// met keeps the first overlaps in words.
func (r *run) met(lock string, w *worker) {
	const most = 10
	if len(r.meetings) >= most {
		return
	}
	at := r.target.Now() - r.begun
	text := fmt.Sprintf("at %.3f s worker %d at %s had %s while another had it", at.Seconds(), w.number, w.node, lock)
	r.meetings = append(r.meetings, text)
	if r.Note != nil {
		r.Note(at, "OVERLAP: "+text)
	}
}

// over keeps the books on a hold that is over.
func (r *run) over(lock string, h Hold) {
	r.services.held(h.Entered, h.Over)
	r.picture.hold(r.workers[h.Process].node, lock, h.Entered, h.Over)
}

// troubled counts what a worker was told instead of a lock.
func (r *run) troubled(err error) {
	const most, length = 20, 160
	text := err.Error()
	text = text[:min(len(text), length)]
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.troubles[text]; !known && len(r.troubles) >= most {
		text = "others"
	}
	r.troubles[text]++
}

// holder returns a node at which a lock is held.
func (r *run) holder() (string, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, lock := range r.locks {
		for _, number := range r.judges[lock].Holders() {
			return r.workers[number].node, true
		}
	}
	return "", false
}

// worker wants one lock after the other at one node, again and again.
type worker struct {
	run     *run
	number  int
	node    string
	rand    *rand.Rand
	seq     uint64
	visitAt time.Duration // when it next wants keptLock
	request string        // of its last hold

	// Guarded by the run's mutex.
	had     time.Duration // when it last got a lock
	longest time.Duration // its longest wait from the healing on
}

// work goes on until ctx ends.
func (w *worker) work(ctx context.Context) {
	for ctx.Err() == nil {
		lock := w.nextLock()
		call := w.run.target.Now()
		lease, err := w.acquire(ctx, lock)
		switch {
		case err == nil:
			w.countReuse(lock, lease)
			w.hold(ctx, lock, call, lease)
			w.pause(ctx, 0, w.run.ttl/32)
		case ctx.Err() == nil:
			w.run.troubled(err)
			w.pause(ctx, w.run.ttl/64, w.run.ttl/8)
		}
	}
}

// keptLock is the lock of Options.Kept.
const keptLock = "chaos-kept"

// nextLock draws a lock. Nodes take turns of 8 T with keptLock, and one of the others visits it about each 4 T.
// Only their first workers do: a second one could get it by a local hand-over, which would count as kept.
func (w *worker) nextLock() string {
	r, nodes := w.run, time.Duration(len(w.run.plan.Nodes))
	now := r.target.Now()
	if r.Kept && w.number < len(r.plan.Nodes) && (int(now/(8*r.ttl)%nodes) == w.number || now >= w.visitAt) {
		w.visitAt = now + w.between(0, 8*r.ttl*nodes)
		return keptLock
	}
	return r.locks[len(r.locks)-r.Locks+w.rand.IntN(r.Locks)]
}

func (w *worker) countReuse(lock string, lease Lease) {
	if l, ok := lease.(RequestLease); ok && lock == keptLock {
		if l.Request() == w.request {
			w.run.reused.Add(1)
		}
		w.request = l.Request()
	}
}

// acquire waits for the lock, and now and then gives up early: what was asked for
// and is not wanted any longer must not stay.
func (w *worker) acquire(ctx context.Context, lock string) (Lease, error) {
	if w.run.calm() || w.rand.IntN(10) > 0 {
		return w.run.target.Acquire(ctx, w.node, lock)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, w.between(w.run.ttl/50, w.run.ttl), errImpatient)
	defer cancel()
	lease, err := w.run.target.Acquire(ctx, w.node, lock)
	if err != nil && errors.Is(context.Cause(ctx), errImpatient) {
		err = errImpatient
	}
	return lease, err
}

// errImpatient says that a worker gave up by itself.
var errImpatient = errors.New("gave up waiting")

// hold is one time inside the lock. The judge is told inside the hold of the enter
// and of the leave.
func (w *worker) hold(ctx context.Context, lock string, call time.Duration, lease Lease) {
	defer lease.Release()
	now := w.run.target.Now
	w.seq++
	h := Hold{Process: w.number, Seq: w.seq, Call: call, Had: now(), Deadline: lease.Deadline()}
	if h.Had >= w.end(lease) || !w.run.enter(w, lock, h) {
		return
	}
	defer func() { w.run.leave(w, lock, lease) }()
	until := h.Had + w.workTime()
	patience := until + w.run.ttl/8 // for the token
	told := uint64(0)
	for {
		if token := lease.Token(); token != told {
			w.run.token(w, lock, token)
			told = token
		}
		at := now()
		if at >= w.end(lease) || at >= until && (told != 0 || at >= patience) || ctx.Err() != nil {
			return
		}
		w.run.renew(w, lock, lease.Deadline())
		left := w.run.ttl / 16
		if until > at {
			left = min(left, until-at)
		} else {
			left = min(left, time.Millisecond)
		}
		if !w.wait(ctx, left, lease.Lost()) {
			return
		}
	}
}

// end is when the worker must be out: by its own clock, and a margin before the
// deadline that it was told, as dmutex lock does.
func (w *worker) end(lease Lease) time.Duration { return lease.Deadline() - w.run.ttl/12 }

// workTime draws how long the work takes: mostly short, now and then longer than T.
func (w *worker) workTime() time.Duration {
	ttl := w.run.ttl
	switch n := w.rand.IntN(60); {
	case w.run.calm() || n > 8:
		return w.between(ttl/1000, ttl/50)
	case n > 0:
		return w.between(ttl/20, ttl/2)
	default:
		return w.between(ttl/2, 2*ttl)
	}
}

func (w *worker) between(low, high time.Duration) time.Duration {
	return low + time.Duration(w.rand.Int64N(int64(high-low)+1))
}

func (w *worker) pause(ctx context.Context, low, high time.Duration) {
	w.wait(ctx, w.between(low, high), nil)
}

// wait reports whether nothing has ended it early.
func (w *worker) wait(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-early:
	case <-ctx.Done():
	}
	return false
}
