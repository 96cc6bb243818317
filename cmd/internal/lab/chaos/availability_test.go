package chaos

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

const second = time.Second

// The cluster has three nodes. The lease TTL is 1 s, so the startup wait is 1.1 s.
func TestQuorateSeconds(t *testing.T) {
	cut := lab.Link{Cut: true}
	for _, tc := range []struct {
		name    string
		settle  time.Duration
		faults  func(w *connectivity)
		quorate []bool
	}{
		{"nothing", 0, func(*connectivity) {}, []bool{true, true, true, true}},
		{"one node is down", 0, func(w *connectivity) { w.down("n01", second/2) }, []bool{true, true, true, true}},
		{"two nodes pause briefly", 0, func(w *connectivity) {
			w.down("n01", second*3/2)
			w.down("n02", second*3/2)
			w.up("n01", afterPause, second*16/10)
		}, []bool{true, false, true, true}},
		{"two restart at once", 0, func(w *connectivity) {
			w.down("n01", second/2)
			w.down("n02", second/2)
			w.up("n01", afterStart, second*6/10) // ready at 1.7
			w.up("n02", afterStart, second*2)
		}, []bool{false, false, true, true}},
		{"two in turn, the second when the first is only just ready", second / 2, func(w *connectivity) {
			w.down("n01", second/10)
			w.up("n01", afterStart, second*2/10) // ready at 1.3, counts from 1.8
			w.down("n02", second*15/10)
		}, []bool{true, false, true, true}},
		{"the same, without settling", 0, func(w *connectivity) {
			w.down("n01", second/10)
			w.up("n01", afterStart, second*2/10)
			w.down("n02", second*15/10)
		}, []bool{true, true, true, true}},
		{"one way cut, and the third down", 0, func(w *connectivity) {
			w.down("n03", 0)
			w.link("n01", "n02", cut, second*11/10)
			w.link("n01", "n02", lab.Link{}, second*12/10)
		}, []bool{true, false, true, true}},
		{"a link is healthy only when both directions are", 0, func(w *connectivity) {
			w.down("n03", 0)
			w.link("n01", "n02", cut, second*11/10)
			w.link("n02", "n01", cut, second*12/10)
			w.link("n01", "n02", lab.Link{}, second*13/10)
			w.link("n02", "n01", lab.Link{}, second*25/10)
		}, []bool{true, false, false, true}},
		{"two neighbors in a chain are a majority", 0, func(w *connectivity) {
			w.link("n01", "n03", cut, 0)
		}, []bool{true, true, true, true}},
		{"a short delay is not a partition", 0, func(w *connectivity) {
			w.down("n03", 0)
			w.link("n01", "n02", lab.Link{Delay: second / 20}, second)
		}, []bool{true, true, true, true}},
		{"a long delay counts as a partition", 0, func(w *connectivity) {
			w.down("n03", 0)
			w.link("n01", "n02", lab.Link{Delay: second / 20, Jitter: 1}, second*25/10)
		}, []bool{true, true, false, false}},
		{"a harmless change does not restart the settling time", second / 2, func(w *connectivity) {
			w.down("n03", 0)
			w.link("n01", "n02", lab.Link{Delay: second / 50}, second)
			w.link("n01", "n02", lab.Link{}, second*11/10)
		}, []bool{true, true, true, true}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newConnectivity(names(3), second, tc.settle, 0)
			tc.faults(w)
			w.advance(4 * second)
			if !slices.Equal(w.quorate, tc.quorate) {
				t.Errorf("quorate seconds %v, want %v", w.quorate, tc.quorate)
			}
		})
	}
}

// Each of the two delays is harmless, but together they exceed the limit of 50 ms.
func TestDelaysAddUp(t *testing.T) {
	ripple := func() *injection {
		return &injection{Kind: Ripple, Nodes: []string{"n01"}, Link: lab.Link{Delay: second / 50, Jitter: second / 100}}
	}
	target := newFakeCluster(3, "")
	i := newInjector(&run{target: target, plan: &Plan{Nodes: names(3)}, TTL: second}, lab.Link{})
	first, other := ripple(), ripple()
	for _, step := range []struct {
		what    string
		fault   *injection
		state   faultState
		healthy bool
	}{
		{"one delay", first, faultOn, true},
		{"two delays", other, faultOn, false},
		{"the first is over", first, faultOff, true},
	} {
		i.relink(step.fault, step.state)
		if got := i.connectivity.now.majority(target.Now()); got != step.healthy {
			t.Errorf("%s: a majority reaches each other: %v, want %v", step.what, got, step.healthy)
		}
	}
}

// The search for a clique must agree with a brute-force search over all subsets.
func TestCliqueAgainstAllSubsets(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var found int
	for range 2000 {
		n := 3 + r.IntN(6)
		reach := make([]uint64, n)
		for i := range n {
			for j := range i {
				if r.IntN(3) > 0 {
					reach[i] |= 1 << j
					reach[j] |= 1 << i
				}
			}
		}
		size := n/2 + 1
		want := false
		for set := range 1 << n {
			members := 0
			all := true
			for i := range n {
				if set&(1<<i) != 0 {
					members++
					all = all && uint64(set)&^(1<<i)&^reach[i] == 0
				}
			}
			want = want || all && members >= size
		}
		if got := clique(reach, 1<<n-1, size); got != want {
			t.Fatalf("of %b: %v, want %v", reach, got, want)
		}
		if want {
			found++
		}
	}
	if found < 200 || found > 1800 {
		t.Errorf("%d of 2000 graphs have a clique, so the comparison means little", found)
	}
}

func TestAvailabilityCountsOnlyQuorateSeconds(t *testing.T) {
	s := newService(10 * second)
	s.record(5*second, 6*second)             // before the plan
	s.record(9*second, 10*second+1)          // into second 0
	s.record(12*second, 14*second)           // 2, 3 and 4
	s.record(16*second+1, 16*second+1)       // 6
	s.record(18*second, 18*second-second/10) // Second 8: it expired before the checker learned of it.
	quorate := []bool{true, true, true, false, true, true, true, true, true}
	got := s.availability(quorate, 9)
	want := Availability{Seconds: 9, Quorate: 8, Served: 5, Acquired: 3, Ratio: 5.0 / 8, Without: []int{1, 5, 7}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := newService(0).availability(nil, 3); got.Ratio != 1 || got.Quorate != 0 {
		t.Errorf("without a quorate second the ratio is %v of %d, want 1 of 0", got.Ratio, got.Quorate)
	}
}
