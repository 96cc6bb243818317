package dmutex

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/value"
)

// The last success of a job is a value of the job's lock, in a space that Update cannot reach. Its
// times are readings of the caller's own wall clock. A scheduler fires by that clock, so all hosts
// ask at the same reading, however much their clocks differ. These rules decide whether a job runs:
//
//   - O1. The caller notes when it asks, before it waits for the lock.
//   - O2. The job is skipped if the caller asked less than a window after the last success did.
//   - O3. The job is skipped if the caller asked before the last success began.
//   - O4. A record that is more than a window and a minute ahead of the members' time is ignored.
//   - O5. A caller whose own clock is that far ahead fails, because its record would be ignored.
//     A caller whose clock is that far behind fails if the job is due, because its record would
//     not stop another run. Otherwise that caller warns when it skips the job.
//   - O6. A success is recorded before the lock is released.
//   - O7. A caller fails if it cannot read the record, or if the members' clocks disagree.
//     It also fails if it has waited for so long that a record may have expired in the meantime.

// jobClockSlack is how much more than a job's window a wall clock may be wrong (O4, O5).
const jobClockSlack = time.Minute

// DoOnce runs a scheduled job on one of the nodes that ask for it, such as a nightly report that
// every host's timer starts. It is like [Node.Do], but skips f if the job has already succeeded.
// The result ran reports whether f was called.
//
// The job is skipped if its last success was requested less than window before this call, or began
// after this call. Choose a window that is longer than the spread of the hosts' timers and shorter
// than their period, for example half the period. Each node reads its own wall clock for this.
//
// When f returns nil, DoOnce records the success on a majority of the members before it releases
// the lock. The record survives any crash or reboot, and expires after window plus 7 days. If f
// fails, the next caller runs the job. The job also runs again if its success could not be
// recorded, for example because its host died first. DoOnce therefore runs a job at least once, and
// f must be safe to repeat.
//
// A call that has waited for the lock for longer than window logs one warning, because the job that
// holds the lock may hang; see [WithMaxHold]. The call fails after it has waited for 7 days.
//
// If ran is false, the errors are those of [Mutex.Lock] and [Lease.Value]. In particular, the error
// is [ErrNoStateDir] unless the members have a [Config].StateDir. It is [ErrClocksDisagree] if this
// machine's clock is more than window plus a minute ahead of the members' clocks, or if it is that
// far behind and the job is due. If ran is true, the error is that of Do, or [ErrNotMarked] if f
// returned nil but its success was not recorded. A run whose ctx has ended is never recorded,
// because f may have stopped early. With the option [Shared], DoOnce returns [ErrInvalidUse].
func (n *Node) DoOnce(
	ctx context.Context, name string, window time.Duration, f func(ctx context.Context) error, opts ...Option,
) (ran bool, err error) {
	if window <= 0 {
		return false, fmt.Errorf("dmutex: the window of job %q is %v: "+
			"choose a positive duration, such as half the time between two runs", name, window)
	}
	wall := n.cfg.hooks.Wall
	run := status.Job{Asked: wall()} // O1
	lease, err := n.Mutex(name, opts...).lockForJob(ctx, window)
	if err != nil {
		return false, err
	}
	err = lease.do(ctx, func(ctx context.Context) error {
		if check, err := lease.checkJob(ctx, window, run.Asked, wall()); !check.Due {
			return err
		}
		ran = true
		run.Began = wall()
		if err := f(ctx); err != nil {
			return err
		}
		run.Ended = wall()
		return lease.recordJob(ctx, window, run) // O6
	})
	return ran, err
}

// lockForJob is Lock with a warning after the job's window, and with a limit on the wait (O7).
func (m *Mutex) lockForJob(ctx context.Context, window time.Duration) (*Lease, error) {
	if err := m.opts.checkValue(m.name, value.SpaceJob); err != nil {
		return nil, err
	}
	if m.opts.maxWait <= 0 || m.opts.maxWait > proxy.MaxJobWait {
		m.opts.maxWait = proxy.MaxJobWait
	}
	defer time.AfterFunc(window, func() {
		m.node.step(func(*loop) {
			m.node.events.emit(Event{
				Kind: EventWarning,
				Lock: m.name,
				Message: fmt.Sprintf("a job has waited for its lock for longer than its window of %v: "+
					"check whether the holder hangs, and limit how long the job may hold the lock", window),
			})
		})
	}).Stop()
	return m.Lock(ctx)
}

