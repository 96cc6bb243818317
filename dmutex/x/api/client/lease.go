package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/x/async"
)

// observedReleaseTimeout limits the release of a lease whose process the agent observes. It is
// short, because that agent also releases the lock when the process exits.
const observedReleaseTimeout = time.Second

// Lease is a lock that the agent holds for this program. It renews itself until it is unlocked or
// lost. It is safe for concurrent use.
type Lease struct {
	client     *Client
	agent      agent // The agent that has granted the lease. It receives all calls under the lease.
	name       string
	id         string
	slot       int
	secret     string
	ttl        time.Duration
	resumable  bool // The lease survives a clean restart of the agent.
	supervised bool // The program enforces the deadline itself; see Options.Process.
	onRenewal  func(error)

	agentName  string // The node that has granted the lease, or "" if that is unknown.
	jobWarning string
	tentative  *status.Value

	ctx    context.Context //nolint:containedctx // It is the lease's own context.
	cancel context.CancelCauseFunc

	// The mutex of the client's batches guards these fields.
	batch        *batch // It is nil unless the lease is being renewed.
	firstRenewal *time.Timer
	renewedFrom  time.Time // When the first renewal is due.

	set atomic.Pointer[leaseSet] // The leases of the latest renewal, if this one was their first.

	stepDownCtx    context.Context //nolint:containedctx // It ends when stepDown is set.
	signalStepDown context.CancelFunc

	valueSecret string // The secret of the lease's Delegation.

	storing  chan struct{} // It holds an element while a storage call runs.
	sequence uint64        // The number of the latest storage call. It is guarded by storing.

	mu          sync.Mutex
	deadline    time.Duration
	expiry      *time.Timer // It fires at the deadline. It is nil if the lease is supervised.
	token       uint64
	stepDown    wire.StepDown
	observed    bool // See wire.LeaseResponse.Observed.
	released    bool
	isUnstarted bool // See [Lease.DiscardAttempt].

	releaseAsked bool // The write in progress has asked the agent to release the lock.
	releaseSeen  bool // Another response has shown that the agent has done so.
}

func newLease(a *acquisition, response *wire.LeaseResponse) *Lease {
	l := &Lease{
		client:      a.client,
		agent:       a.agent,
		name:        a.name,
		id:          response.ID,
		slot:        response.Slot,
		secret:      response.Secret,
		ttl:         time.Duration(response.TTLMS) * time.Millisecond,
		resumable:   response.Resumable,
		supervised:  a.opts.Process != wire.Process{},
		onRenewal:   a.opts.OnRenewal,
		storing:     make(chan struct{}, 1),
		valueSecret: response.ValueSecret,
		agentName:   a.client.responders.get(a.agent).name,
		jobWarning:  response.Warning,
		tentative:   response.Tentative,
	}
	l.stepDownCtx, l.signalStepDown = context.WithCancel(context.Background())
	return l
}

// start begins to renew the lease. The lease's context inherits the values of ctx.
func (l *Lease) start(ctx context.Context) {
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	l.client.batches.join(l)
	if !l.supervised {
		l.mu.Lock()
		l.expiry = time.AfterFunc(l.deadline-l.client.cfg.Clock(), l.expire)
		l.mu.Unlock()
	}
}

// Name returns the name of the lock.
func (l *Lease) Name() string { return l.name }

// ID returns the ID of the lease, as it appears in logs and in "dmutex locks".
func (l *Lease) ID() string { return l.id }

// Slot returns the slot of the semaphore that the lease holds, from 1 to [Options.Limit]. It
// returns zero if the lock was acquired without a limit.
func (l *Lease) Slot() int { return l.slot }

// Agent returns the socket, or the IP address and port, of the agent that has granted the lease.
// Behind a gateway, the path follows the port.
func (l *Lease) Agent() string {
	if l.agent.address.isSocket() {
		return l.agent.address.socket()
	}
	return l.agent.ipPort + l.agent.address.prefix
}

