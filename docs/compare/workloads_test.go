package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"
)

// brokenLock returns clients that all acquire every lock immediately.
func brokenLock(n int, unlockErr error) []client {
	return slices.Repeat([]client{func(ctx context.Context, _ string) (held, error) {
		return held{unlock: func() error { return unlockErr }}, ctx.Err()
	}}, n)
}

func TestTwoHoldersFailTheRun(t *testing.T) {
	for name, measure := range map[string]workload{"fight": contend, "handoff": handoff} {
		if _, err := measure(t.Context(), brokenLock(fighters, nil), 2*time.Second); !errors.Is(err, errOverlap) {
			t.Errorf("%s: got %v, want %v", name, err, errOverlap)
		}
	}
}

func TestFailedUnlockFailsTheRun(t *testing.T) {
	for i, measure := range []workload{freeLock, sameLock, manyLocks, contend, handoff} {
		if _, err := measure(t.Context(), brokenLock(2, io.EOF), time.Millisecond); !errors.Is(err, io.EOF) {
			t.Errorf("workload %d: got %v, want %v", i, err, io.EOF)
		}
	}
}

func TestLostUpdateFailsTheRun(t *testing.T) {
	forgetful := func(context.Context, string) (uint64, error) { return 1, nil }
	if _, err := updateRate(t.Context(), forgetful, 1, time.Second); !errors.Is(err, errLostUpdate) {
		t.Errorf("got %v, want %v", err, errLostUpdate)
	}
}
