package chaos

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// step is one call to a checker.
type step func(t *testing.T, c *checker)

func enters(worker int, seq uint64, acquired, entered, deadline time.Duration) step {
	return func(t *testing.T, c *checker) {
		t.Helper()
		if err := c.enter(interval{worker: worker, seq: seq, acquired: acquired, entered: entered, deadline: deadline}); err != nil {
			t.Fatalf("enter of worker %d: %v", worker, err)
		}
	}
}

func leaves(worker int, seq uint64, deadline, now time.Duration) step {
	return func(t *testing.T, c *checker) {
		t.Helper()
		if err := c.leave(worker, seq, deadline, now); err != nil {
			t.Fatalf("leave of worker %d: %v", worker, err)
		}
	}
}

func renews(worker int, seq uint64, deadline time.Duration) step {
	return func(_ *testing.T, c *checker) { c.renew(worker, seq, deadline) }
}

func TestCheckerFindsOverlaps(t *testing.T) {
	for _, tc := range []struct {
		name                        string
		steps                       []step
		overlaps, expired, handoffs int
		ends                        []time.Duration // The ends that are passed to onEnd.
	}{
		{
			name:     "one after the other",
			steps:    []step{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 21, 22, 110), leaves(2, 1, 110, 30)},
			handoffs: 1, ends: []time.Duration{20, 30},
		},
		{
			name:  "the same worker twice is not a handoff",
			steps: []step{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(1, 2, 21, 22, 110), leaves(1, 2, 110, 30)},
			ends:  []time.Duration{20, 30},
		},
		{
			name:     "entering while another worker holds the lock",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 15, 16, 100)},
			overlaps: 1, handoffs: 1,
		},
		{
			name:     "entering while two others hold the lock counts once",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 15, 16, 100), enters(3, 1, 16, 17, 100)},
			overlaps: 2, handoffs: 2,
		},
		{
			name:     "acquired before the other left, but reported afterwards",
			steps:    []step{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 19, 21, 110)},
			overlaps: 1, handoffs: 1, ends: []time.Duration{20},
		},
		{
			name:     "acquired at the moment when the other left",
			steps:    []step{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 20, 21, 110)},
			handoffs: 1, ends: []time.Duration{20},
		},
		{
			name:     "a lease ends at its deadline",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 100, 120, 200), leaves(1, 1, 100, 130)},
			handoffs: 1, expired: 1, ends: []time.Duration{100},
		},
		{
			name:     "a lease is valid until its deadline",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 99, 120, 200)},
			overlaps: 1, handoffs: 1,
		},
		{
			name:    "an expired lease without a successor",
			steps:   []step{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 130)},
			expired: 1, ends: []time.Duration{100},
		},
		{
			name:     "a renewal moves the deadline",
			steps:    []step{enters(1, 1, 10, 11, 100), renews(1, 1, 150), enters(2, 1, 120, 121, 200)},
			overlaps: 1, handoffs: 1,
		},
		{
			name:  "a renewal never shortens a lease",
			steps: []step{enters(1, 1, 10, 11, 100), renews(1, 1, 50), leaves(1, 1, 60, 80)},
			ends:  []time.Duration{80},
		},
		{
			name:     "a late renewal overlaps the first successor",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 110, 111, 115), enters(3, 1, 160, 161, 200), renews(1, 1, 150)},
			overlaps: 1, handoffs: 2, expired: 1, // Only the lease of worker 2 has expired.
		},
		{
			name:     "a late renewal ends before the first successor",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 160, 161, 300), leaves(1, 1, 150, 170)},
			handoffs: 1, expired: 1, ends: []time.Duration{150},
		},
		{
			name:     "the renewal of another lease is ignored",
			steps:    []step{enters(1, 2, 10, 11, 100), renews(1, 1, 150), renews(2, 2, 150), enters(2, 1, 110, 111, 200)},
			handoffs: 1, expired: 1,
		},
		{
			name:     "a fast clock does not hide an overlap",
			steps:    []step{enters(1, 1, 10, 11, 100), enters(2, 1, 1000, 50, 200)},
			overlaps: 1,
			handoffs: 1,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var ends []time.Duration
			c := &checker{onEnd: func(in interval) { ends = append(ends, in.ended) }}
			for _, a := range tc.steps {
				a(t, c)
			}
			if c.counts.Overlaps != tc.overlaps || c.counts.Expired != tc.expired || c.counts.Handoffs != tc.handoffs {
				t.Errorf("overlaps %d, expired %d, handoffs %d; want %d, %d, %d",
					c.counts.Overlaps, c.counts.Expired, c.counts.Handoffs, tc.overlaps, tc.expired, tc.handoffs)
			}
			if !slices.Equal(ends, tc.ends) {
				t.Errorf("leases ended at %v, want %v", ends, tc.ends)
			}
		})
	}
}

