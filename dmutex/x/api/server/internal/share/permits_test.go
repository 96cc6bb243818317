package share

import (
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
)

// burst is a number of calls that have asked for their permits at the same time.
type burst struct {
	permits *Permits
	now     time.Duration
	frees   []func() // The calls that have not ended, oldest first.
}

func newBurst(calls int) *burst {
	b := new(burst)
	b.permits = NewPermits(16, func() time.Duration { return b.now })
	frees := make([]func(), calls)
	for i := range frees {
		call := &admission.Call{Admit: func() { b.frees = append(b.frees, frees[i]) }}
		free, ok := b.permits.Take("", call)
		frees[i] = free
		if ok {
			call.Admit()
		}
	}
	return b
}

// serve ends a batch of calls after each round trip, like a node. After each call, it passes the
// expected wait to check, with the time that the waiting calls need at the average rate.
func (b *burst) serve(batch int, roundTrip time.Duration, check func(served int, expected, needed time.Duration)) {
	for served := 0; len(b.frees) > 0; served++ {
		if served%batch == 0 {
			b.now += roundTrip
		}
		free := b.frees[0]
		b.frees = b.frees[1:]
		free()
		needed := time.Duration(b.permits.waiting.Load()) * roundTrip / time.Duration(batch)
		check(served, b.permits.ExpectedWait(""), needed)
	}
}

// An estimate that is too high refuses calls that the agent could serve. One that is too low lets a
// flood wait in vain.
func TestExpectedWaitFollowsTheRateOfBatches(t *testing.T) {
	for _, batch := range []int{1, 8, 32, 64} {
		for _, roundTrip := range []time.Duration{20 * time.Millisecond, 300 * time.Millisecond} {
			t.Run(fmt.Sprintf("%d calls in %v", batch, roundTrip), func(t *testing.T) {
				newBurst(1000).serve(batch, roundTrip, func(served int, expected, needed time.Duration) {
					isTooLow := served >= 2*smoothing && expected < needed/2
					if isTooLow || expected > 2*needed {
						t.Fatalf("after %d calls, the expected wait is %v, want about %v", served+1, expected, needed)
					}
				})
			})
		}
	}
}
