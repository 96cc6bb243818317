package dmutex

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/meter"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Option configures how a lock is acquired and held.
type Option func(*lockOptions)

// kind distinguishes mutexes, readers and semaphores. The zero kind is an exclusive mutex.
type kind struct {
	shared bool // whether the caller is a reader
	limit  int  // the number of slots of a semaphore, or zero
}

// metered returns the kind as the metrics name it.
func (k kind) metered() meter.Kind {
	switch {
	case k.shared:
		return meter.Shared
	case k.limit > 0:
		return meter.Slot
	}
	return meter.Exclusive
}

type lockOptions struct {
	kind

	label     string
	longHold  bool
	token     bool
	ttl       time.Duration
	strictTTL bool // whether a ttl above the members' is refused instead of lowered
	maxWait   time.Duration
	maxHold   time.Duration
	attempts  int
	onWaiting func(status.Waiting)

	// Only a proxy sets these fields. See proxy.Request.
	host    string
	pid     int
	ticket  string
	proxied bool
}

// Shared makes the caller a reader. Any number of readers can hold a lock at the same time. A
// [Mutex] without this option is a writer, and excludes all readers and all other writers:
//
//	err = node.Do(ctx, "config", read, dmutex.Shared()) // a reader
//	err = node.Do(ctx, "config", write)                 // a writer
//
// Readers and writers wait in one queue, so neither starves: a reader that arrives after a waiting
// writer is served after that writer. A reader that acquires the same lock a second time can
// therefore deadlock, as with [sync.RWMutex]. A reader cannot become a writer without unlocking.
//
// A shared lease has no fencing token and no [Value]. [Lease.Token], [Lease.Value], [Lease.Update],
// [Node.Update] and [Node.DoOnce] return [ErrInvalidUse] for a reader. Use [Node.PeekValue] to read
// the value. At most 1,024 readers on one node can hold or wait for the same lock.
func Shared() Option { return func(o *lockOptions) { o.shared = true } }

// WithLabel attaches a description of the caller, which waiters and operators see on all nodes. The
// label has at most 128 bytes.
func WithLabel(label string) Option { return func(o *lockOptions) { o.label = label } }

// WithMaxWait limits the wait for the lock to d. The error then matches [context.DeadlineExceeded],
// and is usually a [BusyError] or a [NoQuorumError]. Unlike a deadline on the context, the limit
// does not apply to the function of [Node.Do]. If d is not positive, there is no limit.
func WithMaxWait(d time.Duration) Option { return func(o *lockOptions) { o.maxWait = d } }

// WithMaxHold ends the lease with [LossOverdue] if it is not unlocked within d. A function that
// hangs or a forgotten Unlock then cannot block the lock forever. If d is not positive, there is no
// limit.
//
// After the lease's context has ended, the lock stays held until Unlock is called, but for at most
// one more TTL of the lease. The holder must stop its work within that time. Work that continues is
// not protected, except by a resource that checks the fencing token.
func WithMaxHold(d time.Duration) Option { return func(o *lockOptions) { o.maxHold = d } }

// WithAttempts limits how often [Node.DoOnce] starts a job in one period, on all nodes together.
// The default, and the meaning of zero, is 3. With 1, the job runs at most once in each period,
// even if it fails or its host dies. The option has no effect on other calls.
func WithAttempts(n int) Option { return func(o *lockOptions) { o.attempts = n } }

// WithTTL gives the lease a shorter TTL than [Config].LeaseTTL. If this node dies, the lock is then
// free after ttl × (1 + MaxClockDrift). In return, the lease survives only outages of about half of
// ttl. Other leases keep their TTLs, on this node and on the same lock.
//
// Choose at least eight times the round trip to a majority of the members. The node sends 16
// keep-alives to each member per ttl while it holds the lock, and half as many while it waits. A
// change of the members or a switch to majority quorums can end the lease.
//
// WithTTL implies [WithLongHold]. If ttl is zero, the option has no effect. If ttl is shorter than
// [MinLeaseTTL] or longer than the members' TTL, the call fails with [ErrInvalidUse].
func WithTTL(ttl time.Duration) Option {
	return func(o *lockOptions) {
		o.ttl = ttl
		o.strictTTL = true
		o.longHold = o.longHold || ttl != 0
	}
}

// WithLongHold announces that the lock will be held for a long time. The node then requests grants
// from the nearest majority together with its tree quorum, and from all members as soon as it holds
// the lock. Without this option, it contacts further members only after a second, or after a
// third of the lease TTL if that is shorter.
//
// A long hold takes more messages, but its lease survives member failures from the start. A free
// lock still takes one round trip, to the farthest member of the quorum and the majority. The node
// never caches such a lock; see [Mutex.Lock].
func WithLongHold() Option { return func(o *lockOptions) { o.longHold = true } }

// WithToken announces that the caller will call [Lease.Token]. The node then proposes the fencing
// token in its requests for the lock, and sends them to the nearest majority together with its tree
// quorum. The token usually arrives with the grants, so that it takes no round trip of its own. If
// the members cannot accept the proposal, Token takes one round trip, as it does without this
// option. WithToken has no effect on a [Shared] lock.
func WithToken() Option { return func(o *lockOptions) { o.token = true } }

// OnWaiting calls f whenever the reason for waiting changes while a call waits for its lock.
//
// The function runs on its own goroutine, so a slow f delays nobody. Calls to f for one Lock never
// overlap. If several changes happen during a call to f, only the latest is reported. The last call
// may still be running when Lock returns.
func OnWaiting(f func(status.Waiting)) Option { return func(o *lockOptions) { o.onWaiting = f } }
