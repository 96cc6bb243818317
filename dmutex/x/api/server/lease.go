package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// lease is the agent's record of one caller. It is created by the first acquire call, waits for the
// lock, holds it, and ends. It is independent of any connection, and needs no goroutine once it
// holds the lock. expiry.go has the rule that decides how long it lasts.
type lease struct {
	server *Server
	name   string // The name of the lock.
	ticket string // The key in the lease table: a hash of the lock's name and the caller's secret.
	prefix string // The prefix whose share the lease counts against.

	writes writeOrder

	// The holder of mu, which guards the rest, may wait for the node. That waits for the disk when it stops.
	mu        async.Mutex
	terms     terms
	changed   chan struct{} // Closed and replaced to wake the calls that wait for a change.
	calls     int           // The number of calls that are waiting for a change.
	ended     *status.Error // The response to all further calls, or nil.
	suspended bool          // The lease has ended here, and has been saved for the next agent.

	token  leaseToken
	wait   leaseWait
	held   proxy.Lease // The node's lease. It is nil until the lock is held.
	hold   leaseHold
	expiry leaseExpiry
}

// leaseWait is the state of the wait for the lock.
type leaseWait struct {
	status     status.Waiting
	statusAt   time.Time    // When the node last updated the status.
	progress   bool         // The caller wants to learn of every change of the status.
	hasNews    bool         // The status has changed in a way that must end the next poll at once.
	admittedAt atomic.Int64 // When the node admitted the request, as a reading of Config.Clock.
	cancel     context.CancelCauseFunc
	timer      *time.Timer // It ends the wait when wait_ms has passed. It is nil if wait_ms is 0.
	job        *jobCaller  // It is nil unless this agent has received the request, and it names a job.
	retriable  bool        // The caller chose the secret, so it can repeat the acquire call.
}

// leaseHold is what the agent and the caller know once the lock is held.
type leaseHold struct {
	adoptedAt        time.Duration // When the lock was acquired, as a reading of Config.Clock.
	stopNotify       func() bool   // It cancels the callback that runs when the node's lease ends.
	reported         bool          // A response has told the caller that it holds the lock.
	reportedStepDown wire.StepDown // The request to step down in the latest response.
	follower         *follower     // The call for several leases that waits for this one, or nil.
	set              *leaseSet     // The leases that the latest such call has listed, or nil.
	extension        extension
	fetchingToken    bool          // The node is asking the members for the fencing token.
	tokenRefusal     *status.Error // The reason why the members issue no fencing token, or nil.
}

// leaseExpiry has what ends a lease without a release. expiry.go has the rule.
type leaseExpiry struct {
	timer           *time.Timer        // It calls check.
	checkAt         time.Duration      // The time at which the timer is due.
	stopExitMonitor context.CancelFunc // It ends the wait for the exit of a process, or is nil.
}

// writeOrder makes the calls for the value and the job of a lease run one at a time (storage.go).
type writeOrder struct {
	storing     chan struct{} // It holds an element while a storage call runs.
	gate        chan struct{} // It holds an element while a delegated call runs, or the gate is reserved.
	reservation *time.Timer   // It ends the reservation of the gate. It is nil before the first one.
}

// terms is the part of a lease that is saved for the next agent process during a restart. That
// agent may be another version, so fields may be added but not changed. Times are readings of
// Config.Clock.
type terms struct {
	// TTL is how long a renewal keeps the lease. The default is filled in when the lock is acquired.
	TTL time.Duration `json:"ttl_ns"`
	// Expires is the end of the lease, unless it is renewed or its command is running.
	Expires time.Duration `json:"expires_ns"`
	// Shared is true if the caller is a reader.
	Shared bool `json:"shared,omitempty"`
	// Polls is true if the caller acquired with poll_ms. Such a caller always has a call open, so
	// one connection is reserved for it. It becomes false once the lease shares that of other leases.
	Polls bool `json:"polls,omitempty"`
	// Job is true if the acquire call has named a job.
	Job bool `json:"job,omitempty"`
	// RunsJob is proxy.Lease.RunsJob. It also applies to a job of a begin call.
	RunsJob bool `json:"runs_job,omitempty"`
	// SameClock is true if the caller reads the same clock as the agent.
	SameClock bool `json:"shared_clock,omitempty"`
	// Remote is true if the caller runs on another host.
	Remote bool `json:"remote,omitempty"`
	// APIToken describes the API token that the caller has used last.
	APIToken auth.UsedToken `json:"api_token,omitzero"`
	// Caller is the calling process. It is zero if the agent cannot see the caller or its command.
	Caller wire.Process `json:"caller,omitzero"`
	// Command is the command that the caller has registered, or zero.
	Command wire.Command `json:"command,omitzero"`
	// InitStart is the start time of process 1, which identifies the agent's PID namespace.
	InitStart uint64 `json:"init_start,omitempty"`
	// Token is the fencing token, or zero if it has not been fetched.
	Token uint64 `json:"token,omitempty"`
	// Sequence is the highest sequence number of a storage call so far.
	Sequence uint64 `json:"sequence,omitempty"`
	// Delegated has the sequence numbers of the calls with the value secret.
	Delegated issuer `json:"delegated,omitzero"`
}

