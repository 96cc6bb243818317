package chaos

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// act is one thing that a judge is told.
type act func(t *testing.T, j *Judge)

func enters(process int, seq uint64, had, entered, deadline time.Duration) act {
	return func(t *testing.T, j *Judge) {
		t.Helper()
		if err := j.Enter(Hold{Process: process, Seq: seq, Had: had, Entered: entered, Deadline: deadline}); err != nil {
			t.Fatalf("enter of process %d: %v", process, err)
		}
	}
}

func leaves(process int, seq uint64, deadline, now time.Duration) act {
	return func(t *testing.T, j *Judge) {
		t.Helper()
		if err := j.Leave(process, seq, deadline, now); err != nil {
			t.Fatalf("leave of process %d: %v", process, err)
		}
	}
}

func renews(process int, seq uint64, deadline time.Duration) act {
	return func(_ *testing.T, j *Judge) { j.Renew(process, seq, deadline) }
}

func dies(process int, now time.Duration, held bool) act {
	return func(t *testing.T, j *Judge) {
		t.Helper()
		if got := j.Death(process, now); got != held {
			t.Fatalf("death of process %d says held %v, want %v", process, got, held)
		}
	}
}

func TestJudge(t *testing.T) {
	for _, tc := range []struct {
		name                         string
		acts                         []act
		overlaps, expired, handovers int
		over                         []time.Duration // ends in the record
	}{
		{
			name:      "one after the other",
			acts:      []act{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 21, 22, 110), leaves(2, 1, 110, 30)},
			handovers: 1, over: []time.Duration{20, 30},
		},
		{
			name: "the same one again is no hand-over",
			acts: []act{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(1, 2, 21, 22, 110), leaves(1, 2, 110, 30)},
			over: []time.Duration{20, 30},
		},
		{
			name:     "enter while another is inside",
			acts:     []act{enters(1, 1, 10, 11, 100), enters(2, 1, 15, 16, 100)},
			overlaps: 1, handovers: 1,
		},
		{
			name:     "one that enters while two are inside counts once",
			acts:     []act{enters(1, 1, 10, 11, 100), enters(2, 1, 15, 16, 100), enters(3, 1, 16, 17, 100)},
			overlaps: 2, handovers: 2,
		},
		{
			name:     "had the lock before the other left, told after",
			acts:     []act{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 19, 21, 110)},
			overlaps: 1, handovers: 1, over: []time.Duration{20},
		},
		{
			name:      "had it at the very moment the other was out",
			acts:      []act{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 20), enters(2, 1, 20, 21, 110)},
			handovers: 1, over: []time.Duration{20},
		},
		{
			name:      "past its deadline it is out",
			acts:      []act{enters(1, 1, 10, 11, 100), enters(2, 1, 100, 120, 200), leaves(1, 1, 100, 130)},
			handovers: 1, expired: 1, over: []time.Duration{100},
		},
		{
			name:     "just before its deadline it is not",
			acts:     []act{enters(1, 1, 10, 11, 100), enters(2, 1, 99, 120, 200)},
			overlaps: 1, handovers: 1,
		},
		{
			name:    "late with nobody after it",
			acts:    []act{enters(1, 1, 10, 11, 100), leaves(1, 1, 100, 130)},
			expired: 1, over: []time.Duration{100},
		},
		{
			name:     "a renewal moves the deadline",
			acts:     []act{enters(1, 1, 10, 11, 100), renews(1, 1, 150), enters(2, 1, 120, 121, 200)},
			overlaps: 1, handovers: 1,
		},
		{
			name: "a renewal does not move it back",
			acts: []act{enters(1, 1, 10, 11, 100), renews(1, 1, 50), leaves(1, 1, 60, 80)},
			over: []time.Duration{80},
		},
		{
			name:     "a renewal read late: the first to enter since did so too early",
			acts:     []act{enters(1, 1, 10, 11, 100), enters(2, 1, 110, 111, 115), enters(3, 1, 160, 161, 200), renews(1, 1, 150)},
			overlaps: 1, handovers: 2, expired: 1, // process 2; process 1 is not
		},
		{
			name:      "a renewal read late, and nobody entered too early",
			acts:      []act{enters(1, 1, 10, 11, 100), enters(2, 1, 160, 161, 300), leaves(1, 1, 150, 170)},
			handovers: 1, expired: 1, over: []time.Duration{150},
		},
		{
			name:      "the renewal of another hold is nothing",
			acts:      []act{enters(1, 2, 10, 11, 100), renews(1, 1, 150), renews(2, 2, 150), enters(2, 1, 110, 111, 200)},
			handovers: 1, expired: 1,
		},
		{
			name:      "a dead one is out",
			acts:      []act{enters(1, 1, 10, 11, 100), dies(1, 20, true), enters(2, 1, 21, 22, 110)},
			handovers: 1, over: []time.Duration{20},
		},
		{
			name:     "but not before it was dead",
			acts:     []act{enters(1, 1, 10, 11, 100), dies(1, 20, true), enters(2, 1, 19, 22, 110)},
			overlaps: 1, handovers: 1, over: []time.Duration{20},
		},
		{
			name:      "a death read late ends it at its deadline",
			acts:      []act{enters(1, 1, 10, 11, 100), dies(1, 300, true), enters(2, 1, 110, 301, 400)},
			handovers: 1, over: []time.Duration{100},
		},
		{
			name:      "a death after the deadline",
			acts:      []act{enters(1, 1, 10, 11, 100), enters(2, 1, 110, 111, 400), dies(1, 300, false), dies(3, 300, false)},
			handovers: 1, expired: 1, over: []time.Duration{100},
		},
		{
			name:      "a clock that runs ahead does not help",
			acts:      []act{enters(1, 1, 10, 11, 100), enters(2, 1, 1000, 50, 200)},
			overlaps:  1,
			handovers: 1,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var over []time.Duration
			j := NewJudge(func(h Hold) { over = append(over, h.Over) })
			for _, a := range tc.acts {
				a(t, j)
			}
			if j.counts.Overlaps != tc.overlaps || j.counts.Expired != tc.expired || j.counts.Handovers != tc.handovers {
				t.Errorf("overlaps %d, expired %d, hand-overs %d; want %d, %d, %d",
					j.counts.Overlaps, j.counts.Expired, j.counts.Handovers, tc.overlaps, tc.expired, tc.handovers)
			}
			if !slices.Equal(over, tc.over) {
				t.Errorf("holds ended at %v, want %v", over, tc.over)
			}
		})
	}
}

