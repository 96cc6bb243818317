package runner

import (
	"testing"
	"time"
)

func TestScheduleTerminatesAndKillsInTime(t *testing.T) {
	const (
		g        = time.Second
		deadline = 100 * time.Second
		tick     = 5 * time.Second
	)
	type step struct {
		now, deadline time.Duration
		want          action
	}
	tests := []struct {
		name  string
		steps []step
	}{
		{"nothing before 2G", []step{{0, deadline, actNothing}, {deadline - 2*g - 1, deadline, actNothing}}},
		{"term, then kill, each once", []step{
			{deadline - 2*g, deadline, actTerminate},
			{deadline - g - 1, deadline, actNothing},
			{deadline - g, deadline, actKill},
			{deadline, deadline, actNothing},
		}},
		{"kill at once when late", []step{{deadline - g, deadline, actKill}}},
		{"kill at once when very late", []step{{deadline + time.Hour, deadline, actKill}}},
		{"a deadline that moves on", []step{{deadline - 2*g - 1, deadline, actNothing}, {deadline, 2 * deadline, actNothing}}},
		{"one that moves on after term", []step{
			{deadline - 2*g, deadline, actTerminate},
			{deadline - g, 2 * deadline, actKill},
		}},
	}
	for _, test := range tests {
		w := schedule{grace: g}
		for i, l := range test.steps {
			if got := w.step(l.now, l.deadline); got != l.want {
				t.Errorf("%s: look %d at %v: action %d, want %d", test.name, i, l.now, got, l.want)
			}
		}
	}

	const limit = 50 * time.Second
	const timeout = 10 * g
	w := schedule{grace: g, stopTimeout: timeout, limit: limit}
	if got := w.wait(limit-3, deadline, tick); got != 3 {
		t.Errorf("wait is %v, want the 3ns that are left until the limit", got)
	}
	for _, l := range []step{
		{limit - 1, deadline, actNothing},
		{limit + 7, deadline, actTerminate}, // A late step still grants the stop timeout.
		{limit + 7 + timeout - 1, deadline, actNothing},
		{limit + 7 + timeout, deadline, actKill},
	} {
		if got := w.step(l.now, l.deadline); got != l.want {
			t.Errorf("with a limit, at %v: action %d, want %d", l.now, got, l.want)
		}
	}
	for until, overdue := range map[time.Duration]bool{limit + 2*g: false, limit + 2*g + 1: true} {
		w = schedule{grace: g, limit: limit}
		if got := w.step(deadline, until); got != actKill || w.overdue != overdue {
			t.Errorf("after a limit of %v and a lease until %v: action %d, overdue %v", limit, until, got, w.overdue)
		}
	}

	w = schedule{grace: g}
	if got := w.wait(0, deadline, tick); got != tick {
		t.Errorf("far from the deadline wait is %v, want the tick", got)
	}
	if got := w.wait(deadline-2*g-3, deadline, tick); got != 3 {
		t.Errorf("wait is %v, want the 3ns that are left until term", got)
	}
	w.step(deadline-2*g, deadline)
	if got := w.wait(deadline-2*g, 2*deadline, tick); got != g {
		t.Errorf("after term wait is %v, want G", got)
	}
	if got := w.wait(deadline, deadline, tick); got != 0 {
		t.Errorf("wait is %v, want none when kill is due", got)
	}

	w = schedule{grace: g}
	w.killNow(7)
	if got := w.step(7, deadline); got != actKill {
		t.Errorf("after a loss: action %d, want kill", got)
	}
	w = schedule{grace: g}
	w.end(0, deadline-g)
	if got := w.step(0, 2*deadline); got != actNothing {
		t.Errorf("after an early end: action %d, want none until the deadline known then", got)
	}
	if got := w.step(deadline-g, 2*deadline); got != actKill {
		t.Errorf("after an early end: action %d, want kill at the deadline known then - G", got)
	}
}

func TestScheduleGrantsTheStopTimeoutOnlyUnderAHealthyLease(t *testing.T) {
	const g, timeout, began, far = time.Second, 10 * time.Second, time.Minute, time.Hour
	for cause, begin := range map[string]func(*schedule){
		"limit":   func(s *schedule) { s.step(began, began+3*g) },
		"request": func(s *schedule) { s.stop(began) },
	} {
		for name, test := range map[string]struct {
			then             func(*schedule)
			deadline, killAt time.Duration
		}{
			"renewals":         {func(*schedule) {}, far, began + timeout},
			"no renewal":       {func(*schedule) {}, began + 3*g, began + 2*g},
			"a loss":           {func(s *schedule) { s.killNow(began + g) }, far, began + g},
			"a second request": {func(s *schedule) { s.stop(began + g) }, far, began + timeout},
		} {
			s := &schedule{grace: g, stopTimeout: timeout, limit: began}
			begin(s)
			test.then(s)
			if s.step(test.killAt-1, test.deadline) != actNothing || s.step(test.killAt, test.deadline) != actKill || s.terminatedAt != began {
				t.Errorf("%s, then %s: got %+v, want a termination at %v and a kill at %v", cause, name, s, began, test.killAt)
			}
		}
	}
	s := &schedule{grace: g, stopTimeout: timeout}
	s.step(began, began+2*g)
	if s.stop(began) || s.step(began+g, far) != actKill {
		t.Errorf("a request has extended the grace period: %+v", s)
	}
}
