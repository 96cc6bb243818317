package dmutex

import (
	"context"
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// MaxLimit is the largest limit of a [Semaphore].
const MaxLimit = node.MaxSlots

// Semaphore is a handle for a named lock that a limited number of callers in the cluster can hold
// at the same time. Each holder has one of the semaphore's slots; see [Lease.Slot]. A Semaphore is
// safe for concurrent use, and each call of Lock acquires another slot.
//
//	lease, err := node.Semaphore("db", 3).Lock(ctx)
//	if err != nil {
//		return err
//	}
//	defer lease.Unlock()
//	return work(lease.Context()) // The context ends if the slot is lost.
//
// Unlike in [Node.Do], the end of ctx does not end the lease's context. If the work may succeed after
// a loss, return the error of [Lease.Unlock] too.
//
// Each slot has its own sequence of fencing tokens, so the tokens of different slots are not
// comparable with each other or with those of a [Mutex]. The lease of a slot has no [Value].
type Semaphore struct{ mutex *Mutex }

// Semaphore returns a handle for the named semaphore, which admits limit holders at a time. The
// name and the options are those of [Node.Mutex]. If limit is not between 1 and [MaxLimit], or if
// the options include [Shared], Lock and TryLock return [ErrInvalidUse].
//
// The cluster does not store the limit, so all callers should pass the same one. If their limits
// differ, the number of holders never exceeds the highest limit, and a node logs a warning when one
// of its callers waits behind a caller with another limit.
//
// A [Mutex] of the same name excludes the holders of all slots, for example during maintenance.
// While it waits, later callers of the semaphore wait behind it. A [Shared] lease of the same name
// and the holders of slots do not exclude each other.
func (n *Node) Semaphore(name string, limit int, opts ...Option) *Semaphore {
	m := n.Mutex(name, opts...)
	m.setLimit(limit)
	return &Semaphore{m}
}

// Lock blocks until it has acquired a slot or ctx ends. The caller must call [Lease.Unlock].
//
// Lock first requests one slot at random, which takes one round trip if that slot is free.
// Otherwise the caller joins a queue. The queue serves callers in the order that [Mutex.Lock]
// describes, and admits about one caller in two round trips. A semaphore therefore suits jobs and
// pools, but not the limiting of a high rate of requests.
//
// The errors are those of Mutex.Lock. Lock returns [ErrDeadlock] only if the leases to which ctx
// belongs hold all slots, or the mutex of the same name.
func (s *Semaphore) Lock(ctx context.Context) (*Lease, error) { return s.mutex.Lock(ctx) }

// TryLock acquires a slot only if one is free and no exclusive caller waits, and otherwise returns
// a [BusyError]. It does not join the queue.
//
// TryLock tries 1, 3, 7 and more slots in turn, and each attempt blocks like [Mutex.TryLock]. It
// returns [ErrOverloaded] if the calls of one node try more than 10,000 slots per second. Its other
// errors are those of [Semaphore.Lock].
func (s *Semaphore) TryLock(ctx context.Context) (*Lease, error) { return s.mutex.TryLock(ctx) }

// setLimit makes a new handle acquire one of limit slots.
func (m *Mutex) setLimit(limit int) {
	switch {
	case m.err != nil:
	case limit < 1 || limit > MaxLimit:
		m.err = fmt.Errorf("%w: the limit of semaphore %q is %d: use 1 to %d", ErrInvalidUse, m.name, limit, MaxLimit)
	case m.opts.shared:
		m.err = fmt.Errorf("%w: lock %q cannot be both shared and a semaphore: use a limit to admit some holders, "+
			"or a shared lock to admit all readers", ErrInvalidUse, m.name)
	default:
		m.opts.limit = limit
	}
}