// startWaiting requests the lock in the background. If the permit is zero, it first waits for one.
// The caller must hold l.mu.
func (l *lease) startWaiting(request *wire.AcquireRequest, granted permit) {
	ctx, cancel := context.WithCancelCause(context.Background())
	l.wait.cancel = cancel
	wait, endWait := context.WithCancelCause(ctx)
	l.wait.progress = request.Progress && request.WaitMS > 0
	var awaitPermit func() error
	if granted.free == nil {
		call := l.server.newCallOf(l.name, l.prefix, request, 0)
		granted, awaitPermit = l.server.requestPermit(call, newHandlerBlocker(wait.Done(), nil))
		l.wait.status.Overloaded = awaitPermit != nil
	}
	opts := l.options(request, granted)
	if request.Job != nil {
		opts.Job = l.newJob(wait, *request.Job)
	} else {
		ctx = wait
	}
	if !opts.Try {
		l.wait.timer = time.AfterFunc(milliseconds(request.WaitMS), func() { endWait(context.DeadlineExceeded) })
	}
	go func() {
		defer endWait(nil)
		if awaitPermit != nil {
			if err := awaitPermit(); err != nil {
				l.onResult(nil, err)
				return
			}
		}
		held, err := l.request(ctx, opts)
		granted.free()
		ranOutOfTime := errors.Is(err, context.DeadlineExceeded) && status.CodeOf(err) == status.CodeCanceled
		overloaded := opts.Backlog || l.server.hasBacklog()
		if ranOutOfTime && overloaded {
			err = admission.Overloaded(l.name)
		}
		l.onResult(held, err)
	}()
}

// options returns the node's form of a request. Its callbacks free the permit as soon as the
// request no longer waits for room in the node.
func (l *lease) options(request *wire.AcquireRequest, granted permit) proxy.Request {
	// Most callers hold their locks for a long time, so LongHold is the default. It collects grants
	// from more members than a quorum needs, which costs messages but lets the lease survive a
	// member's failure.
	opts := proxy.Request{
		Lock:      l.name,
		Try:       request.WaitMS == 0,
		Label:     request.Label,
		Ticket:    l.ticket,
		LongHold:  !request.Brief,
		Shared:    request.Shared,
		Limit:     request.Limit,
		Token:     request.Token || request.TokenWaitMS > 0,
		Host:      request.Host,
		TTL:       l.terms.TTL,
		StrictTTL: request.StrictTTL,
		Backlog:   request.Backlog,
	}
	opts.OnAdmitted = func() {
		l.wait.admittedAt.Store(int64(l.server.cfg.Clock()))
		granted.free()
	}
	opts.OnWaiting = func(w status.Waiting) {
		if !w.Overloaded { // Without a quorum, each caller must learn the reason from the node.
			granted.free()
		}
		l.onWaiting(w)
	}
	if request.Process.PID > 1 {
		opts.PID = request.Process.PID
	}
	return opts
}

// request acquires the lock from the node, within the shares of the caller. A caller that waits for
// a semaphore makes the node request all slots.
func (l *lease) request(ctx context.Context, opts proxy.Request) (proxy.Lease, error) {
	if opts.Try { // The node limits the rate at which tries request slots.
		return l.server.cfg.Node.Lock(ctx, opts)
	}
	free, err := l.server.pools.slots.Take(share.Claim{Prefix: l.prefix, Lock: l.name, Units: opts.Limit})
	if err != nil {
		return nil, err
	}
	defer free()
	return l.server.cfg.Node.Lock(ctx, opts)
}