func TestCheckerRejectsImpossibleEvents(t *testing.T) {
	c := new(checker)
	enters(1, 1, 10, 11, 100)(t, c)
	if err := c.enter(interval{worker: 1, seq: 2, acquired: 20, entered: 21, deadline: 120}); err == nil {
		t.Error("a worker entered twice, want an error")
	}
	if err := c.leave(2, 1, 100, 30); err == nil {
		t.Error("a worker left without entering, want an error")
	}
	leaves(1, 1, 100, 30)(t, c)
	if err := c.leave(1, 1, 100, 31); err == nil {
		t.Error("a worker left twice, want an error")
	}
	enters(1, 3, 40, 41, 50)(t, c)
	enters(2, 1, 60, 61, 100)(t, c) // The lease of worker 1 has expired by now.
	if err := c.enter(interval{worker: 1, seq: 4, acquired: 110, entered: 111, deadline: 200}); err == nil {
		t.Error("a worker entered without leaving its expired lease, want an error")
	}
}

func TestCheckerRequiresIncreasingTokens(t *testing.T) {
	c := new(checker)
	for i, tc := range []struct {
		token  uint64
		faults int
	}{{5, 0}, {9, 0}, {9, 1}, {8, 2}, {10, 2}} {
		seq, at := uint64(i), time.Duration(100*i)
		enters(i%2, seq, at, at+1, at+50)(t, c)
		c.token(i%2, seq, tc.token)
		leaves(i%2, seq, at+50, at+20)(t, c)
		c.token(i%2, seq, 1) // The lease has ended, so its token is ignored.
		if c.counts.TokenFaults != tc.faults || c.counts.Tokens != i+1 {
			t.Errorf("after token %d: %d of %d tokens are faults, want %d of %d", tc.token, c.counts.TokenFaults, c.counts.Tokens, tc.faults, i+1)
		}
	}
}

// event is one report from a worker in a random run.
type event struct {
	at     time.Duration
	kind   string
	worker int
	seq    uint64
	h      interval
}

// The workers of a random run ignore each other, so their leases may overlap. The checker must find
// an overlap exactly if two of the true intervals intersect.
func TestCheckerAgreesWithPairwiseComparison(t *testing.T) {
	var clean, dirty int
	for seed := range uint64(4000) {
		events, intervals := randomRun(rand.New(rand.NewPCG(seed, 1)))
		want := false
		for i, a := range intervals {
			for _, b := range intervals[i+1:] {
				want = want || (a.worker != b.worker && a.acquired < b.ended && b.acquired < a.ended)
			}
		}
		c := new(checker)
		for _, l := range events {
			var err error
			switch l.kind {
			case "enter":
				l.h.entered = l.at
				err = c.enter(l.h)
			case "renew":
				c.renew(l.worker, l.seq, l.h.deadline)
			case "leave":
				err = c.leave(l.worker, l.seq, l.h.deadline, l.at)
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		if got := c.counts.Overlaps > 0; got != want {
			t.Fatalf("seed %d: the checker found %d overlaps, but the intervals %+v overlap: %v", seed, c.counts.Overlaps, intervals, want)
		}
		if want {
			dirty++
		} else {
			clean++
		}
	}
	if clean < 200 || dirty < 200 {
		t.Errorf("%d clean and %d dirty runs, want at least 200 of each for the comparison to mean something", clean, dirty)
	}
}

// randomRun returns the events that the checker receives and the true interval of each lease. The
// events of one worker arrive in order but late. A lease ends when the checker receives its leave
// event, because the worker waits for that.
func randomRun(r *rand.Rand) (events []event, intervals []interval) {
	between := func(low, high int) time.Duration { return time.Duration(low + r.IntN(high-low)) }
	spread := 20 + r.IntN(400)
	for worker := range 3 {
		now := between(0, spread)
		for seq := range uint64(1 + r.IntN(3)) {
			h := interval{worker: worker, seq: seq, acquired: now, deadline: now + between(10, 40)}
			now += between(1, 5)
			events = append(events, event{now, "enter", worker, seq, h})
			if r.IntN(2) == 0 && now < h.deadline { // The renewal is timely, but may be reported late.
				h.deadline += between(5, 40)
				now += between(1, 40)
				events = append(events, event{now, "renew", worker, seq, h})
			}
			now += between(1, 50)
			events = append(events, event{now, "leave", worker, seq, h})
			h.ended = min(now, h.deadline)
			intervals = append(intervals, h)
			now += between(1, spread)
		}
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return events, intervals
}

func TestCheckFindsViolationsInRecordedLeases(t *testing.T) {
	for _, tc := range []struct {
		name   string
		leases []Finished
		want   []int
	}{
		{"one after the other", []Finished{{1, 5, 1}, {5, 5, 0}, {5, 9, 2}}, nil},
		{"an overlap", []Finished{{1, 5, 1}, {4, 9, 2}}, []int{1}},
		{"two leases within another", []Finished{{1, 9, 1}, {2, 3, 2}, {4, 5, 3}, {9, 10, 4}}, []int{1, 2}},
		{"a repeated token", []Finished{{1, 2, 7}, {3, 4, 0}, {5, 6, 7}}, []int{2}},
		{"a lower token of a lease without duration", []Finished{{1, 2, 7}, {3, 3, 6}}, []int{1}},
	} {
		if got := Check(tc.leases); !slices.Equal(got, tc.want) {
			t.Errorf("%s: violations at %v, want %v", tc.name, got, tc.want)
		}
	}
}
