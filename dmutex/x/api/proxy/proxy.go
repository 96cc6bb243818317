// Package proxy is the interface for programs that acquire locks on behalf of other processes, as
// the dmutex agent does. Call [Of] to obtain a [Target].
//
// The processes on whose behalf such a program locks may outlive the program. Their leases must
// therefore survive its restart, and their deadlines must be readable in another process.
//
// This package is not covered by the compatibility promise of package dmutex.
package proxy

import (
	"context"
	"errors"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// MaxNoteBytes is the maximum size of a note. See [Lease.SetNote].
const MaxNoteBytes = 4096

// These constants limit the concurrent operations of one node, which all its callers share.
const (
	MaxWatches     = node.MaxWatches  // Watched locks. Further watches fail.
	MaxUpdates     = value.MaxStarted // Reads and writes of values under a lease. Further ones wait.
	MaxInspections = 16               // Inspections. Further ones wait.
	MaxActions     = 4                // Forced unlocks and requests to step down. Further ones wait.
	// MaxScans limits the lists of values and jobs. Further lists wait. The pages that answer this
	// many lists fit the queue of a connection.
	MaxScans = 16
)

// WatchLinger is how long the node continues to watch a lock after [Target.AwaitHolders] has
// returned, so that the next call finds the holders without asking the members again.
const WatchLinger = 5 * time.Second

// Pace returns the time from which most retries and timeouts are derived under a lease TTL. It is
// the TTL, or 3 seconds if that is shorter, so that a long TTL does not slow down calls.
func Pace(ttl time.Duration) time.Duration { return min(ttl, time.Duration(node.MaxPace)) }

// ErrSuspended is part of the cause of a lease's context when the node was closed and has saved the
// lease for its next process. The lock stays held until [Lease.Deadline]. The cause also matches
// dmutex.ErrClosed.
var ErrSuspended = errors.New("the lease was saved for the node's next process")

// Of returns the Target of a *dmutex.Node.
func Of(node hidden.Owner[Target]) Target { return *hidden.Pointer(node) }

// KeepPort makes the node of a *dmutex.Config open its port through a keeper.
func KeepPort(cfg hidden.Owner[hidden.Inputs], keeper sockets.Keeper) {
	hidden.Pointer(cfg).Keeper = keeper
}

// Target is the node behind a proxy. It acquires locks on behalf of other processes. Its methods are
// safe for concurrent use.
type Target interface {
	// Lock blocks until it has acquired the lock or ctx ends. Its errors are those of
	// dmutex.Mutex.Lock.
	Lock(ctx context.Context, r Request) (Lease, error)

	// Backlog returns the counters of the calls that the proxy holds back because the node has no
	// room for them. The node includes them in its status and its metrics.
	Backlog() *Backlog

	// Claim returns the lease that the previous process saved under a ticket. The lease keeps its
	// ID and its fencing token, and its context has the values of ctx. Claim does not wait for the
	// network. It returns dmutex.ErrNotHeld if there is no such lease, if the lease has ended, or
	// if the lease was claimed before.
	Claim(ctx context.Context, lock, ticket string) (Lease, error)

	// Unclaimed returns the saved leases that Claim can still return, oldest first. An unclaimed
	// lease is not renewed, and ends at its deadline. The caller owns the result.
	Unclaimed() []Unclaimed

	// AwaitHolders is dmutex.Mutex.Watch in the form of a long poll. It blocks until the holders of
	// the lock are known, and then until done returns true or wait has passed since the call began.
	// It returns the latest holders, which the caller owns. It calls done with each state of the
	// holders, in the caller's goroutine.
	//
	// The errors are those of dmutex.Mutex.Watch, and the cause of ctx if ctx ends while the call
	// blocks. The call shares the watch of the lock with all other callers. That watch counts
	// toward the node's limit until [WatchLinger] after the last call.
	AwaitHolders(
		ctx context.Context,
		lock string,
		wait time.Duration,
		done func([]status.Holder) bool,
	) ([]status.Holder, error)

	Queries
	problem.Reporter

	// The methods of this group are those of dmutex.Node.
	Name() string
	Init(ctx context.Context) error
	Ready() error
	Status() status.Node
	Now() time.Time
	Err() error

	// Subscribe calls f with the node's first notices and warnings, and then with each new event.
	Subscribe(f func(status.Event))

	// LeaseTTL returns the TTL of the members. It does not block. At a client, the result is
	// provisional until a member has answered.
	LeaseTTL() time.Duration

	// PauseJob makes all callers skip a job, for a time or, if that is zero, until ResumeJob. Both return the
	// job once every later holder of its lock obeys them. Their errors are those of dmutex.Mutex.Update.
	PauseJob(ctx context.Context, name string, lasts time.Duration) (status.Job, error)
	ResumeJob(ctx context.Context, name string) (status.Job, error)
	// Drain makes the node start no job for a time, and does not block. While jobs are running, that time is
	// 15 seconds instead. Only zero shortens an earlier drain, and ends it.
	Drain(lasts time.Duration) wire.DrainResponse
	// AnnounceStop reports to the nodes that inspect this one that it will stop soon, so that they do
	// not count on it when they decide whether they may stop too. The node keeps working.
	AnnounceStop()

	// CheckStartupWait returns dmutex.ErrInvalid if the next process would not wait for the leases of
	// this one to expire. That is true of a standalone node without a state directory.
	CheckStartupWait() error

	// Suspends reports whether closing the node tries to save the calls that have a ticket. That
	// requires Linux and a state directory.
	Suspends() bool

	// Suspend stops the node as dmutex.Locker.Close does, but only if it can save the calls that have
	// a ticket. Otherwise it returns the reason, and the node keeps renewing their leases. The node
	// may then acquire no further lock. If all leases have a ticket, Suspend blocks for 7/6 of the
	// lease TTL at most. Call it only once, and call Close afterwards in either case.
	Suspend() error

	// MarkUnclean makes the next process report that its restart was not clean, even if that process
	// resumes from a checkpoint. The reason has at most 128 bytes, and every node can read it.
	MarkUnclean(reason string)

	// SaveAddress records addr as the address of hostPort, and replaces the entry of any earlier
	// call. It does not block. The node writes the entry to its state directory later.
	SaveAddress(hostPort string, addr netip.AddrPort)

	// Go calls f in a goroutine of the node. The channel closing is closed when the node begins to
	// close, and stopped when it has stopped. A node that fails closes only stopped. Close waits for
	// f to return, for one second after the stop at most. If the node has already stopped, Go
	// returns dmutex.ErrClosed and does not call f.
	Go(f func(closing, stopped <-chan struct{})) error

	// Clock reads the node's clock for leases. Outside of tests, that is leaseclock.Now.
	Clock() time.Duration

	// MaxClockDrift returns the node's bound on the rate error of clocks.
	MaxClockDrift() float64

	// NewLogger returns a logger that writes to the node's log, and never blocks.
	NewLogger() *logrus.Logger

	// Leads reports whether the program itself holds a lock exclusively, rather than on behalf of
	// another process. It does not wait for the network.
	Leads(lock string) bool
}

// Queries are the calls without a lease. A node answers them, the HTTP API serves them, and
// dmutex.Connect sends them. They block and fail like the methods of dmutex.Locker and dmutex.Mutex
// that they implement, and a node validates their arguments.
type Queries interface {
	// Inspect also describes the named lock and its quorum tree, if there is one. It may omit the locks
	// that lack the prefix.
	Inspect(ctx context.Context, lock, prefix string) (status.Cluster, error)
	InspectLock(ctx context.Context, lock string) (status.Lock, error)
	PeekValue(ctx context.Context, lock string) (status.Value, error)
	ListValues(ctx context.Context, prefix, after string) (wire.ValueList, error)
	Job(ctx context.Context, lock string) (status.Job, error)
	ListJobs(ctx context.Context, q wire.JobQuery) (wire.JobList, error)
	ForceUnlock(ctx context.Context, lock string, r status.UnlockRequest) (wire.Forced, error)
	RequestStepDown(ctx context.Context, lock string, r status.UnlockRequest) error
}

// Request describes one call of [Target.Lock].
type Request struct {
	// Lock is the name of the lock.
	Lock string
	// Try gives up as soon as the lock is known to be busy, like dmutex.Mutex.TryLock.
	Try bool
	// Label is shown to waiters and operators. See dmutex.WithLabel.
	Label string
	// Host is the host of the process for which the lock is acquired. It is shown to waiters and
	// operators, and follows the rules for a label. The default is the name of the node.
	Host string
	// PID is the process for which the lock is acquired. It is shown next to the label.
	PID int
	// LongHold has the effect of dmutex.WithLongHold.
	LongHold bool
	// TTL is the longest TTL that the lease may have, or zero. If it is shorter than the members',
	// it has the effect of dmutex.WithTTL. Otherwise it has no effect.
	TTL time.Duration
	// StrictTTL refuses a TTL that is longer than the members', as dmutex.WithTTL does.
	StrictTTL bool
	// Token has the effect of dmutex.WithToken.
	Token bool
	// Shared has the effect of dmutex.WithShared.
	Shared bool
	// Limit is the number of slots, as in dmutex.WithLimit. It is zero for a mutex. A limit outside 0
	// to dmutex.MaxLimit, or a limit together with Shared, fails with dmutex.ErrInvalid.
	Limit int
	// OnWaiting has the effect of dmutex.WithProgress. It may be nil.
	OnWaiting func(status.Waiting)
	// OnAdmitted is called when the call has passed the node's admission control. It may be nil. It
	// must not block, and must not call the node.
	OnAdmitted func()
	// Backlog reports that further calls wait for admission before they reach the node.
	Backlog bool
	// Job makes the call a run of a scheduled job. It may be nil.
	Job *Job

	// Ticket identifies the call across a restart. It is empty, or 1 to 128 bytes of text that are
	// unique to the call. It is written to the state directory, so it must not be a secret.
	//
	// If the node suspends, a lease with a ticket ends with [ErrSuspended], and [Target.Claim]
	// recovers it in the next process. A waiting call with a ticket ends with dmutex.ErrClosed. A
	// call with the same ticket regains its place in the queue if it reaches the next process
	// within a quarter of the [Pace] or half a second, whichever is longer.
	Ticket string
}

// Job is a call that receives its lease only if it must run a scheduled job, as in dmutex.Mutex.DoOnce.
// If the job is not due, the call fails with [status.CodeSkipped]. With [Request.Try], that includes a job
// whose run for this period holds the lock.
type Job struct {
	Request wire.JobRequest
	// Wait limits the waits for the lock and for the next attempt, but not the recording of an attempt.
	// It is derived from the context of the call.
	Wait context.Context //nolint:containedctx // A call has two limits.
	// Begin calls [Lease.BeginJob] once the caller is known to be present. It sets the request's Now and
	// Patience first.
	Begin func(ctx context.Context, held Lease, request wire.BeginRequest) (wire.BeginResponse, error)
	// Read calls read, which reads the job's record, within the limits of the caller.
	Read func(ctx context.Context, read func(context.Context) error) error
}

// Backlog counts the calls that wait for admission in a proxy.
type Backlog struct {
	Waiting atomic.Int64  // The calls that wait now.
	Refused atomic.Uint64 // The calls that have failed as overloaded without reaching the node.
}

// Lease is a held lock. Its methods are safe for concurrent use. Only the methods that take a
// context wait for the network.
type Lease interface {
	// The methods of this group are those of dmutex.Lease, but a lock under this context does not count as nested.
	ID() string
	Slot() int
	Context() context.Context
	Token(ctx context.Context) (uint64, error)
	Remaining() time.Duration
	Unlock() error

	// RequestID identifies the request through which the node acquired the lock. It is a prefix of ID.
	RequestID() string

	// Host returns [Request.Host], or the name of the node if that was empty.
	Host() string

	// TTL returns the shorter of [Request.TTL] and the members' TTL.
	TTL() time.Duration

	// Deadline returns the reading of [Target.Clock] at which the lease expires if no member answers
	// from now on.
	Deadline() time.Duration

	// Renewal returns the zero value unless the lease is about to be lost. Since is then the time
	// since the members last renewed the lease, and Missing and Diagnosis explain why.
	Renewal() status.Waiting

	// StepDown returns the latest request to step down, or the zero value. The request of an operator
	// survives a restart of the node.
	StepDown() wire.StepDown

	// AfterStepDown calls f in its own goroutine once the holder has been asked to step down.
	AfterStepDown(f func())

	// End is Unlock with a description of the lease's end, for events, metrics and the members' logs.
	End(ending Ending) error

	// SetNote stores a copy of note with the lease, for [Target.Unclaimed] in the next process. A
	// note of more than [MaxNoteBytes] is discarded.
	SetNote(note []byte)

	// Update is dmutex.Lease.Update.
	Update(ctx context.Context, f func(status.Value) status.Value) error

	// Tentative returns the value that Update would pass to its function, and writes nothing.
	Tentative(ctx context.Context) (status.Value, error)

	// BeginJob decides whether the caller runs the job that has the lock's name, and records the
	// attempt if it does. It is the first half of dmutex.Mutex.DoOnce, and has the same errors. The
	// job must not run after an error. Until FinishJob, a repeated call confirms the same attempt.
	BeginJob(ctx context.Context, request wire.BeginRequest) (wire.BeginResponse, error)

	// FinishJob records the result of the attempt that began under this lease. Call it before Unlock.
	// It may be repeated, also on a claimed lease. Its errors are those of dmutex.Lease.Update, and
	// dmutex.ErrInvalid if there is no such attempt.
	FinishJob(ctx context.Context, result wire.FinishRequest) error

	// RunsJob reports whether a drain waits for the lease. SetRunsJob restores that after [Target.Claim].
	RunsJob() bool
	SetRunsJob(runs bool)
	// ForgetJob deletes the record and the miss of the job. Its errors are those of dmutex.Lease.Update.
	ForgetJob(ctx context.Context) error
}

// Ending describes the end of a lease. The zero value is a release without an explanation.
type Ending struct {
	// Detail says how the work has ended. The result of a job takes precedence, unless GaveUp or
	// Expired is set.
	Detail string
	// GaveUp reports that the holder has aborted its work. The lease then counts as lost.
	GaveUp bool
	// Expired reports that the holder is gone and has not released the lock. The members then log an
	// expiry.
	Expired bool
	// Unstarted reports that the holder has never started its job. The attempt is then removed in the
	// background, and the lock is released afterwards. That also works for a lease that has ended.
	Unstarted bool
	// ByHolder reports that the holder has received the lease, and says this itself. Only then is it certain
	// that the job has not started under an earlier lease either.
	ByHolder bool
}

// Unclaimed is a lease of the previous process whose caller has not returned yet.
type Unclaimed struct {
	Lock   string
	Ticket string
	// Note is the last value that was passed to [Lease.SetNote].
	Note []byte
}