// TTL returns [Options.TTL], or the members' lease TTL if that is zero.
func (l *Lease) TTL() time.Duration { return l.ttl }

// Context returns a context that is canceled when the lease ends. Its cause is [ErrUnlocked], or a
// [*status.Error] that matches [status.CodeLost]. It has the values of the context that was passed
// to Lock.
func (l *Lease) Context() context.Context {
	l.checkDeadline()
	return l.ctx
}

// StepDownRequested returns a channel that is closed when the caller should finish its work and
// unlock: an operator has asked for it, or the agent is shutting down for good.
//
// The request does not end the lease or its context, and the channel is not closed when the lease
// ends. Keep checking [Lease.Context] while cleaning up.
func (l *Lease) StepDownRequested() <-chan struct{} { return l.stepDownCtx.Done() }

// AfterStepDown calls f in its own goroutine once the channel of [Lease.StepDownRequested] is
// closed.
func (l *Lease) AfterStepDown(f func()) { context.AfterFunc(l.stepDownCtx, f) }

// StepDownReason returns why the channel of [Lease.StepDownRequested] is closed, or the zero value.
func (l *Lease) StepDownReason() wire.StepDown {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stepDown
}

// Deadline returns the reading of [Config.Clock] until which no other caller can acquire the lock,
// unless this lease is released or an operator forces it. The deadline never moves backward.
func (l *Lease) Deadline() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deadline
}

// Remaining returns the time until the deadline, or zero if the lease has ended. It reads the
// clock, so it is correct even immediately after this process was paused.
func (l *Lease) Remaining() time.Duration {
	if l.Context().Err() != nil {
		return 0
	}
	return max(0, l.untilDeadline())
}

func (l *Lease) untilDeadline() time.Duration { return l.Deadline() - l.client.cfg.Clock() }

// expire runs when the timer fires. The timer does not follow Config.Clock, so it may be early.
func (l *Lease) expire() {
	l.checkDeadline()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() == nil && !l.releaseSeen {
		l.expiry.Reset(l.deadline - l.client.cfg.Clock())
	}
}

// checkDeadline ends the lease if its deadline has passed, unless a write has released the lock in time.
func (l *Lease) checkDeadline() {
	if !l.supervised && l.untilDeadline() <= 0 && !l.hasSeenRelease() {
		l.lose(&status.Error{
			Code:    status.CodeLost,
			Reason:  status.ReasonExpired,
			Message: fmt.Sprintf("lock %q was lost: the lease was not renewed before its deadline", l.name),
		})
	}
}

func (l *Lease) lose(cause error) {
	l.cancel(cause)
	l.stopRenewing()
}

// Token returns the fencing token, a number that is higher than the tokens of earlier leases of
// this lock. Tokens are not consecutive. Send the token with each write to a resource that can
// reject stale writers. Each slot of a semaphore has its own tokens, so the tokens of different
// slots are not comparable. For a shared lease, the error has [status.CodeBadRequest].
//
// If the token is already known, Token returns it even if ctx is done. Otherwise it blocks until
// the members have agreed on a token, the lease ends, or ctx is done. If the members have no state
// directories, Token fails at once with [status.CodeNoStorage], and the lock stays held.
func (l *Lease) Token(ctx context.Context) (uint64, error) {
	for {
		if token := l.KnownToken(); token != 0 {
			return token, nil
		}
		if err := l.renewReliably(ctx, wire.WatchRequest{Token: true, WaitMS: pollTime.Milliseconds()}); err != nil {
			return 0, err
		}
	}
}

// KnownToken returns the fencing token if it has arrived, and otherwise zero.
func (l *Lease) KnownToken() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.token
}

// Abandon ends the lease without releasing its lock, which expires within the TTL. It does not
// block. Later calls of [Lease.Unlock] return [ErrUnlocked].
func (l *Lease) Abandon() {
	l.setReleased()
	l.lose(ErrUnlocked)
}

