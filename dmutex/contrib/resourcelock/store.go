package resourcelock

import (
	"bytes"
	"context"
	"errors"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// store reads and writes the values of locks. The values never expire, so that an election does not
// depend on wall clocks.
type store interface {
	// peek returns a value without acquiring its lock.
	peek(ctx context.Context, name string) ([]byte, error)
	// swap replaces a value with data if the value equals old, and reports whether it did.
	swap(ctx context.Context, name string, old, data []byte) (bool, error)
}

type nodeStore struct{ node *dmutex.Node }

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
	})
	return swapped, err
}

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
