package grid

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// tally collects the results of the calls of one load.
type tally struct {
	calls   sync.WaitGroup
	offered int

	mu      sync.Mutex
	waits   []time.Duration // The times of the calls that were served.
	ends    []time.Time     // When those calls returned.
	failure error           // The first error.
}

// add records the result of a call. A call is served only if it succeeds by its deadline.
func (s *tally) add(took, deadline time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && took <= deadline {
		s.waits = append(s.waits, took)
		s.ends = append(s.ends, time.Now())
	} else if s.failure == nil {
		s.failure = err
	}
}

// service is how well a load was served.
type service struct {
	Percent float64
	P99     time.Duration // It covers only the calls that were served.
}

func (s service) String() string {
	return fmt.Sprintf("%.1f %% served with a p99 of %v", s.Percent, s.P99.Round(ms))
}

// service waits for the calls, and returns their result.
func (s *tally) service() service {
	s.calls.Wait()
	if len(s.waits) == 0 {
		return service{}
	}
	slices.Sort(s.waits)
	return service{100 * float64(len(s.waits)) / float64(s.offered), s.waits[len(s.waits)*99/100]}
}

// goodput returns the calls per second that were served during the last d.
func (s *tally) goodput(d time.Duration) float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, _ := slices.BinarySearchFunc(s.ends, time.Now().Add(-d), time.Time.Compare)
	return float64(len(s.ends)-first) / d.Seconds()
}