func (l *lease) onWaiting(w status.Waiting) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// The caller must learn of a warning or a deferral before its wait ends, which the poll may outlast. It
	// must also learn of a promotion at once, because it would lose that by moving to another agent.
	before := &l.wait.status
	urgent := l.wait.progress || w.Warning != before.Warning || w.Promoted != before.Promoted || w.Deferred
	queued := before.Holder == "" && w.Holder != ""
	l.wait.status = w
	l.wait.statusAt = time.Now()
	l.wait.hasNews = l.wait.hasNews || urgent
	if urgent || queued {
		l.notify()
	}
}

// stillWaiting returns the response to a poll that ends before the wait does. The caller must hold
// l.mu.
func (l *lease) stillWaiting() error {
	l.wait.hasNews = false
	w := l.wait.status
	age := status.Duration(time.Since(l.wait.statusAt)) // The node does not report the passing of time.
	w.StartupWait = max(0, w.StartupWait-age)
	if w.Holder != "" {
		w.Since += age
	}
	response := status.CodeWaiting.Errorf("the request is still queued; repeat the call")
	if l.isBeginning() {
		response.Beginning = true
		return response
	}
	response.Waiting = w
	if w.Holder != "" && len(w.Missing)+len(w.Starting) == 0 {
		return response
	}
	unready, ok := errors.AsType[*status.Error](l.server.cfg.Node.Ready())
	if !ok {
		return response
	}
	response.Members = unready.Members
	if unready.Code == status.CodeOverloaded {
		response.Problem = unready.Problem
		response.Diagnosis = unready.Message
	} else if unready.Code == status.CodeNoQuorum && len(w.Missing)+len(w.Starting) > 0 {
		response.NoQuorum = true
		response.Problem = unready.Problem
		response.Message = "the agent has no quorum; repeat the call, or ask another agent"
		if w.Diagnosis != "" {
			response.Message = "the agent has no quorum: " + w.Diagnosis
		}
	}
	return response
}

// onResult handles the end of the wait for the lock, which yields either the node's lease or an
// error.
func (l *lease) onResult(held proxy.Lease, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
		l.end(ErrorOf(err))
		l.logIfJobGivesUp(err)
	case l.ended != nil:
		_ = held.End(proxy.Ending{Unstarted: true}) // The caller has given up, and was never told of the lease.
	default:
		l.stopWaiting()
		l.adopt(held)
		// The request now blocks the lock, so a caller that is between two polls must return soon.
		l.shorten(l.pace())
		l.scheduleCheck()
	}
}

func (l *lease) stopWaiting() {
	if l.wait.timer != nil {
		l.wait.timer.Stop()
	}
	if l.wait.cancel != nil {
		l.wait.cancel(nil)
	}
}

// adopt stores the lease that the node has acquired for this caller, and monitors its end. The
// caller must hold l.mu.
func (l *lease) adopt(held proxy.Lease) {
	l.held = held
	l.hold.adoptedAt = l.server.cfg.Clock()
	l.terms.TTL = cmp.Or(l.terms.TTL, held.TTL()) // A client may have learned the TTL only now.
	if !l.terms.Shared && held.Slot() == 0 {
		l.server.leases.setExclusive(l)
	}
	l.hold.stopNotify = context.AfterFunc(held.Context(), func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.sync()
	})
	held.AfterStepDown(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.notify()
	})
	l.saveIfStopping()
	l.notify()
}

// stepDown returns why the holder should release the lock, or zero. l.held must not be nil. The
// caller must hold l.mu.
func (l *lease) stepDown() wire.StepDown {
	request := l.held.StepDown()
	request.Draining = l.server.isStopFinal()
	return request
}

// sync ends this record of the caller if the underlying lease at the node, l.held, has ended. The
// caller must hold l.mu.
func (l *lease) sync() {
	if l.ended != nil || l.held == nil {
		return
	}
	switch cause := context.Cause(l.held.Context()); {
	case errors.Is(cause, proxy.ErrSuspended):
		l.suspended = true
		l.end(errClosing())
	case cause != nil:
		if !l.hold.reported {
			_ = l.held.End(proxy.Ending{Unstarted: true}) // It fails, because the lease has ended.
		}
		l.end(lossOf(cause))
	}
}

// unlock releases the lock or leaves its queue. It reports false if the lease had already ended.
// The caller must hold l.mu.
func (l *lease) unlock(reason status.Reason, ending proxy.Ending) bool {
	l.sync()
	if l.ended != nil {
		return false
	}
	if l.held != nil {
		l.hold.stopNotify()
		ending.Unstarted = ending.Unstarted || !l.hold.reported
		failed := l.held.End(ending) != nil
		if ending.GaveUp { // The caller knows that it has lost the lock.
			failed = isSuspended(l.held)
		}
		if failed {
			l.sync()
			return false
		}
	}
	l.end(&status.Error{Code: status.CodeLost, Reason: reason, Message: l.describeEnd(reason)})
	return true
}

