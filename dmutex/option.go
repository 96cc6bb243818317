package dmutex

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// Option configures how a lock is acquired and held.
type Option func(*lockOptions)

type lockOptions struct {
	label     string
	longHold  bool
	maxWait   time.Duration
	maxHold   time.Duration
	onWaiting func(status.Waiting)

	// Only a proxy sets these fields. See proxy.Request.
	pid    int
	ticket string
}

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
// After the lease's context has ended, the lock stays held until Unlock is called, for one more
// lease TTL at most. The holder must stop its work within that time. Work that continues is not
// protected, except by a resource that checks the fencing token.
func WithMaxHold(d time.Duration) Option { return func(o *lockOptions) { o.maxHold = d } }

// WithLongHold announces that the lock will be held for a long time. The node then collects grants
// from all members as soon as it holds the lock, instead of after a third of the lease TTL. That
// takes more messages, but lets the lease survive member failures from the start. The node never
// caches such a lock; see [Mutex.Lock].
func WithLongHold() Option { return func(o *lockOptions) { o.longHold = true } }

// OnWaiting calls f whenever the reason for waiting changes while a call waits for its lock.
//
// The function runs on its own goroutine, so a slow f delays nobody. Calls to f for one Lock never
// overlap. If several changes happen during a call to f, only the latest is reported. The last call
// may still be running when Lock returns.
func OnWaiting(f func(status.Waiting)) Option { return func(o *lockOptions) { o.onWaiting = f } }
