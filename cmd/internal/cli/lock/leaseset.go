package lock

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// giveUpTime limits the release calls after a lease was lost. It is short because the agent is
// usually unavailable then.
const giveUpTime = 100 * time.Millisecond

// leaseSet adapts the leases of all locks of a command to [runner.Lease]. The set ends with the
// first of its leases.
type leaseSet struct {
	run      *invocation
	each     []*commandLease // One for each lock, in the order of the command line.
	renewed  chan struct{}
	attached chan struct{} // Closed when all locks are acquired, and the fields below are set.

	stopOnce sync.Once
	stopping chan struct{}    // Closed when cause is set.
	cause    *exit.Error      // Why the work must stop although the leases are healthy.
	overdue  <-chan time.Time // It receives when --max-hold has passed. It may be nil.

	held  client.Leases // It is empty if the command runs under the leases of enclosing commands.
	ttl   time.Duration
	lost  <-chan struct{}
	grace time.Duration
}

func newLeaseSet(run *invocation) *leaseSet {
	s := &leaseSet{
		run:      run,
		attached: make(chan struct{}),
		stopping: make(chan struct{}),
		renewed:  make(chan struct{}, 1),
	}
	for range run.opts.names {
		s.each = append(s.each, &commandLease{set: s})
	}
	return s
}

func (s *leaseSet) attach(held client.Leases) {
	for _, lease := range held {
		s.each[slices.Index(s.run.opts.names, lease.Name())].acquired = lease
	}
	s.held = held
	s.lost = held.Context().Done()
	s.ttl = held[0].TTL()
	s.grace = cmp.Or(s.run.opts.grace, defaultGrace(s.ttl))
	close(s.attached)
	for _, lease := range s.each {
		go s.stopOnStepDown(lease)
	}
}

// attachEnclosing makes the set stand for the leases of enclosing commands, whose supervisors
// enforce the deadlines. The grace period stays zero: if this process dies, those supervisors may
// release the leases, so the guard must kill the command at once.
func (s *leaseSet) attachEnclosing() {
	s.ttl = time.Duration(s.run.opts.enclosing[s.run.opts.names[0]].TTLMS) * time.Millisecond
}

// stop ends the work under the leases, or prevents its start. "dmutex lock" then releases the
// leases and exits with cause. The first cause wins. Any goroutine may call stop.
func (s *leaseSet) stop(cause *exit.Error) {
	s.stopOnce.Do(func() {
		s.cause = cause
		close(s.stopping)
	})
}

// stopOnStepDown stops the work when an operator or a stopping agent asks the holder to step down.
func (s *leaseSet) stopOnStepDown(lease *commandLease) {
	select {
	case <-lease.acquired.StepDownRequested():
		s.stop(lease.stepDownError())
	case <-s.lost:
	}
}

// limitHold returns a context that ends one lease TTL after the work has had to stop, or after
// --max-hold. A node gives an overdue holder the same time.
func (s *leaseSet) limitHold(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		select {
		case <-s.stopping:
		case <-s.overdue:
		case <-ctx.Done():
		}
		async.Sleep(ctx, s.ttl)
	}()
	return ctx, cancel
}

// releaseAfterStop releases the leases after stop has ended the work, and returns the cause.
func (s *leaseSet) releaseAfterStop(ctx context.Context) error {
	switch s.cause.Status {
	case exit.Lost:
		return s.giveUp(ctx, s.cause)
	case exit.Unhealthy:
		_ = s.held.GiveUp(ctx, s.cause)
	default:
		s.release(ctx, s.cause)
	}
	return s.cause
}

// release releases the leases with the result of their work. If a release fails, the agent sees
// this process exit, or the lease expires.
func (s *leaseSet) release(ctx context.Context, result error) {
	if s.run.interrupted { // Otherwise, a release waits for a restarting agent while the lease lasts.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, client.CleanupTime)
		defer cancel()
	}
	_ = s.held.UnlockAfter(ctx, result)
}

// tick returns the longest time between two checks of the deadline.
func (s *leaseSet) tick() time.Duration { return proxy.Pace(s.ttl) / 16 }

// Deadline implements [runner.Lease]. It returns the earliest deadline. Under the leases of
// enclosing commands, it returns a time that is never reached.
func (s *leaseSet) Deadline() time.Duration {
	const fiftyYears = 50 * 365 * 24 * time.Hour // The kernel's timers may count seconds in 32 bits.
	earliest := fiftyYears
	for _, lease := range s.held {
		earliest = min(earliest, lease.Deadline())
	}
	return earliest
}

// Lost implements [runner.Lease].
func (s *leaseSet) Lost() <-chan struct{} { return s.lost }

// Stopping implements [runner.Lease].
func (s *leaseSet) Stopping() <-chan struct{} { return s.stopping }

// Renewed implements [runner.Lease].
func (s *leaseSet) Renewed() <-chan struct{} { return s.renewed }

// weakest returns a lease that has ended, or else the lease with the earliest deadline.
func (s *leaseSet) weakest() *commandLease {
	if i := slices.IndexFunc(s.each, func(l *commandLease) bool { return l.acquired.Context().Err() != nil }); i >= 0 {
		return s.each[i]
	}
	return slices.MinFunc(s.each, func(a, b *commandLease) int {
		return cmp.Compare(a.acquired.Deadline(), b.acquired.Deadline())
	})
}

// awaitUsable blocks until the deadline is far enough away that a command would not be terminated
// between two renewals. While members are down, a new lease can be short at first. Over a slow link
// it can stay short, so awaitUsable gives up after one TTL.
func (s *leaseSet) awaitUsable(ctx context.Context) error {
	timeout := time.After(s.ttl)
	renewalGap := s.ttl / 12 // The node extends a lease every sixteenth of its TTL, and the caller polls.
	for l := s.weakest(); l.acquired.Remaining() <= 2*s.grace+renewalGap; l = s.weakest() {
		select {
		case <-s.renewed:
		case <-time.After(l.acquired.Remaining()):
			return l.notStarted()
		case <-timeout:
			return notStartedError{
				fmt.Errorf("released %s, because its renewals arrive too late to run a command", l.acquired.Name()),
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// register reports the command to the agent, once for each lease.
func (s *leaseSet) register(ctx context.Context, g runner.Group) error {
	command := wire.Command{
		Group: wire.Process{PID: g.ID, Start: g.LeaderStart},
		Guard: wire.Process{PID: g.Guard, Start: g.GuardStart},
	}
	for _, lease := range s.held {
		if err := lease.Register(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// monitor opens one connection for each lease. See [client.Lease.Monitor].
func (s *leaseSet) monitor(ctx context.Context) (conns []net.Conn, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s.grace)
	defer cancel()
	for _, lease := range s.held {
		conn, err := lease.Monitor(ctx)
		if err != nil {
			for _, opened := range conns {
				_ = opened.Close()
			}
			return nil, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// giveUp releases the leases after their work was aborted, so that waiters need not wait for them
// to expire. Only the weakest lease counts as lost. giveUp returns its argument outcome unchanged.
func (s *leaseSet) giveUp(ctx context.Context, outcome error) error {
	ctx, cancel := context.WithTimeout(ctx, giveUpTime)
	defer cancel()
	_ = s.weakest().acquired.GiveUp(ctx, outcome)
	s.release(ctx, outcome)
	return outcome
}