// setReleased stops the timer of the lease. It reports false if that has happened before.
func (l *Lease) setReleased() (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first = !l.released
	l.released = true
	if l.expiry != nil {
		l.expiry.Stop()
	}
	return first
}

// Unlock ends the lease and cancels its context. Stop the work first, because the next caller
// acquires the lock immediately. Unlock returns nil if the lock was held until now, and an error
// that matches [status.CodeLost] if it was not. A second call returns [ErrUnlocked].
//
// Unlock waits up to five seconds for the response, or three if there are several agents. With
// [Options.Process], it waits one second for an agent that observes that process. If the agent is
// restarting, Unlock retries until the deadline of the lease or until ctx is done. If it fails, the
// lease expires within its TTL.
func (l *Lease) Unlock(ctx context.Context) error {
	return l.release(ctx, wire.ReleaseRequest{})
}

// UnlockAfter is like [Lease.Unlock], and reports the result of the work, which is nil after a
// success. The agent's events show the first [wire.MaxDetailBytes] of its text. The logs of all
// members show that text too if the lease has lasted for 2 seconds.
func (l *Lease) UnlockAfter(ctx context.Context, result error) error {
	return l.release(ctx, wire.ReleaseRequest{Detail: detailOf(result)})
}

// GiveUp is like [Lease.UnlockAfter], for a caller that has aborted its work, for example because
// the deadline was near or its service was unhealthy. The agent counts the lease as lost. The
// failure may be nil.
func (l *Lease) GiveUp(ctx context.Context, failure error) error {
	return l.release(ctx, wire.ReleaseRequest{Detail: detailOf(failure), GaveUp: true})
}

// detailOf returns a text that the agent accepts as [wire.ReleaseRequest.Detail].
func detailOf(result error) string {
	if result == nil {
		return ""
	}
	text := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, result.Error())
	return explain.Truncate(text, wire.MaxDetailBytes)
}

func (l *Lease) release(ctx context.Context, request wire.ReleaseRequest) error {
	l.checkDeadline()
	if !l.setReleased() {
		return ErrUnlocked
	}
	l.cancel(ErrUnlocked)
	defer l.stopRenewing() // Renewals continue meanwhile, because they report a loss.
	request.Secret = l.secret
	l.mu.Lock()
	request.Unstarted = l.isUnstarted
	l.mu.Unlock()
	timeout := l.releaseTimeout()
	err := l.acrossRestarts(ctx, func() error {
		return l.client.callLease(ctx, l.agent, l.name, "release", request, &struct{}{}, timeout)
	})
	switch cause := context.Cause(l.ctx); {
	case !errors.Is(cause, ErrUnlocked):
		return cause
	case reasonOf(err) == status.ReasonReleased: // An earlier call succeeded, but its response was lost.
		return nil
	}
	return err
}

func (l *Lease) releaseTimeout() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.observed {
		return observedReleaseTimeout
	}
	return l.client.pollTimeout()
}

// discard releases a lease that the caller has never received. After a failover or the end of ctx,
// it waits only for [CleanupTime]. If it fails, the lease expires.
func (l *Lease) discard(ctx context.Context, failedOver bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if failedOver {
		cancel()
	}
	ctx, stop := async.Outlasting(ctx, func() time.Duration { return CleanupTime })
	defer stop()
	return l.Unlock(ctx)
}

// acrossRestarts repeats a call for as long as a restarted agent could still hold the lease.
func (l *Lease) acrossRestarts(ctx context.Context, call func() error) error {
	for {
		err := call()
		unreachable, _ := errors.AsType[*UnreachableError](err)
		disconnected := unreachable != nil && unreachable.Timeout == 0
		restarting := disconnected || status.CodeOf(err) == status.CodeClosed
		if !restarting || !l.resumable || l.untilDeadline() <= 0 || !async.Sleep(ctx, retryPause) {
			return err
		}
	}
}
