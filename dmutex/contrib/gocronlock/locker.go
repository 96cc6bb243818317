package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/go-co-op/gocron/v2"

	"github.com/treequorum/dmutex/dmutex"
)

// errUnfinished is the result of a job that has panicked, or that a listener has prevented.
var errUnfinished = errors.New("gocronlock: the job did not return")

// Locker implements gocron.Locker with [dmutex.Node.DoOnce]. Pass it to
// gocron.WithDistributedLocker or gocron.WithDistributedJobLocker. It is safe for concurrent use.
//
// Give each job its own name with gocron.WithName. The default is the name of the job's function,
// and of two jobs with the same name, only one runs for each tick.
//
// gocron does not let a locker cancel a job or see its result. A job that fails or stops early
// therefore counts as done, and a job whose lease is lost continues while another node repeats it.
// Create the job with [Locker.NewJob] to avoid both.
type Locker struct {
	node *dmutex.Node
	cfg  Config
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker, or an error if cfg is invalid. The caller still owns the node, and
// closes it after the scheduler has shut down.
func NewLocker(node *dmutex.Node, cfg Config) (*Locker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Locker{node, cfg}, nil
}

// Lock blocks while the job runs elsewhere or no quorum answers, until ctx ends. It returns
// [ErrSkipped] if the job has already run for this tick. Its other errors are those of
// [dmutex.Node.DoOnce]. After any error, gocron skips the run and schedules the next tick.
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
// task, f receives a context that also ends when the lease is lost, and from which
// [dmutex.LeaseFrom] returns the lease. The run counts as done only if f returns nil. Otherwise the
// next scheduler that waits for the tick runs it. The errors are those of the scheduler's NewJob.
func (l *Locker) NewJob(s gocron.Scheduler, name string, schedule gocron.JobDefinition, f func(context.Context) error,
	opts ...gocron.JobOption,
) (gocron.Job, error) {
	job := &guardedJob{locker: l, f: f}
	opts = slices.Concat(opts, []gocron.JobOption{gocron.WithName(name), gocron.WithDistributedJobLocker(job)})
	return s.NewJob(schedule, gocron.NewTask(job.task), opts...)
}

// run is a call of DoOnce whose function lasts from gocron's Lock until its Unlock.
type run struct {
	held   context.Context       //nolint:containedctx // It is the context of DoOnce's function.
	result atomic.Pointer[error] // the result of the job, or nil if gocron does not reveal it
	finish chan error            // makes DoOnce's function return
	done   chan error            // receives the result of DoOnce
}

// start calls DoOnce in a goroutine, and returns when the job may begin.
func (l *Locker) start(ctx context.Context, job string) (*run, error) {
	// gocron also cancels ctx when it removes a job or shuts down, and then lets the job finish.
	// That run must be recorded, so ctx limits only the wait.
	waiting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, cancel)
	r := &run{finish: make(chan error, 1), done: make(chan error, 1)}
	name := l.cfg.Name + "/" + job
	started := make(chan struct{})
	go func() {
		defer cancel()
		defer detach()
		message := "the job did not start"
		ran, err := l.node.DoOnce(waiting, name, l.cfg.Window, func(held context.Context) error {
			if !detach() {
				return ctx.Err()
			}
			r.held = held
			message = "the run was not recorded, so another node may repeat it"
			close(started)
			return <-r.finish
		}, l.cfg.Options...)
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
	f      func(context.Context) error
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
			errors.New("gocron did not lock the job: remove the scheduler's elector, and do not disable the job's locker"))
	}
	held, cancel := context.WithCancel(r.held)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	err := j.f(held)
	r.result.Store(&err)
	return err
}
