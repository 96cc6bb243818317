package chaos

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

const second = time.Second

// TestWeather has one node of three go, or one link, or two, and looks at which
// seconds a majority was whole in. T is 1 s, so a quarantine lasts 1.1 s.
func TestWeather(t *testing.T) {
	cut := dmutextest.Link{Cut: true}
	for _, tc := range []struct {
		name   string
		settle time.Duration
		happen func(w *weather)
		fair   []bool
	}{
		{"nothing", 0, func(*weather) {}, []bool{true, true, true, true}},
		{"one node is down", 0, func(w *weather) { w.down("n01", second/2) }, []bool{true, true, true, true}},
		{"two nodes stand still for a moment", 0, func(w *weather) {
			w.down("n01", second*3/2)
			w.down("n02", second*3/2)
			w.up("n01", false, second*16/10)
		}, []bool{true, false, true, true}},
		{"two restart at once", 0, func(w *weather) {
			w.down("n01", second/2)
			w.down("n02", second/2)
			w.up("n01", true, second*6/10) // ready at 1.7
			w.up("n02", true, second*2)
		}, []bool{false, false, true, true}},
		{"two in turn, the second when the first is only just ready", second / 2, func(w *weather) {
			w.down("n01", second/10)
			w.up("n01", true, second*2/10) // ready at 1.3, counts from 1.8
			w.down("n02", second*15/10)
		}, []bool{true, false, true, true}},
		{"the same, without settling", 0, func(w *weather) {
			w.down("n01", second/10)
			w.up("n01", true, second*2/10)
			w.down("n02", second*15/10)
		}, []bool{true, true, true, true}},
		{"one way cut, and the third down", 0, func(w *weather) {
			w.down("n03", 0)
			w.link("n01", "n02", cut, second*11/10)
			w.link("n01", "n02", dmutextest.Link{}, second*12/10)
		}, []bool{true, false, true, true}},
		{"both directions of one link: it is whole when both are", 0, func(w *weather) {
			w.down("n03", 0)
			w.link("n01", "n02", cut, second*11/10)
			w.link("n02", "n01", cut, second*12/10)
			w.link("n01", "n02", dmutextest.Link{}, second*13/10)
			w.link("n02", "n01", dmutextest.Link{}, second*25/10)
		}, []bool{true, false, false, true}},
		{"a chain is no majority of three that all reach each other, but a pair of it is", 0, func(w *weather) {
			w.link("n01", "n03", cut, 0)
		}, []bool{true, true, true, true}},
		{"what is no cut", 0, func(w *weather) {
			w.down("n03", 0)
			w.link("n01", "n02", dmutextest.Link{Delay: second / 20}, second)
		}, []bool{true, true, true, true}},
		{"slow is as good as cut", 0, func(w *weather) {
			w.down("n03", 0)
			w.link("n01", "n02", dmutextest.Link{Delay: second / 20, Jitter: 1}, second*25/10)
		}, []bool{true, true, false, false}},
		{"a change of a whole link is no reason to settle again", second / 2, func(w *weather) {
			w.down("n03", 0)
			w.link("n01", "n02", dmutextest.Link{Delay: second / 50}, second)
			w.link("n01", "n02", dmutextest.Link{}, second*11/10)
		}, []bool{true, true, true, true}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWeather(names(3), second, tc.settle, 0)
			tc.happen(w)
			w.advance(4 * second)
			if !slices.Equal(w.fair, tc.fair) {
				t.Errorf("fair seconds %v, want %v", w.fair, tc.fair)
			}
		})
	}
}

// TestWeatherOfDelaysThatAddUp has two delays on all ways, each of which is harmless,
// and one of which is over before the other. T is 1 s, so 50 ms are too much.
func TestWeatherOfDelaysThatAddUp(t *testing.T) {
	ripple := func() *happened {
		return &happened{Fault: Fault{Kind: Ripple, Nodes: []string{"n01"}, Link: dmutextest.Link{Delay: second / 50, Jitter: second / 100}}}
	}
	target := newFakeCluster(3, "")
	i := newInjector(&run{target: target, plan: &Plan{Nodes: names(3)}, ttl: second}, dmutextest.Link{})
	first, other := ripple(), ripple()
	for _, step := range []struct {
		what   string
		fault  *happened
		change int
		whole  bool
	}{
		{"one delay", first, 1, true},
		{"two delays", other, 1, false},
		{"the first is over", first, -1, true},
	} {
		i.relink(step.fault, step.change)
		if got := i.weather.now.majority(target.Now()); got != step.whole {
			t.Errorf("%s: a majority reaches each other: %v, want %v", step.what, got, step.whole)
		}
	}
}

// TestCliqueAgainstAllSubsets compares with the definition.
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
		t.Errorf("%d of 2000 have one: the comparison means little", found)
	}
}

func TestAvailability(t *testing.T) {
	s := newServices(10 * second)
	s.held(5*second, 6*second)             // before the plan
	s.held(9*second, 10*second+1)          // into second 0
	s.held(12*second, 14*second)           // 2, 3 and 4
	s.held(16*second+1, 16*second+1)       // 6
	s.held(18*second, 18*second-second/10) // ended before the judge read it: 8
	fair := []bool{true, true, true, false, true, true, true, true, true}
	got := s.availability(fair, 9)
	want := Availability{Seconds: 9, Fair: 8, Served: 5, Acquired: 3, Ratio: 5.0 / 8, Without: []int{1, 5, 7}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := newServices(0).availability(nil, 3); got.Ratio != 1 || got.Fair != 0 {
		t.Errorf("without a fair second the ratio is %v of %d, want 1 of 0", got.Ratio, got.Fair)
	}
}
