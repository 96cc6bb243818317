package grid

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node/lab/srcedit"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

var record = flag.String("record", "", "write the results of the light loads to this file, and check nothing")

// withoutAdmission makes each controller admit all calls at once.
func withoutAdmission() srcedit.Edit {
	const signature = "func (c *Controller) hasRoom(now time.Duration) bool {"
	return srcedit.Edit{File: "dmutex/internal/admission/controller.go", Old: signature, New: signature + "\nreturn true\n"}
}

func lightRows() []row {
	half, links := []float64{0.5}, []link{clean, lossy, jittery, hiccup, longer}
	both := []way{embedded, connect}
	rows := slices.Concat(
		product(half, times(1, 20, 80, 300, 500), times(50, 200, 1000, patient/ms), links, []kind{locks()}, both),
		product(half, times(1, 80, 300), times(3000), links, []kind{locks()}, []way{crowd}),
		product(half, times(1, 80, 300), times(3000), []link{lossy, jittery, hiccup}, otherKinds(), both),
	)
	return slices.DeleteFunc(rows, func(r row) bool { return r.deadline < 2*r.roundTrip })
}

func TestLightLoads(t *testing.T) {
	overlay := srcedit.Overlay(t, withoutAdmission())
	testsize.LeaveToCI(t)
	rows := lightRows()
	if !*all { // A single lossy row is too random to be compared.
		rows = sample(slices.DeleteFunc(rows, func(r row) bool { return r.link == lossy }), 8)
	}
	results := serveLightLoads(t, rows)
	if *record != "" {
		text, _ := json.Marshal(results) // Numbers cannot fail to encode.
		if err := os.WriteFile(*record, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	unlimited := runWithoutAdmission(t, overlay)
	groups := make(map[string][]cost)
	for _, r := range rows {
		if got, ok := results[r.String()]; ok {
			want := unlimited[r.String()]
			t.Logf("%v: %v, and %v without admission", r, got, want)
			groups[r.group()] = append(groups[r.group()], got.costAgainst(want))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if c := meanCost(groups[name]); c.points > 3 || c.p99Ratio > 1.2 {
			t.Errorf("%s: admission costs %.1f points of the share, and multiplies the p99 by %.2f", name, c.points, c.p99Ratio)
		}
	}
}

// group names the rows whose results are compared as a mean. On a lossy link, a few packets decide
// the p99 of a row, so that two runs of the same build differ by half.
func (r row) group() string {
	if r.link == lossy {
		return fmt.Sprintf("%v %s", r.roundTrip, r.link)
	}
	return r.String()
}

func serveLightLoads(t *testing.T, rows []row) map[string]service {
	t.Helper()
	var mu sync.Mutex
	results := make(map[string]service)
	eachRow(t, rows, func(t *testing.T, r row, capacity float64) {
		result := boot(t, r).serveLightLoad(r.load * capacity)
		mu.Lock()
		defer mu.Unlock()
		results[r.String()] = result
	})
	return results
}

// serveLightLoad offers a load to nodes that have made no call before, and disturbs the links after
// a third of its time.
func (w *world) serveLightLoad(rate float64) service {
	const length = 9 * time.Second
	time.AfterFunc(length/3, w.disturb)
	s := w.offer(w.t.Context(), rate, length, w.deadline)
	if w.reportsOverload() {
		w.t.Error("the status reports an overload")
	}
	return s.service()
}

func (w *world) reportsOverload() bool {
	return slices.ContainsFunc(w.nodes[0].Status().Warnings, func(p status.Problem) bool { return p.Code == problem.Overloaded })
}

// runWithoutAdmission runs the current test in a build with the overlay, and returns the results
// that it has recorded for each row.
func runWithoutAdmission(t *testing.T, overlay string) (results map[string]service) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "results.json")
	pattern := flag.Lookup("test.run").Value.String()
	_, subtests, _ := strings.Cut(pattern, "/")
	output, err := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-tags", "slow", "-vet=off", "-timeout", "0",
		"-run", "^"+t.Name()+"$/"+subtests, ".", "-record", file, fmt.Sprint("-all=", *all), fmt.Sprint("-seed=", *seed)).CombinedOutput()
	if err != nil {
		t.Fatalf("without admission: %v\n%s", err, output)
	}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &results)
	}
	if err != nil {
		t.Fatal(err)
	}
	return results
}

// A cold start cannot know the capacity, so a burst needs some round trips to find it.
func TestColdBurst(t *testing.T) {
	testsize.LeaveToCI(t)
	rows := product([]float64{0}, times(80, 300), times(patient/ms), []link{wide}, []kind{locks()}, []way{embedded, connect})
	eachRow(t, rows, func(t *testing.T, r row, _ float64) {
		w := boot(t, r)
		took := w.burst(1000)
		t.Logf("%v: 1,000 locks at once take %v", r, took)
		if limit := map[way]time.Duration{embedded: 7, connect: 10}[r.way] * r.roundTrip; took > limit {
			t.Errorf("want at most %v", limit)
		}
	})
}

// Each burst waits for a moment, because the window of the previous one has expired.
func TestRepeatedBurstsAreNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := boot(t, row{roundTrip: 80 * ms, link: wide, kind: locks(), way: embedded})
		for i := range 8 {
			w.burst(100)
			if time.Sleep(1500 * ms); w.reportsOverload() {
				t.Fatalf("the status reports an overload after %d bursts", i+1)
			}
		}
	})
}

// burst makes patient calls at once, and returns how long they take.
func (w *world) burst(calls int) time.Duration {
	began := time.Now()
	for range calls {
		w.calls.Go(func() {
			if err := w.call(w.t.Context()); err != nil {
				w.t.Error(err)
			}
		})
	}
	w.calls.Wait()
	return time.Since(began)
}