func TestJudgeRefusesWhatCannotBe(t *testing.T) {
	j := NewJudge(nil)
	enters(1, 1, 10, 11, 100)(t, j)
	if err := j.Enter(Hold{Process: 1, Seq: 2, Had: 20, Entered: 21, Deadline: 120}); err == nil {
		t.Error("a process that is inside entered again, want an error")
	}
	if err := j.Leave(2, 1, 100, 30); err == nil {
		t.Error("a process that is not inside left, want an error")
	}
	leaves(1, 1, 100, 30)(t, j)
	if err := j.Leave(1, 1, 100, 31); err == nil {
		t.Error("a process left twice, want an error")
	}
	enters(1, 3, 40, 41, 50)(t, j)
	enters(2, 1, 60, 61, 100)(t, j) // process 1 is late now
	if err := j.Enter(Hold{Process: 1, Seq: 4, Had: 110, Entered: 111, Deadline: 200}); err == nil {
		t.Error("a process that came out of nothing entered again, want an error")
	}
}

func TestJudgeTokens(t *testing.T) {
	j := NewJudge(nil)
	for i, tc := range []struct {
		token  uint64
		faults int
	}{{5, 0}, {9, 0}, {9, 1}, {8, 2}, {10, 2}} {
		seq, at := uint64(i), time.Duration(100*i)
		enters(i%2, seq, at, at+1, at+50)(t, j)
		j.Token(i%2, seq, tc.token)
		leaves(i%2, seq, at+50, at+20)(t, j)
		j.Token(i%2, seq, 1) // it is out: not judged
		if c := j.Counts(); c.TokenFaults != tc.faults || c.Tokens != i+1 {
			t.Errorf("after token %d: %d of %d tokens are faults, want %d of %d", tc.token, c.TokenFaults, c.Tokens, tc.faults, i+1)
		}
	}
}

// told is one line of a made-up run, as the judge reads it.
type told struct {
	at      time.Duration
	kind    string
	process int
	seq     uint64
	h       Hold
}

// TestJudgeAgainstIntervals makes up runs of processes that have the lock when
// they like, and compares the judge with all pairs of the true intervals.
func TestJudgeAgainstIntervals(t *testing.T) {
	var clean, dirty int
	for seed := range uint64(4000) {
		lines, intervals := madeUpRun(rand.New(rand.NewPCG(seed, 1)))
		want := false
		for i, a := range intervals {
			for _, b := range intervals[i+1:] {
				want = want || (a.Process != b.Process && a.Had < b.Over && b.Had < a.Over)
			}
		}
		j := NewJudge(nil)
		for _, l := range lines {
			var err error
			switch l.kind {
			case "enter":
				l.h.Entered = l.at
				err = j.Enter(l.h)
			case "renew":
				j.Renew(l.process, l.seq, l.h.Deadline)
			case "leave":
				err = j.Leave(l.process, l.seq, l.h.Deadline, l.at)
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		if got := j.counts.Overlaps > 0; got != want {
			t.Fatalf("seed %d: the judge saw %d overlaps, but the intervals %+v overlap: %v", seed, j.counts.Overlaps, intervals, want)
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

// madeUpRun returns what the judge reads and when each process truly had the lock.
// What a process says is read in its order, some time after it was said; the
// leave counts when it is read, since the process waits for the answer.
func madeUpRun(r *rand.Rand) (lines []told, intervals []Hold) {
	between := func(low, high int) time.Duration { return time.Duration(low + r.IntN(high-low)) }
	spread := 20 + r.IntN(400)
	for process := range 3 {
		now := between(0, spread)
		for seq := range uint64(1 + r.IntN(3)) {
			h := Hold{Process: process, Seq: seq, Had: now, Deadline: now + between(10, 40)}
			now += between(1, 5)
			lines = append(lines, told{now, "enter", process, seq, h})
			if r.IntN(2) == 0 && now < h.Deadline { // renewed before the deadline, read whenever
				h.Deadline += between(5, 40)
				now += between(1, 40)
				lines = append(lines, told{now, "renew", process, seq, h})
			}
			now += between(1, 50)
			lines = append(lines, told{now, "leave", process, seq, h})
			h.Over = min(now, h.Deadline)
			intervals = append(intervals, h)
			now += between(1, spread)
		}
	}
	slices.SortStableFunc(lines, func(a, b told) int { return cmp.Compare(a.at, b.at) })
	return lines, intervals
}
