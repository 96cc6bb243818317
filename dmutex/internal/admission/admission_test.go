package admission

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/testseed"
)

const ms = time.Millisecond

// popAll returns the indexes of the calls in the order of their turns.
func popAll(q *Queue, calls []*Call, now time.Duration) (order []int) {
	for t := q.Pop(now); t != nil; t = q.Pop(now) {
		order = append(order, slices.Index(calls, t))
	}
	return order
}

func pushAll(q *Queue, count int, call func(i int) Call) (calls []*Call) {
	for i := range count {
		calls = append(calls, new(call(i)))
		q.Push(calls[i], 0)
	}
	return calls
}

func TestOrderOfTurns(t *testing.T) {
	distinct := func(i int) Call { return Call{Lock: fmt.Sprint(i)} }
	for _, test := range []struct {
		name  string
		call  func(int) Call
		count int
		now   time.Duration
		want  []int
	}{
		{"a burst is served in order", distinct, 4, fifoTime, []int{0, 1, 2, 3}},
		{
			"an overload serves the newest, and sometimes the oldest", distinct, 18, fifoTime + 1,
			[]int{17, 16, 15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 0, 2, 1},
		},
		{"one lock keeps its order", func(int) Call { return Call{Lock: "a"} }, 4, time.Hour, []int{0, 1, 2, 3}},
		{"a serial call blocks its lock", func(i int) Call { return Call{Lock: fmt.Sprint(i % 2), Serial: true} }, 4, 0, []int{0, 1}},
		{
			"a call that is about to give up is skipped",
			func(i int) Call { return Call{Lock: "a", Timeout: time.Duration(i) * 100 * ms} }, 3, 80 * ms,
			[]int{0, 2},
		},
	} {
		var q Queue
		if got := popAll(&q, pushAll(&q, test.count, test.call), test.now); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// link is a route that serves one call at a time, behind a fixed delay.
type link struct{ roundTrip, perCall time.Duration }

// drain passes a burst over the link. It returns the time that this takes, and the slowest answer.
func (l link) drain(c *Controller, calls int) (total, slowest time.Duration) {
	type answer struct {
		call *Call
		at   time.Duration
	}
	var answers []answer
	var now, busyUntil time.Duration
	for range calls {
		t := new(Call)
		t.Admit = func() {
			busyUntil = max(busyUntil, now) + l.perCall
			answers = append(answers, answer{t, busyUntil + l.roundTrip})
			slowest = max(slowest, busyUntil+l.roundTrip-now)
		}
		if c.Enter(t, now) {
			t.Admit()
		}
	}
	for ; len(answers) > 0; answers = answers[1:] {
		now = answers[0].at
		c.Answered(answers[0].call, now)
		for c.AdmitNext(now) {
		}
	}
	return now, slowest
}

func TestLimitFillsALinkWithoutClogging(t *testing.T) {
	const calls = 20_000
	for _, l := range []link{{ms, ms}, {ms, 10 * time.Microsecond}, {200 * ms, ms}, {200 * ms, 4 * ms}} {
		var c Controller
		c.SetDistance(l.roundTrip)
		total, slowest := l.drain(&c, calls)
		if limit := calls*l.perCall*5/4 + 8*l.roundTrip; total > limit {
			t.Errorf("%v: the burst takes %v, want at most %v", l, total, limit)
		}
		if limit := 2*l.roundTrip + 3*targetDelay; slowest > limit {
			t.Errorf("%v: an answer takes %v, want at most %v", l, slowest, limit)
		}
	}
}

func TestLongerRouteIsLearnedUnderLoad(t *testing.T) {
	var c Controller
	c.SetDistance(ms)
	if total, _ := (link{300 * ms, ms}).drain(&c, 5000); total > 40*time.Second {
		t.Errorf("the burst takes %v", total)
	}
}

func TestOverdueCallsLowerTheLimit(t *testing.T) {
	var c Controller
	calls := make([]Call, 2*initialLimit)
	for i := range calls {
		c.Enter(&calls[i], 0)
	}
	for i := range initialLimit {
		c.Abandon(&calls[i], time.Second)
	}
	if c.limit != minLimit {
		t.Errorf("the limit is %v, want %d", c.limit, minLimit)
	}
}

// Whatever the calls do, those of one lock are admitted in order, and nothing remains in the end.
func TestRandomCallsLeaveNothingBehind(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.New(t), 0))
	var c Controller
	var now time.Duration
	var calls []*Call
	latest := make(map[string]int)
	for i := range 5000 {
		now += time.Duration(random.IntN(20)) * ms
		call := &Call{Lock: fmt.Sprint(random.IntN(50)), Serial: random.IntN(2) == 0, Timeout: time.Duration(random.IntN(3)) * time.Second}
		call.Admit = func() {
			if latest[call.Lock] > i {
				t.Fatalf("call %d has overtaken call %d", latest[call.Lock], i)
			}
			latest[call.Lock] = i
		}
		calls = append(calls, call)
		if c.Enter(call, now) {
			call.Admit()
		}
		other := calls[max(0, i-random.IntN(100))]
		[]func(*Call, time.Duration){c.Answered, c.Abandon}[random.IntN(2)](other, now)
		c.Remove(calls[max(0, i-200)])
		for c.AdmitNext(now) {
		}
	}
	for _, call := range calls {
		c.Remove(call)
	}
	if c.admitted != 0 || c.Len() != 0 || c.Full() || len(c.queue.lines) != 0 {
		t.Errorf("%d admitted calls, %d waiting ones and %d lines remain", c.admitted, c.Len(), len(c.queue.lines))
	}
}

func TestOnlyLateAnswersToManyCallsShowQueues(t *testing.T) {
	for _, test := range []struct {
		name    string
		calls   int
		perCall time.Duration
		want    bool
	}{
		{"prompt answers", 2 * minLimit, ms, false},
		{"late answers to few calls", minLimit - 1, 100 * ms, false},
		{"late answers to many calls", 2 * minLimit, 20 * ms, true},
	} {
		var c Controller
		end, _ := link{ms, test.perCall}.drain(&c, test.calls)
		if c.Queuing(end) != test.want || c.Queuing(end+queuingTime) {
			t.Errorf("%s: Queuing is %t at the end, and %t later", test.name, c.Queuing(end), c.Queuing(end+queuingTime))
		}
	}
}

func TestOperationsOfLeasesTakePlacesButLeaveSome(t *testing.T) {
	for operations, want := range map[int]int{0: initialLimit, 20: initialLimit - 20, 1000: minLimit} {
		var c Controller
		c.SetOperations(operations)
		admitted := 0
		for c.Enter(&Call{Lock: fmt.Sprint(admitted)}, 0) {
			admitted++
		}
		if admitted != want {
			t.Errorf("%d operations: got %d admitted calls, want %d", operations, admitted, want)
		}
	}
}
