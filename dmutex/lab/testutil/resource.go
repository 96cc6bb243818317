package testutil

import (
	"maps"
	"slices"
	"sync"
	"testing"
	"time"
)

// Resource is the object that a lock protects. It fails the test if two holders use it at once. Its
// methods are safe for concurrent use.
type Resource struct {
	t testing.TB

	mu      sync.Mutex
	inside  []string       // The current holders. There is more than one only after an overlap.
	visits  map[string]int // The number of visits by each holder.
	since   time.Time      // When the current gap between visits began.
	longest time.Duration  // The longest completed gap since the last call of Gap.
}

// NewResource returns an unused resource that reports overlaps to t.
func NewResource(t testing.TB) *Resource {
	return &Resource{t: t, since: time.Now(), visits: make(map[string]int)}
}

// Enter begins a visit. The holder must call leave before it releases the lock.
func (r *Resource) Enter(holder string) (leave func()) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.inside) > 0 {
		r.t.Errorf("mutual exclusion is violated: %s entered the resource while %v used it", holder, r.inside)
	}
	r.inside = append(r.inside, holder)
	r.visits[holder]++
	r.longest = max(r.longest, time.Since(r.since))
	r.since = time.Now()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i := slices.Index(r.inside, holder)
		r.inside = slices.Delete(r.inside, i, i+1)
	}
}

// Visits returns the number of visits by each holder. The caller owns the map.
func (r *Resource) Visits() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.visits)
}

// Total returns the number of visits by all holders.
func (r *Resource) Total() (total int) {
	for _, n := range r.Visits() {
		total += n
	}
	return total
}

// Gap returns the longest time in which no visit began, since the previous call of Gap.
func (r *Resource) Gap() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	longest := max(r.longest, time.Since(r.since))
	r.longest = 0
	r.since = time.Now()
	return longest
}
