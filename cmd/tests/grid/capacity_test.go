package grid

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// eachRow runs a subtest for each row, two at a time. The subtest boots a world in virtual time for
// each of the row's seeds. It passes the capacity for the row's calls, in calls per second.
func eachRow(t *testing.T, rows []row, seeds func(row) uint64, run func(w *world, capacity float64)) {
	t.Helper()
	test := t.Name()
	var known capacities
	var subtests sync.WaitGroup
	turns := make(chan struct{}, 2)
	for _, r := range rows {
		turns <- struct{}{}
		subtests.Go(func() {
			defer func() { <-turns }()
			t.Run(r.String(), func(t *testing.T) {
				// An agent answers repeated watches itself, but the first ones need the members.
				capacity := min(known.of(t, r.kind, r.way), known.of(t, r.kind, embedded))
				for i := range seeds(r) {
					synctest.Test(t, func(t *testing.T) { run(boot(t, r, *seed+i), capacity) })
				}
				if t.Failed() {
					t.Log(replay(test, r))
				}
			})
		})
	}
	subtests.Wait()
}

func oneSeed(row) uint64 { return 1 }

// replay says how to repeat a row of a test. A seed does not determine the order of goroutines, so
// the command runs the row several times.
func replay(test string, r row) string {
	return fmt.Sprintf("replay: go test -tags slow ./cmd/tests/grid -all -v -seed %d -count 5 -run '%s/%s'", *seed, test, r.pattern())
}

// capacities measures the capacity once for each kind of call and way of calling.
type capacities struct {
	mu       sync.Mutex
	measured map[string]float64
}

func (c *capacities) of(t *testing.T, k kind, w way) float64 {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	short := row{roundTrip: ms, link: clean, kind: k, way: w}
	if c.measured == nil {
		c.measured = make(map[string]float64)
	}
	if c.measured[short.String()] == 0 {
		synctest.Test(t, func(t *testing.T) { c.measured[short.String()] = boot(t, short, 1).capacity() })
	}
	return c.measured[short.String()]
}

// capacity returns the throughput of callers that each wait for their previous call. They are too
// few to wait for admission, but enough to keep a short link busy.
func (w *world) capacity() float64 {
	const callers, warmUp, measured = 16, 2 * time.Second, 3 * time.Second
	random := rand.New(rand.NewPCG(1, 0))
	var s tally
	var loops sync.WaitGroup
	defer loops.Wait()
	end := time.Now().Add(warmUp + measured)
	for range callers {
		own := rand.New(rand.NewPCG(random.Uint64(), 0))
		loops.Go(func() {
			for time.Now().Before(end) {
				s.add(0, 0, w.call(w.t.Context()))
				time.Sleep(time.Duration(own.Int64N(int64(10 * ms)))) // Callers in lockstep would leave the link idle.
			}
		})
	}
	time.Sleep(time.Until(end))
	return twoDigits(s.goodput(measured))
}

// twoDigits rounds a capacity, so that two runs offer the same load.
func twoDigits(v float64) float64 {
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", v), 64) // The text is a number.
	return v
}
