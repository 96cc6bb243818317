package resourcelock

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// minWriteTTL is the shortest TTL that a lease can have.
const minWriteTTL = 200 * time.Millisecond

// store reads and writes the values of locks. The values never expire, so that an election does not
// depend on wall clocks.
type store interface {
	// peek returns a value without acquiring its lock.
	peek(ctx context.Context, name string) ([]byte, error)
	// swap replaces a value with data if the value equals old, and reports whether it did.
	swap(ctx context.Context, name string, old, data []byte) (bool, error)
}

// lockerStore is the store of a node or of agents.
type lockerStore struct {
	locks   *dmutex.Locker
	timeout time.Duration // the limit of a write
}

func (s lockerStore) peek(ctx context.Context, name string) ([]byte, error) {
	v, err := s.locks.Mutex(name).Peek(ctx)
	return v.Data, err
}

// swap returns as soon as ctx ends, although a call to an agent may need longer to clean up.
func (s lockerStore) swap(ctx context.Context, name string, old, data []byte) (bool, error) {
	var swapped bool
	done := make(chan error, 1)
	go func() {
		done <- s.update(ctx, name, func(v dmutex.Value) dmutex.Value {
			swapped = bytes.Equal(v.Data, old)
			if swapped {
				return dmutex.Value{Data: data}
			}
			return v
		})
	}()
	select {
	case err := <-done:
		return swapped, err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// update uses a short TTL, because a candidate that dies in a write must not block the record until
// the leader misses its RenewDeadline. A write takes at least two round trips, so three times its
// timeout is a TTL of at least six round trips on every link on which the write can succeed.
func (s lockerStore) update(ctx context.Context, name string, f func(dmutex.Value) dmutex.Value) error {
	err := s.locks.Mutex(name, dmutex.WithTTL(max(3*s.timeout, minWriteTTL))).Update(ctx, f)
	if errors.Is(err, dmutex.ErrInvalid) { // The members' TTL is shorter.
		return s.locks.Mutex(name).Update(ctx, f)
	}
	return err
}
