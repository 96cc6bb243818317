package resourcelock

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/client"
)

// store reads and writes the values of locks. The values never expire, so that an election does not
// depend on wall clocks.
type store interface {
	// peek returns a value without acquiring its lock.
	peek(ctx context.Context, name string) ([]byte, error)
	// swap replaces a value with data if the value equals old, and reports whether it did.
	swap(ctx context.Context, name string, old, data []byte) (bool, error)
}

// nodeStore is the store of an embedded node.
type nodeStore struct {
	node    *dmutex.Node
	timeout time.Duration // the limit of a write
}

// writeTTL returns the TTL of the lease for a write, or zero for the members' TTL. A candidate that
// dies in a write must not block the record until the leader misses its RenewDeadline.
//
// A write takes three round trips, so three times its timeout is a TTL that suffices on every link
// on which the write can succeed.
func (s nodeStore) writeTTL() time.Duration {
	members := time.Duration(s.node.Status().LeaseTTL)
	return min(max(3*s.timeout, dmutex.MinLeaseTTL), members)
}

func (s nodeStore) peek(ctx context.Context, name string) ([]byte, error) {
	v, err := s.node.PeekValue(ctx, name)
	return v.Data, err
}

func (s nodeStore) swap(ctx context.Context, name string, old, data []byte) (swapped bool, err error) {
	err = s.node.Update(ctx, name, func(v dmutex.Value) dmutex.Value {
		swapped = bytes.Equal(v.Data, old)
		if swapped {
			return dmutex.Value{Data: data}
		}
		return v
	}, dmutex.WithTTL(s.writeTTL()))
	return swapped, err
}

// clientStore is the store of an agent. The client chooses a short TTL for each write by itself.
type clientStore struct{ client *client.Client }

func (s clientStore) peek(ctx context.Context, name string) ([]byte, error) {
	v, err := s.client.PeekValue(ctx, name)
	return v.Data, err
}

func (s clientStore) swap(ctx context.Context, name string, old, data []byte) (bool, error) {
	_, err := s.client.SetValue(ctx, name, client.Write{Data: data, Compare: true, If: old}, 0)
	if errors.Is(err, client.ErrMismatch) {
		return false, nil
	}
	return err == nil, err
}
