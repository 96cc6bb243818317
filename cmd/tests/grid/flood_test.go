package grid

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	// measuredTime is the end of a flood, during which its goodput is measured.
	measuredTime = 4 * time.Second
	// recoveryTime is how long after a flood calls must be normal again. LIMITS.md promises it.
	recoveryTime = 10 * time.Second
	// leastGoodput is the percentage of the capacity that a flood keeps. LIMITS.md promises it.
	leastGoodput = 50
)

func floodRows() []row {
	loads, tenfold := []float64{2, 10}, []float64{10}
	plain, both := []kind{locks()}, []way{embedded, connect}
	faults := []link{lossy, jittery, hiccup, longer}
	return slices.Concat(
		product(loads, times(1, 80, 300, 500), times(50, 200, 1000, patient/ms), []link{clean}, plain, both),
		product([]float64{1.1}, times(1, 80, 300), times(1000), []link{clean}, plain, both),
		product(tenfold, times(1, 80, 300), times(1000), faults, plain, both),
		product(loads, times(1, 80, 300), times(200, 1000), []link{clean}, plain, []way{crowd}),
		product(tenfold, times(80), times(1000, patient/ms), oddLinks(), plain, both),
		product(tenfold, times(80), times(1000, patient/ms), []link{clean}, plain, []way{fleet}),
		product(loads, times(1), times(50), []link{clean}, otherKinds(), both),
		product(loads, times(80), times(200, 1000), []link{clean}, otherKinds(), both),
		product(loads, times(300), times(patient/ms), []link{clean}, otherKinds(), both),
	)
}

func TestFloods(t *testing.T) {
	testsize.LeaveToCI(t)
	rows := sample(floodRows(), 6)
	eachRow(t, rows, oneSeed, func(w *world, capacity float64) {
		defer w.lead("leader", 0)()
		if w.link == clean && w.way.nodes() == 1 {
			defer w.lead("hasty-leader", max(time.Second, 8*w.roundTrip))()
		}
		ctx := w.t.Context()
		w.offer(ctx, capacity/2, time.Second+2*w.roundTrip, w.feasibleDeadline())
		goodput := 100 * w.flood(w.load*capacity) / capacity
		w.offer(ctx, capacity/2, recoveryTime, w.feasibleDeadline())
		later := w.offer(ctx, capacity/2, 2*time.Second, w.feasibleDeadline())
		normal := later.service()
		w.t.Logf("%v: goodput %.0f %% of %.0f/s, and afterwards %v", w.row, goodput, capacity, normal)
		if w.promisesGoodput() && goodput < leastGoodput {
			w.t.Errorf("the goodput must be at least %v %%", leastGoodput)
		}
		if w.link.isSteady() && normal.Percent < 100-maxCost {
			w.t.Errorf("calls fail after the flood: %v", later.failure)
		}
	})
}

// promisesGoodput reports whether LIMITS.md promises leastGoodput for the flood of a row.
func (r row) promisesGoodput() bool {
	isNamedAsLimit := r.kind.name == "brief-locks" && r.way == embedded ||
		r.kind.name == "lists" && r.roundTrip == 300*ms ||
		r.way.nodes() > 1 && r.deadline < time.Second
	isClean := r.link == clean || r.link == wideUplink || r.link == wideDownlink
	return isClean && r.roundTrip <= 300*ms && r.hasTime() && !isNamedAsLimit
}

// lead acquires a lock with a TTL, which is zero for that of the members. It returns a function
// that checks that the lease has lasted.
func (w *world) lead(name string, ttl time.Duration) (check func()) {
	lease, err := w.lockers[0].Mutex(name, dmutex.WithLongHold(), dmutex.WithTTL(ttl)).Lock(w.t.Context())
	w.must(err)
	return func() {
		if err := lease.Unlock(); err != nil {
			w.t.Error(err)
		}
	}
}

// feasibleDeadline returns the deadline of the row if a light load can always meet it, and a longer
// one otherwise.
func (w *world) feasibleDeadline() time.Duration {
	if w.link == clean && w.hasTime() {
		return min(w.deadline, 3*time.Second)
	}
	return 3 * time.Second
}

// flood offers calls at a rate per second, and returns their goodput. All its callers leave when it
// ends.
func (w *world) flood(rate float64) (goodput float64) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	w.disturbAfter(time.Second)
	onset := 2*time.Second + 20*w.roundTrip
	if w.way.nodes() > 1 { // Each node sees only a light load until the queue delays its answers.
		onset += 12 * time.Second
	}
	time.AfterFunc(onset/2, w.checkStatus) // Its long replies would lower the measured goodput.
	return w.offer(ctx, rate, onset+measuredTime, w.deadline).goodput(measuredTime)
}

// checkStatus checks that the status of the cluster does not wait behind a flood.
func (w *world) checkStatus() {
	ctx, cancel := context.WithTimeout(w.t.Context(), measuredTime)
	defer cancel()
	if _, err := w.nodes[0].Inspect(ctx); err != nil && w.link == clean {
		w.t.Errorf("the status fails during the flood: %v", err)
	}
}
