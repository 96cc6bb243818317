package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/go-co-op/gocron/v2"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// errUnfinished is the result of a job that has panicked, or that a listener has prevented.
var errUnfinished = errors.New("gocronlock: the job did not return")

// Locker implements gocron.Locker with [dmutex.Mutex.DoOnce]. Pass it to
// gocron.WithDistributedLocker or gocron.WithDistributedJobLocker. It is safe for concurrent use.
//
// The Locker runs each job once in each of its periods, at the first tick of any scheduler. It
// finds the period by the job's name, so give each job its own name with gocron.WithName.
//
// gocron does not let a locker cancel a job or see its result. A job that fails or stops early
// therefore counts as done, and a job whose lease is lost continues while another node repeats it.
// Create the job with [Locker.NewJob] to avoid both.
type Locker struct {
	locks   *dmutex.Locker
	cfg     Config
	periods map[string]string
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker, or an error if an argument is invalid. The caller still owns
// locks, and closes it after the scheduler has shut down.
//
// The map holds the period of each job by the job's name, such as "daily" or the job's cron
// expression; see [dmutex.Schedule]. If the scheduler does not use the local time zone, name its
// zone, as in "daily UTC". NewLocker copies the map.
func NewLocker(locks *dmutex.Locker, cfg Config, periods map[string]string) (*Locker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	for job, text := range periods {
		if _, _, err := period.Qualify(text); err != nil {
			return nil, fmt.Errorf("gocronlock: job %q: %w", job, err)
		}
	}
	return &Locker{locks, cfg, maps.Clone(periods)}, nil
}

// checkJob returns an error unless the Locker has a period for a job.
func (l *Locker) checkJob(job string) error {
	if l.periods[job] == "" {
		return fmt.Errorf("gocronlock: job %q has no period: pass one to NewLocker, under the name of gocron.WithName",
			job)
	}
	return nil
}

// Lock blocks while the job runs elsewhere, waits for its next attempt, or has no quorum, until ctx
// ends. It returns [ErrSkipped] if the job has already succeeded in this period. It fails if the
// job has no period. Its other errors are those of [dmutex.Mutex.DoOnce]. After any error, gocron
// skips the run and schedules the next tick.
//
// The Unlock method of the result records the run on a majority of the members, and then releases
// the lock. If it fails, another node may repeat the run.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	r, err := l.start(ctx, job)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// NewJob adds a job to the scheduler, with the given name and with this Locker. Unlike a plain
// task, f receives the lease, and a context that also ends when the lease is lost or the job is asked
// to stop. The run counts as done only if f returns nil before either. Otherwise the next scheduler
// that fires in the period makes another attempt. NewJob fails if the job has no period, and returns
// the errors of the scheduler's NewJob.
func (l *Locker) NewJob(s gocron.Scheduler, name string, schedule gocron.JobDefinition,
	f func(context.Context, *dmutex.Lease) error, opts ...gocron.JobOption,
) (gocron.Job, error) {
	if err := l.checkJob(name); err != nil {
		return nil, err
	}
	job := &guardedJob{locker: l, f: f}
	opts = slices.Concat(opts, []gocron.JobOption{gocron.WithName(name), gocron.WithDistributedJobLocker(job)})
	return s.NewJob(schedule, gocron.NewTask(job.task), opts...)
}

// run is a call of DoOnce whose function lasts from gocron's Lock until its Unlock.
type run struct {
	held   context.Context //nolint:containedctx // It is the context of DoOnce's function.
	lease  *dmutex.Lease
	result atomic.Pointer[error] // the result of the job, or nil if gocron does not reveal it
	finish chan error            // makes DoOnce's function return
	done   chan error            // receives the result of DoOnce
}

// start calls DoOnce in a goroutine, and returns when the job may begin.
func (l *Locker) start(ctx context.Context, job string) (*run, error) {
	name := l.cfg.Name + "/" + job
	if err := l.checkJob(job); err != nil {
		return nil, l.cfg.report("the job did not start", name, err)
	}
	// gocron also cancels ctx when it removes a job or shuts down, and then lets the job finish.
	// That run must be recorded, so ctx limits only the wait.
	waiting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, cancel)
	r := &run{finish: make(chan error, 1), done: make(chan error, 1)}
	started := make(chan struct{})
	go func() {
		defer cancel()
		defer detach()
		message := "the job did not start"
		m := l.locks.Mutex(name, l.cfg.Options...)
		schedule := dmutex.Schedule{Period: l.periods[job], Attempts: l.cfg.Attempts, RetryDelay: l.cfg.RetryDelay}
		ran, err := m.DoOnce(waiting, schedule, func(held context.Context, lease *dmutex.Lease) error {
			if !detach() {
				return ctx.Err()
			}
			r.held = held
			r.lease = lease
			message = "the run has no recorded success, so another node may repeat it"
			close(started)
			return <-r.finish
		})
		if !ran {
			err = cmp.Or(err, ErrSkipped)
		}
		r.done <- l.cfg.report(message, name, err)
	}()
	select {
	case <-started:
		return r, nil
	case err := <-r.done:
		return nil, err
	}
}

// Unlock implements gocron.Lock. It must be called once.
func (r *run) Unlock(ctx context.Context) error {
	r.finish <- *cmp.Or(r.result.Load(), new(error))
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// guardedJob is the locker and the task of one job, which lets the task find its run.
type guardedJob struct {
	locker *Locker
	f      func(context.Context, *dmutex.Lease) error
	next   atomic.Pointer[run] // the run that holds the lock, until a task has claimed it
}

// Lock implements gocron.Locker.
func (j *guardedJob) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	r, err := j.locker.start(ctx, job)
	if err != nil {
		return nil, err
	}
	r.result.Store(new(errUnfinished))
	j.next.Store(r)
	return r, nil
}

func (j *guardedJob) task(ctx context.Context) error {
	r := j.next.Swap(nil)
	if r == nil {
		return j.locker.cfg.report("the job did not start", j.locker.cfg.Name,
			errors.New(
				"gocron did not lock the job: remove the scheduler's elector, and do not disable the job's locker"))
	}
	held, cancel := context.WithCancel(r.held)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	err := j.f(held, r.lease)
	r.result.Store(&err)
	return err
}
