package grid

import (
	"encoding/json"
	"flag"
	"fmt"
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

var (
	record = flag.String("record", "", "write the results of the light loads to this file, and check nothing")
	seeds  = flag.Uint64("seeds", 3, "the number of seeds whose mean is the result of a light load on a random link")
)

// maxCost is by how many percentage points admission may lower the share of a light load that is
// served. LIMITS.md promises it.
const maxCost = 3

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
		product(half, times(80), times(1000, patient/ms), oddLinks(), []kind{locks()}, both),
		product(half, times(80), times(1000, patient/ms), []link{clean}, []kind{locks()}, []way{fleet}),
		product(half, times(1, 80, 300), times(3000), []link{lossy, jittery, hiccup}, otherKinds(), both),
	)
	return slices.DeleteFunc(rows, func(r row) bool { return r.deadline < 2*r.roundTrip })
}

func TestLightLoads(t *testing.T) {
	overlay := srcedit.Overlay(t, withoutAdmission())
	testsize.LeaveToCI(t)
	rows := sample(lightRows(), 4)
	results := serveLightLoads(t, rows)
	if t.Failed() { // The mean of a row that has failed lacks its further seeds.
		return
	}
	if *record != "" {
		text, _ := json.Marshal(results) // Numbers cannot fail to encode.
		if err := os.WriteFile(*record, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	// A share within maxCost of all calls is within maxCost of any other share.
	rows = slices.DeleteFunc(rows, func(r row) bool {
		got, hasRun := results[r.String()]
		return !hasRun || got.Percent >= 100-maxCost
	})
	unlimited := runWithoutAdmission(t, overlay, rows)
	for _, r := range rows {
		got, want := results[r.String()], unlimited[r.String()]
		t.Logf("%v: %v, and %v without admission", r, got, want)
		if cost := want.Percent - got.Percent; cost > maxCost && r.link.isSteady() {
			t.Errorf("%v: admission costs %.1f points of the share; %s", r, cost, replay(t.Name(), r))
		}
	}
}

// seeds returns the number of seeds whose mean is the result of a light load.
func (r row) seeds() uint64 {
	switch {
	case r.missesRetransmissions(): // Two runs of one build differ by about 2.5 points.
		return 5 * *seeds
	case r.link.isRandom():
		return *seeds
	}
	return 1
}

// missesRetransmissions reports whether each lost packet makes many calls miss their deadlines. The
// status can then report an overload, as ADMISSION.md says.
func (r row) missesRetransmissions() bool { return r.link == lossy && r.deadline <= 200*ms }

// serveLightLoads returns the mean service of each row that has run.
func serveLightLoads(t *testing.T, rows []row) map[string]service {
	t.Helper()
	var mu sync.Mutex
	means := make(map[string]service)
	eachRow(t, rows, row.seeds, func(w *world, capacity float64) {
		result, n := w.serveLightLoad(w.load*capacity), w.seeds()
		w.t.Logf("%v, seed %d: %v", w.row, w.seed, result)
		mu.Lock()
		defer mu.Unlock()
		mean := means[w.String()]
		mean.Percent += result.Percent / float64(n)
		mean.P99 += result.P99 / time.Duration(n)
		means[w.String()] = mean
	})
	return means
}

// serveLightLoad offers a load to nodes that have made no call before, and disturbs the links after
// a third of its time.
func (w *world) serveLightLoad(rate float64) service {
	const length = 9 * time.Second
	w.disturbAfter(length / 3)
	s := w.offer(w.t.Context(), rate, length, w.deadline)
	if w.reportsOverload() && w.link.isSteady() && !w.missesRetransmissions() {
		w.t.Error("the status reports an overload")
	}
	return s.service()
}

func (w *world) reportsOverload() bool {
	return slices.ContainsFunc(w.nodes[0].Status().Warnings, func(p status.Problem) bool { return p.Code == problem.Overloaded })
}

// runWithoutAdmission runs some rows of the current test in a build with the overlay, and returns
// their results.
func runWithoutAdmission(t *testing.T, overlay string, rows []row) (results map[string]service) {
	t.Helper()
	if len(rows) == 0 {
		return nil
	}
	var patterns []string
	for _, r := range rows {
		patterns = append(patterns, r.pattern())
	}
	subtests := "(" + strings.Join(patterns, "|") + ")"
	file := filepath.Join(t.TempDir(), "results.json")
	output, err := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay, "-tags", "slow", "-vet=off", "-timeout", "0",
		"-run", "^"+t.Name()+"$/"+subtests, ".", "-record", file, fmt.Sprint("-all=", *all), fmt.Sprint("-seed=", *seed),
		fmt.Sprint("-seeds=", *seeds)).CombinedOutput()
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
	eachRow(t, rows, oneSeed, func(w *world, _ float64) {
		took := w.burst(1000)
		w.t.Logf("%v: 1,000 locks at once take %v", w.row, took)
		if limit := map[way]time.Duration{embedded: 7, connect: 10}[w.way] * w.roundTrip; took > limit {
			w.t.Errorf("want at most %v", limit)
		}
	})
}

// Some call waits between any two checks of the backlog, but at most times none does.
func TestBriefWaitsAreNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := boot(t, row{roundTrip: ms, link: wide, kind: locks(), way: embedded}, *seed)
		for i := range 30 {
			w.burst(100)
			if time.Sleep(300 * ms); w.reportsOverload() {
				t.Fatalf("the status reports an overload after %d bursts", i+1)
			}
		}
	})
}

// Each burst waits for a moment, because the window of the previous one has expired.
func TestRepeatedBurstsAreNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := boot(t, row{roundTrip: 80 * ms, link: wide, kind: locks(), way: embedded}, *seed)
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