// checkJob implements proxy.Lease.CheckJob.
func (l *leaseState) checkJob(
	ctx context.Context, window time.Duration, asked, now time.Time,
) (status.JobCheck, error) {
	var check status.JobCheck
	if now.Sub(asked) > proxy.MaxJobWait { // O7: the wait is limited, so the clock has jumped.
		return check, fmt.Errorf("%w: by the clock of this host, job %q was requested more than 7 days ago, "+
			"so it is unknown whether it has run since: check the clock, and start the job again",
			ErrClocksDisagree, l.name)
	}
	record, err := l.read(ctx, value.SpaceJob)
	if err != nil { // O7
		return check, err
	}
	members, failure := l.node.membersTime()
	if failure != 0 { // O7: a success could not be recorded.
		return check, l.node.valueError(l.name, &value.Result{Failure: failure})
	}
	horizon := members.Add(window).Add(jobClockSlack)
	if now.After(horizon) { // O5
		return check, fmt.Errorf("%w: the clock of this host is %v ahead of the members, "+
			"so job %q does not run here: correct the clock",
			ErrClocksDisagree, now.Sub(members).Round(time.Second), l.name)
	}
	last := decodeJob(l.name, record.Data)
	switch {
	case len(record.Data) == 0:
		check.Due = true
	case last.Asked.IsZero(): // O7
		return check, fmt.Errorf("dmutex: the record of job %q is unreadable: "+
			"run the same version on all nodes, or forget the job", l.name)
	case last.Asked.After(horizon) || last.Began.After(horizon): // O4
		check.Due = true
		check.Warning = fmt.Sprintf("ignoring the last success of the job, because its time %s lies in the future: "+
			"check the clock of %s", last.Began.Format(time.RFC3339), last.Host)
	default:
		check.Due = asked.Sub(last.Asked) >= window && !asked.Before(last.Began) // O2, O3
		check.Last = last
	}
	if behind := members.Sub(now); behind-jobClockSlack > window { // O5
		if check.Due {
			return status.JobCheck{}, fmt.Errorf("%w: the clock of this host is %v behind the members, "+
				"so job %q does not run here: correct the clock", ErrClocksDisagree, behind.Round(time.Second), l.name)
		}
		check.Warning = fmt.Sprintf("skipping the job, but the clock of this host is %v behind the members, "+
			"so the job may be due: correct the clock", behind.Round(time.Second))
	}
	if check.Warning != "" {
		l.node.events.emit(l.event(EventWarning, check.Warning))
	}
	return check, nil
}

// recordJob implements proxy.Lease.RecordJob.
func (l *leaseState) recordJob(ctx context.Context, window time.Duration, run status.Job) error {
	host := cmp.Or(run.Host, l.node.cfg.Name)
	data, err := json.Marshal(jobRecord{host, run.Asked.UTC(), run.Began.UTC(), run.Ended.UTC()})
	if err == nil {
		err = l.update(ctx, value.SpaceJob, func(Value) Value {
			return Value{Data: data, Expires: l.node.Now().Add(window).Add(proxy.MaxJobWait)}
		})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotMarked, err)
	}
	return nil
}

// jobRecord is the JSON in the value of a job. Later versions may add fields.
type jobRecord struct {
	Host  string    `json:"host"`
	Asked time.Time `json:"asked"`
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`
}

// decodeJob decodes the value of a job. If the value is unreadable, only the result's Name is set.
func decodeJob(name string, data []byte) status.Job {
	var r jobRecord
	if json.Unmarshal(data, &r) != nil || checkName("host", r.Host, MaxValueBytes) != nil {
		return status.Job{Name: name}
	}
	if _, err := json.Marshal(r); err != nil { // Go parses some times that it refuses to encode.
		return status.Job{Name: name}
	}
	return status.Job{Name: name, Host: r.Host, Asked: r.Asked, Began: r.Began, Ended: r.Ended}
}

// Job returns the last success of the named job, or the zero Job if the job has no record. It
// acquires no lock, and blocks and fails like [Node.PeekValue].
func (n *Node) Job(ctx context.Context, name string) (status.Job, error) {
	record, err := n.peek(ctx, value.SpaceJob, name)
	if len(record.Data) == 0 {
		return status.Job{}, err
	}
	return decodeJob(name, record.Data), nil
}

// Jobs returns the last success of every job of [Node.DoOnce] and "dmutex lock --once", sorted by
// name. It omits jobs whose records have expired. The caller owns the result.
//
// Jobs acquires no lock, and any node can answer. It blocks and fails like [Node.PeekValue], with
// one round trip for every 200 jobs or so.
func (n *Node) Jobs(ctx context.Context) ([]status.Job, error) { return n.jobs(ctx, math.MaxInt) }

// jobs returns the first limit jobs.
func (n *Node) jobs(ctx context.Context, limit int) ([]status.Job, error) {
	jobs := []status.Job{}
	for query := (value.Query{Space: value.SpaceJob}); ; {
		page, err := n.scan(ctx, query)
		if err != nil {
			return nil, err
		}
		for _, r := range page.Records {
			jobs = append(jobs, decodeJob(r.Lock, []byte(r.Data)))
		}
		query.After = page.Next
		if page.Next == "" || len(jobs) >= limit {
			return jobs[:min(len(jobs), limit)], nil
		}
	}
}

// ForgetJob deletes the record of a job's last success, so that the next [Node.DoOnce] runs the
// job. It acquires the job's lock, and therefore waits for a run that is in progress. It returns
// nil if the job has no record. Its errors are those of [Node.Update].
func (n *Node) ForgetJob(ctx context.Context, name string, opts ...Option) error {
	return n.Mutex(name, opts...).update(ctx, value.SpaceJob, deleteValue)
}

func deleteValue(Value) Value { return Value{} }
