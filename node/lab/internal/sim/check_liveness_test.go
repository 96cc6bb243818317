//go:build slow

package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node"
)

func TestServedSeesWhoWaitsTooLong(t *testing.T) {
	p, q := &process{name: "p"}, &process{name: "q"}
	s := &served{waiting: make(map[node.CallID]*call), bound: 100, ttl: 10, since: 1000, excuse: acceptAll}
	s.isExempt = func(*process) bool { return false }
	early, late := &call{id: 1, who: p, started: 10}, &call{id: 2, who: q, started: 1050}
	s.waits(early)
	s.waits(late)
	wantKind(t, s.check(1100), "")
	wantKind(t, s.check(1101), "served")
	s.isExempt = func(who *process) bool { return who == p }
	wantKind(t, s.check(1101), "")
	wantKind(t, s.check(1151), "served")
	if s.over() {
		t.Error("over though q waits")
	}
	s.ends(late)
	wantKind(t, s.check(5000), "")
	if !s.over() {
		t.Error("want it over: who waits is exempt")
	}
}

func TestLeftoverSeesWhatIsKept(t *testing.T) {
	wantKind(t, leftover("m", node.Status{Sessions: 3}), "")
	wantKind(t, leftover("m", node.Status{Locks: 1}), "leftover")
	wantKind(t, leftover("m", node.Status{Requests: 1}), "leftover")
}

// A call that waits may fail only because its caller or its node ended it.
func TestServedSeesACallThatFails(t *testing.T) {
	for _, tt := range []struct {
		call    call
		failure node.FailureReason
		kind    string
	}{
		{call{}, node.FailNoQuorum, "served"},
		{call{}, node.FailOverloaded, "served"},
		{call{}, node.FailClosed, "served"},
		{call{}, node.FailMismatch, "served"},
		{call{try: true}, node.FailBusy, ""},
		{call{canceled: true}, node.FailBusy, ""},
	} {
		s := play(0, func(*script) {})
		tt.call.who = s.procs[root]
		s.callers.checkFailure(&tt.call, &node.Event{Failure: tt.failure})
		wantKind(t, s.violation, tt.kind)
	}
}

func TestOverloadedIsExcusedOnlyByOtherCalls(t *testing.T) {
	for _, tt := range []struct {
		limits node.Limits
		other  []int // The processes that have another call.
		kind   string
	}{
		{node.Limits{Calls: 1}, nil, "served"},
		{node.Limits{Calls: 1}, []int{leafA}, "served"},
		{node.Limits{Calls: 1}, []int{root}, ""},
		{node.Limits{Queue: 1, Locks: 1}, nil, "served"},
		{node.Limits{Queue: 1}, []int{leafA}, ""},
	} {
		s := play(0, func(*script) {})
		s.opt.Limits, s.now = tt.limits, s.now+moment(settleTime*s.opt.TTL)
		for i, p := range tt.other {
			s.callers.calls[node.CallID(i)] = &call{who: s.procs[p]}
		}
		s.callers.checkFailure(&call{who: s.procs[root]}, &node.Event{Failure: node.FailOverloaded})
		wantKind(t, s.violation, tt.kind)
	}
}

// A lease that began on a healthy cluster must not expire.
func TestLostSeesALossWithoutAFault(t *testing.T) {
	for acquired, kind := range map[node.Duration]string{settledAfter*node.Second - 1: "", settledAfter * node.Second: "lost"} {
		s := play(0, func(*script) {})
		s.quiet = true
		s.callers.checkLost(&call{who: s.procs[root], acquired: moment(acquired)}, &node.Event{Loss: node.LossExpired})
		wantKind(t, s.violation, kind)
	}
}
