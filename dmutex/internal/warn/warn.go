// Package warn turns repeated observations of a problem into one warning, and one notice when the
// problem is over. A condition that comes and goes all day therefore cannot fill a log.
package warn

import (
	"math"
	"strings"
	"sync"
	"time"
)

const (
	// QuietPeriod is how long a condition must be absent before it counts as resolved. The period
	// doubles each time that the condition returns. Conditions must be observed more often than
	// this.
	QuietPeriod = 20 * time.Second
	// maxQuietPeriod bounds the doubling. A condition that is absent for so long is forgotten.
	maxQuietPeriod = time.Hour

	// Never is the delay of a condition that must not cause a new warning, but stays unresolved.
	Never = time.Duration(math.MaxInt64)
)

// Tracker tracks conditions by key, and reports them as values of type T. Its methods are safe for
// concurrent use.
type Tracker[T any] struct {
	report func(T)

	mu         sync.Mutex
	conditions map[string]*condition[T]
}

type condition[T any] struct {
	first, latest time.Time // when the current occurrence was first and last observed
	quietPeriod   time.Duration
	reported      bool // whether the warning has been reported and is not resolved yet
	resolved      T    // the value to report when the condition is resolved
}

// NewTracker returns a Tracker that passes its results to report. The function must not block, and
// must not call the Tracker.
func NewTracker[T any](report func(T)) *Tracker[T] {
	return &Tracker[T]{report: report, conditions: make(map[string]*condition[T])}
}

// Observe records that a condition is present now. Once the condition has lasted for delay, Observe
// reports warning. [Tracker.Sweep] later reports resolved.
//
// The Tracker remembers each key for an hour, so the number of keys must have a bound that
// callers and unauthenticated peers cannot raise.
func (t *Tracker[T]) Observe(key string, delay time.Duration, warning, resolved T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	c := t.conditions[key]
	if c == nil {
		c = &condition[T]{quietPeriod: QuietPeriod}
		t.conditions[key] = c
	}
	if !c.reported && now.Sub(c.latest) >= QuietPeriod {
		c.first = now
	}
	c.latest = now
	if !c.reported && now.Sub(c.first) >= delay {
		c.reported = true
		c.resolved = resolved
		t.report(warning)
	}
}

// Interrupt records that a condition is absent now. If the condition returns, its earlier
// occurrences do not count toward its delay.
func (t *Tracker[T]) Interrupt(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.conditions[key]; c != nil {
		c.first = time.Now()
	}
}

// Prolong keeps the reported conditions whose keys have the prefix from being resolved, as if they
// had been observed now.
func (t *Tracker[T]) Prolong(prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, c := range t.conditions {
		if c.reported && strings.HasPrefix(key, prefix) {
			c.latest = time.Now()
		}
	}
}

// Forget discards a condition without reporting that it is resolved.
func (t *Tracker[T]) Forget(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conditions, key)
}

// End discards a condition that cannot return. If its warning is unresolved, End reports that the
// condition is resolved.
func (t *Tracker[T]) End(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.conditions[key]; c != nil && c.reported {
		t.report(c.resolved)
	}
	delete(t.conditions, key)
}

// HasRoomFor reports whether the Tracker knows a key, or else has fewer conditions than limit.
func (t *Tracker[T]) HasRoomFor(key string, limit int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conditions[key] != nil || len(t.conditions) < limit
}

// Sweep reports the conditions that have been absent for their quiet period. Call it periodically.
func (t *Tracker[T]) Sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for key, c := range t.conditions {
		absent := now.Sub(c.latest)
		switch {
		case c.reported && absent >= c.quietPeriod:
			c.reported = false
			c.quietPeriod = min(2*c.quietPeriod, maxQuietPeriod)
			t.report(c.resolved)
		case !c.reported && absent >= maxQuietPeriod:
			delete(t.conditions, key)
		}
	}
}
