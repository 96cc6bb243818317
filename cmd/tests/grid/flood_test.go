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
	// recoveryTime is how long after a flood calls must be normal again.
	recoveryTime = 3 * time.Second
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
		product(loads, times(1), times(50), []link{clean}, otherKinds(), both),
		product(loads, times(80), times(200, 1000), []link{clean}, otherKinds(), both),
		product(loads, times(300), times(patient/ms), []link{clean}, otherKinds(), both),
	)
}

func TestFloods(t *testing.T) {
	testsize.LeaveToCI(t)
	rows := sample(floodRows(), 6)
	eachRow(t, rows, func(t *testing.T, r row, capacity float64) {
		w := boot(t, r)
		defer w.lead("leader", 0)()
		if r.link == clean && r.way != crowd {
			defer w.lead("hasty-leader", max(time.Second, 8*r.roundTrip))()
		}
		w.offer(t.Context(), capacity/2, time.Second+2*r.roundTrip, w.feasibleDeadline())
		goodput := 100 * w.flood(r.load*capacity) / capacity
		w.offer(t.Context(), capacity/2, recoveryTime, w.feasibleDeadline())
		later := w.offer(t.Context(), capacity/2, 2*time.Second, w.feasibleDeadline())
		normal := later.service()
		t.Logf("%v: goodput %.0f %% of %.0f/s, and afterwards %v", r, goodput, capacity, normal)
		if goodput < r.leastGoodput() {
			t.Errorf("the goodput must be at least %v %%", r.leastGoodput())
		}
		if normal.Percent < 97 {
			t.Errorf("calls fail after the flood: %v", later.failure)
		}
	})
}

// leastGoodput returns the percentage of the capacity that the flood of a row must achieve.
func (r row) leastGoodput() float64 {
	switch {
	case r.link != clean || r.roundTrip > 300*ms || !r.hasTime():
		return 0
	// LIMITS.md names these floods.
	case r.kind.name == "brief-locks" && r.way == embedded, r.kind.name == "lists" && r.roundTrip == 300*ms,
		r.way == crowd && r.deadline < time.Second:
		return 40
	}
	return 80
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
	time.AfterFunc(time.Second, w.disturb)
	onset := 2*time.Second + 20*w.roundTrip
	if w.way == crowd { // Each node sees only a light load until the queue delays its answers.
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
