package transport

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// takeAll drains a queue and returns the numbers of its messages.
func takeAll(t interface{ Fatalf(string, ...any) }, q *queue, now time.Time) (numbers []int, batches int) {
	for {
		batch, frames := q.take(nil, new(sentHeader), now)
		if frames == 0 {
			return numbers, batches
		}
		batches++
		if len(batch) > maxBatch && frames > 1 {
			t.Fatalf("a batch of %d bytes in %d frames, want at most %d bytes", len(batch), frames, maxBatch)
		}
		messages, _, err := decodeFrames(new(Decoder), batch)
		if err != nil || len(messages) != frames {
			t.Fatalf("a batch of %d frames has %d messages and the error %v", frames, len(messages), err)
		}
		for _, m := range messages {
			numbers = append(numbers, int(m.ID.Counter))
		}
	}
}

// The model is a plain list. It checks the limits on count, bytes and age, the order of delivery
// and eviction, and the counters.
func TestQueueMatchesModel(t *testing.T) {
	type item struct {
		number, size int
		at           time.Time
	}
	rapid.Check(t, func(t *rapid.T) {
		var count counters
		lim := Limits{
			QueueMessages: rapid.IntRange(1, 40).Draw(t, "messages"),
			QueueBytes:    rapid.IntRange(300, 8000).Draw(t, "bytes"), QueueAge: 100,
		}
		q := newQueue(&lim, &count)
		var model []item
		var full, stale uint64
		now := time.Unix(0, 0)
		for number := range rapid.IntRange(0, 200).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 20).Draw(t, "passes")))
			if rapid.IntRange(0, 9).Draw(t, "what") > 0 {
				m := request("a", "b", number)
				m.Label = strings.Repeat("x", rapid.IntRange(0, MaxLabel).Draw(t, "label"))
				frame, err := new(Encoder).Message(nil, &m)
				if err != nil {
					t.Fatalf("%v", err)
				}
				q.put(&m, now)
				model = append(model, item{number: number, size: len(frame), at: now})
				total := 0
				for _, i := range model {
					total += i.size
				}
				for len(model) > lim.QueueMessages || total > lim.QueueBytes {
					total -= model[0].size
					model = model[1:]
					full++
				}
				continue
			}
			var want []int
			for _, i := range model {
				if now.Sub(i.at) > lim.QueueAge {
					stale++
					continue
				}
				want = append(want, i.number)
			}
			model = nil
			got, _ := takeAll(t, q, now)
			if len(got) != len(want) {
				t.Fatalf("got %v, want %v", got, want)
			}
			for i := range got {
				if got[i] != want[i] {
					t.Fatalf("got %v, want %v", got, want)
				}
			}
		}
		if s := count.stats(); s.DroppedFull != full || s.DroppedStale != stale {
			t.Fatalf("counted %d full and %d stale, want %d and %d", s.DroppedFull, s.DroppedStale, full, stale)
		}
	})
}

// A queue that is never drained stays within its limits, and an empty queue releases its memory.
func TestQueueMemoryIsBounded(t *testing.T) {
	lim := Limits{}.withDefaults()
	q := newQueue(&lim, new(counters))
	now := time.Now()
	for i := range 20_000 {
		m := request("a", "b", i)
		q.put(&m, now)
		if cap(q.buf) > 4*lim.QueueBytes || cap(q.frames) > 8*lim.QueueMessages {
			t.Fatalf("after %d messages it holds %d bytes and %d frames", i+1, cap(q.buf), cap(q.frames))
		}
	}
	got, batches := takeAll(t, q, now)
	if len(got) != lim.QueueMessages || got[0] != 20_000-lim.QueueMessages {
		t.Errorf("took %d messages, the first number %d, want the last %d", len(got), got[0], lim.QueueMessages)
	}
	if batches > 4 {
		t.Errorf("%d batches, want 4 at most", batches)
	}
	if cap(q.buf) > maxIdleBuffer {
		t.Errorf("an empty queue holds %d bytes, want %d at most", cap(q.buf), maxIdleBuffer)
	}
}

func TestQueueDoesNotAllocate(t *testing.T) {
	lim := Limits{}.withDefaults()
	q := newQueue(&lim, new(counters))
	now := time.Now()
	m := request("a", "b", 1)
	var batch []byte
	var sent sentHeader
	if n := testing.AllocsPerRun(1000, func() {
		for range 3 {
			q.put(&m, now)
		}
		batch, _ = q.take(batch[:0], &sent, now)
	}); n != 0 {
		t.Errorf("%v allocations for three messages, want 0", n)
	}
}
