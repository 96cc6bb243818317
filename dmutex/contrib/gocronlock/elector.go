package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wallclock"
)

const (
	// campaignPause is the time between a failure and the next candidacy.
	campaignPause = time.Second
	// minTTL is the shortest TTL that an Elector chooses. It suffices between continents.
	minTTL = 3 * time.Second
)

// Elector implements gocron.Elector with one lock, which the leader holds. Pass it to
// gocron.WithDistributedElector. It is safe for concurrent use.
//
// Before each run, the leader stores the time of the tick as the lock's value. A new leader skips
// all ticks until one window after that time, so it does not repeat a tick even if its clock
// is behind. gocron does not say which job is due, so this skips the ticks of all jobs. If the new
// leader's clock is ahead, the ticks that it has already passed are lost.
//
// The leader steps down when "dmutex unlock" or [dmutex.Mutex.RequestStepDown] asks it to.
//
// gocron does not cancel a running job when the leadership ends. That job can overlap with the next
// run on the new leader. Use [Locker.NewJob] for jobs that must not overlap.
type Elector struct {
	locks  *dmutex.Locker
	cfg    Config
	window time.Duration
	now    func() time.Time // reads the wall clock by which the scheduler fires
	stop   context.CancelFunc
	done   chan struct{} // closed when the campaign has ended

	mu      sync.Mutex
	term    *term         // nil while this node is not the leader
	changed chan struct{} // closed and replaced when term changes
}

var _ gocron.Elector = (*Elector)(nil)

// term is one period of leadership.
type term struct {
	lease *dmutex.Lease
	first time.Time // the earliest tick that no previous leader can have run
	last  time.Time // the latest tick of this term; only the functions of lease.Update use it
}

// NewElector starts a goroutine that competes for the leadership. It fails only if an argument
// is invalid. After the scheduler has shut down, the caller must close the Elector, and then
// locks.
//
// The window separates one tick from the next, and must be equal on all schedulers. Two schedulers
// that fire less than window apart, each by its own clock, fire for the same tick. Choose half the
// shortest time between two ticks.
//
// The leader's lease has a TTL of three quarters of the window, so that the successor of a dead
// leader still runs the tick. That TTL is at least 3 seconds, and at most the members'. To choose
// another, add [dmutex.WithTTL] to the options.
func NewElector(locks *dmutex.Locker, cfg Config, window time.Duration) (*Elector, error) {
	if window <= 0 {
		return nil, fmt.Errorf("gocronlock: the window is %v: set it to half the shortest time between two ticks",
			window)
	}
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	e := &Elector{
		locks:   locks,
		cfg:     cfg,
		window:  window,
		now:     time.Now,
		stop:    stop,
		done:    make(chan struct{}),
		changed: make(chan struct{}),
	}
	go e.campaign(ctx)
	return e, nil
}

// Close gives up the leadership, and waits until the Elector's goroutine has exited.
func (e *Elector) Close() {
	e.stop()
	<-e.done
}

// IsLeader returns nil if this scheduler must run the tick that is due now. On the leader, it
// blocks until a majority of the members has stored the tick. On any other node, it blocks for
// one window, in case the leader has died, and then returns [ErrSkipped]. Its other errors are
// those of ctx and of [dmutex.Lease.Update], and [dmutex.ErrClosed].
func (e *Elector) IsLeader(ctx context.Context) error {
	tick := e.now()
	t, err := e.awaitTerm(ctx)
	if err != nil {
		return err
	}
	if tick.Before(t.first) {
		return ErrSkipped
	}
	err = t.lease.Update(ctx, func(dmutex.Value) dmutex.Value {
		if tick.After(t.last) {
			t.last = tick
		}
		return dmutex.Value{Data: t.last.UTC().AppendFormat(nil, time.RFC3339Nano)}
	})
	return e.cfg.report("the job did not start", e.cfg.Name, err)
}

// awaitTerm waits for one window at most until this node is the leader.
func (e *Elector) awaitTerm(ctx context.Context) (*term, error) {
	for timeout := time.After(e.window); ; {
		e.mu.Lock()
		t := e.term
		changed := e.changed
		e.mu.Unlock()
		if t != nil {
			return t, nil
		}
		select {
		case <-changed:
		case <-timeout:
			return nil, ErrSkipped
		case <-e.done:
			return nil, dmutex.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (e *Elector) setTerm(t *term) {
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.changed)
	e.term = t
	e.changed = make(chan struct{})
}

// campaign leads whenever it can, until ctx ends or the Locker is closed.
func (e *Elector) campaign(ctx context.Context) {
	defer close(e.done)
	ttl := max(e.window/4*3, minTTL)
	for {
		opts := slices.Concat([]dmutex.Option{dmutex.WithTTL(ttl)}, e.cfg.Options)
		err := e.locks.Mutex(e.cfg.Name, opts...).Lead(ctx, e.lead)
		if ctx.Err() != nil || errors.Is(err, dmutex.ErrClosed) {
			return
		}
		if ttl != 0 && errors.Is(err, dmutex.ErrInvalid) { // The members' TTL is shorter.
			ttl = 0
			continue
		}
		_ = e.cfg.report("this node cannot lead", e.cfg.Name, err)
		select {
		case <-time.After(campaignPause):
		case <-ctx.Done():
			return
		}
	}
}

// lead reads the last tick of the previous leader, and then holds the lease until its term ends.
func (e *Elector) lead(ctx context.Context, lease *dmutex.Lease) error {
	v, err := lease.Value(ctx)
	if err != nil {
		return err
	}
	var last time.Time
	if len(v.Data) > 0 && last.UnmarshalText(v.Data) != nil {
		return errors.New(`the value of the lock is not a time: ` +
			`choose another name, or delete the value with "dmutex value --delete"`)
	}
	last, err = e.limitLead(ctx, last)
	if err != nil {
		return err
	}
	e.setTerm(&term{lease: lease, first: last.Add(e.window)})
	defer e.setTerm(nil)
	<-ctx.Done()
	if errors.Is(context.Cause(ctx), dmutex.ErrLost) {
		_ = e.cfg.report("this node cannot lead", e.cfg.Name, context.Cause(ctx))
	}
	return nil
}

// limitLead returns the last tick of the previous leader, and warns if it lies in the future. A
// tick beyond the members' horizon must not stop the jobs, so limitLead replaces it by the members'
// time plus one minute.
func (e *Elector) limitLead(ctx context.Context, last time.Time) (time.Time, error) {
	if own := wallclock.At(e.now()); own.Offset(last) <= own.Warning() {
		return last, nil
	}
	_ = e.cfg.report("ticks may be lost or repeated", e.cfg.Name,
		status.CodeClocksDisagree.Errorf("the previous leader ran a tick at %s, which lies in the future: "+
			"synchronize the clocks of all hosts", last.Format(time.RFC3339)))
	cluster, err := e.locks.Inspect(ctx)
	if members := wallclock.At(cluster.Time); last.After(members.Horizon()) {
		last = members.Latest.Add(members.Warning())
	}
	return last, err
}
