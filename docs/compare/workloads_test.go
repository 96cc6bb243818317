package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"
)

// openDoor returns clients that all get each lock at once.
func openDoor(n int, unlockErr error) []client {
	return slices.Repeat([]client{func(ctx context.Context, _ string) (held, error) {
		return held{unlock: func() error { return unlockErr }}, ctx.Err()
	}}, n)
}

func TestTwoHoldersFailTheRun(t *testing.T) {
	for name, measure := range map[string]workload{"fight": fight, "handOver": handOver} {
		if _, err := measure(t.Context(), openDoor(fighters, nil), 2*time.Second); !errors.Is(err, errOverlap) {
			t.Errorf("%s: got %v, want %v", name, err, errOverlap)
		}
	}
}

func TestFailedUnlockFailsTheRun(t *testing.T) {
	for i, measure := range []workload{freeLock, sameLock, manyLocks, fight, handOver} {
		if _, err := measure(t.Context(), openDoor(2, io.EOF), time.Millisecond); !errors.Is(err, io.EOF) {
			t.Errorf("workload %d: got %v, want %v", i, err, io.EOF)
		}
	}
}
