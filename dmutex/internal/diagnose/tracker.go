package diagnose

import (
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

const (
	// quietPeriod is how long a condition must be absent before it counts as resolved. The period
	// doubles each time that the condition returns. Conditions must be observed more often than
	// this.
	quietPeriod = 20 * time.Second
	// maxQuietPeriod bounds the doubling. A condition that is absent for so long is forgotten.
	maxQuietPeriod = time.Hour
)

// tracker logs the beginning and the end of each problem once. Its methods are safe for concurrent
// use.
type tracker struct {
	emit func(status.Event) // It must not block, and must not call the tracker.

	mu         sync.Mutex
	conditions map[key]*condition
}

// key identifies a condition. The subject distinguishes the conditions that have the same code.
type key struct{ code, subject string }

type condition struct {
	first, latest time.Time // when the current occurrence was first and last observed
	quietPeriod   time.Duration
	logged        bool         // whether the warning has been logged and is not resolved yet
	resolved      status.Event // the event for the end of the condition
}

func newTracker(emit func(status.Event)) *tracker {
	return &tracker{emit: emit, conditions: make(map[key]*condition)}
}

// observe records that a problem is present now. Once it has lasted for delay, observe logs it with
// the given fields. It reports whether the problem has been logged.
//
// The tracker remembers each subject for an hour, so the number of subjects must have a bound that
// callers and unauthenticated peers cannot raise.
func (t *tracker) observe(subject string, f problem.Finding, delay time.Duration, fields status.Event) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	c := t.conditions[key{f.Code, subject}]
	if c == nil {
		c = &condition{quietPeriod: quietPeriod}
		t.conditions[key{f.Code, subject}] = c
	}
	if !c.logged && now.Sub(c.latest) >= quietPeriod {
		c.first = now
	}
	c.latest = now
	if !c.logged && now.Sub(c.first) >= delay {
		c.logged = true
		c.resolved = status.Event{
			Kind:      status.EventResolved,
			Reason:    f.Code,
			Message:   f.Resolved(),
			Node:      fields.Node,
			Lock:      fields.Lock,
			RequestID: fields.RequestID,
		}
		fields.Kind = status.EventWarning
		fields.Reason = f.Code
		fields.Message = f.String()
		t.emit(fields)
	}
	return c.logged
}

// interrupt records that a condition is absent now. If the condition returns, its earlier
// occurrences do not count toward its delay.
func (t *tracker) interrupt(code, subject string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.conditions[key{code, subject}]; c != nil {
		c.first = time.Now()
	}
}

// prolong keeps the logged conditions that match from being resolved, as if they had been observed
// now.
func (t *tracker) prolong(matches func(key) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, c := range t.conditions {
		if c.logged && matches(k) {
			c.latest = time.Now()
		}
	}
}

// end discards a condition. If it has been logged and isResolved is set, end logs its end.
func (t *tracker) end(code, subject string, isResolved bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.conditions[key{code, subject}]; c != nil && c.logged && isResolved {
		t.emit(c.resolved)
	}
	delete(t.conditions, key{code, subject})
}

// hasRoomFor reports whether the tracker knows a condition, or else has fewer than limit with its
// code.
func (t *tracker) hasRoomFor(code, subject string, limit int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k := range t.conditions {
		if k.code == code {
			limit--
		}
	}
	return limit > 0 || t.conditions[key{code, subject}] != nil
}

// sweep logs the end of the conditions that have been absent for their quiet period.
func (t *tracker) sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, c := range t.conditions {
		switch absent := time.Since(c.latest); {
		case c.logged && absent >= c.quietPeriod:
			c.logged = false
			c.quietPeriod = min(2*c.quietPeriod, maxQuietPeriod)
			t.emit(c.resolved)
		case !c.logged && absent >= maxQuietPeriod:
			delete(t.conditions, k)
		}
	}
}

// recentFindings holds findings by a key until they expire. Its methods are safe for concurrent
// use.
type recentFindings struct{ entries sync.Map }

type recentFinding struct {
	finding problem.Finding

	at    time.Time
	lasts time.Duration
}

func (r *recentFindings) put(key string, f problem.Finding, lasts time.Duration) {
	r.entries.Store(key, &recentFinding{f, time.Now(), lasts})
}

// all returns the findings that have not expired, and discards the others.
func (r *recentFindings) all() map[string]problem.Finding {
	all := make(map[string]problem.Finding)
	for key, entry := range r.entries.Range {
		if f := entry.(*recentFinding); time.Since(f.at) < f.lasts {
			all[key.(string)] = f.finding
		} else {
			r.entries.CompareAndDelete(key, entry)
		}
	}
	return all
}