func (l *lease) describeEnd(reason status.Reason) string {
	switch reason {
	case wire.ReasonTTL:
		return fmt.Sprintf("the lease on %q has ended: it was not renewed in time", l.name)
	case wire.ReasonExited:
		return fmt.Sprintf("the lease on %q has ended: its processes have exited", l.name)
	default:
		return fmt.Sprintf("the lease on %q has ended: it was released", l.name)
	}
}

// end records that the lease has ended, unless it has already ended. The caller must hold l.mu.
func (l *lease) end(response *status.Error) {
	if l.ended != nil {
		return
	}
	l.ended = response
	l.stopWaiting()
	l.cancelCheck()
	l.stopFollowing()
	l.moveTo(nil)
	// Decide whether later calls with the same secret learn why the lease ended. If the caller
	// never learned that it held the lock, the request is forgotten, so that a retry starts afresh.
	// A released request is remembered, so that a delayed duplicate does not acquire the lock
	// again. A wait that fails between two polls is remembered for the next poll.
	betweenPolls := l.terms.Polls && l.calls == 0 && isWaitFailure(response)
	l.server.leases.retire(l, l.hold.reported || response.Reason == status.ReasonReleased || betweenPolls)
	l.notify()
}

// summary returns what the table remembers of a lease that has ended. The caller must hold l.mu.
func (l *lease) summary() *endedLease {
	ended := &endedLease{response: l.ended}
	if l.terms.Job && l.hold.reported && !l.suspended && l.ended.Reason != status.ReasonReleased {
		ended.job, ended.suffix = l.held, l.secretSuffix()
	}
	return ended
}

// isWaitFailure reports whether the response ends a wait for the lock, rather than a lease.
func isWaitFailure(response *status.Error) bool {
	return response.Code != status.CodeLost && response.Code != status.CodeClosed
}

func (l *lease) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
	l.tellFollower()
}

// await blocks until done returns true, the lease ends, the timeout passes, ctx is done, or the
// call's API token is revoked. The caller must hold l.mu, which await releases while it blocks. The
// error reports that no connection is available for a blocking call.
func (l *lease) await(ctx context.Context, timeout time.Duration, done func() bool) error {
	if l.ended != nil || timeout <= 0 || done() {
		return nil
	}
	if l.calls > 0 || !l.terms.Polls {
		if err := l.server.leases.takeConn(l.prefix); err != nil {
			return err
		}
	}
	l.calls++
	l.scheduleCheck() // An open call makes the checks of the caller's process unnecessary.
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for waiting := true; waiting && l.ended == nil && !done(); {
		changed := l.changed
		l.mu.Unlock()
		select {
		case <-changed:
		case <-timer.C:
			waiting = false
		case <-ctx.Done():
			waiting = false
		case <-auth.CallerOf(ctx).Validity.Revoked():
			waiting = false
		}
		l.mu.Lock()
	}
	l.calls--
	if l.calls > 0 || !l.terms.Polls {
		l.server.leases.freeConn(l.prefix)
	}
	return nil
}

// fetchToken starts to obtain the fencing token in the background. The caller must hold l.mu.
func (l *lease) fetchToken() {
	if l.hold.fetchingToken {
		return
	}
	l.hold.fetchingToken = true
	go func(held proxy.Lease) {
		token, err := held.Token(held.Context())
		l.mu.Lock()
		defer l.mu.Unlock()
		switch {
		case err == nil:
			l.terms.Token = token
		case errors.Is(err, status.CodeNoStorage):
			l.hold.tokenRefusal = ErrorOf(err)
		default: // The lease has ended.
			return
		}
		l.notify()
	}(l.held)
}

func (l *lease) hasToken() bool { return l.terms.Token != 0 }

// tokenDecided reports whether the fencing token has arrived or was refused.
func (l *lease) tokenDecided() bool { return l.hasToken() || l.hold.tokenRefusal != nil }

// isValid reports whether the caller holds the lock now, and has been notified of its lease.
func (l *lease) isValid() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sync()
	return l.ended == nil && l.hold.reported && l.held.Remaining() > 0
}

func isSuspended(held proxy.Lease) bool {
	return errors.Is(context.Cause(held.Context()), proxy.ErrSuspended)
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
