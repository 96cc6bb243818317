//go:build slow

package explore

import (
	"flag"
	"strings"
	"testing"
	"time"
)

var (
	depthFlag = flag.Int("depth", 0, "the depth of TestSearch (default: each scenario's own)")
	limitFlag = flag.Int("limit", NoLimit, "the maximum number of states for each scenario")
)

// TestSearch checks that the correct core has no violation up to each scenario's depth.
func TestSearch(t *testing.T) {
	if rerunWithMutant(t) {
		return
	}
	var states, transitions int
	for _, sc := range Scenarios() {
		if *scenarioFlag != "" && sc.Name != *scenarioFlag {
			continue
		}
		sc = scenario(t, sc.Name)
		depth := sc.Depth
		if *depthFlag > 0 {
			depth = *depthFlag
		}
		start := time.Now()
		r := Search(sc, depth, *limitFlag)
		t.Logf("%-11s %v, %v", sc.Name, r, time.Since(start).Round(time.Millisecond))
		states, transitions = states+r.States, transitions+r.Transitions
		if r.Violation != nil {
			t.Error(Report(sc, r))
		}
		if r.States < 100 {
			t.Errorf("%s: %d states are not a search", sc.Name, r.States)
		}
		if strings.HasPrefix(sc.Name, "order") && !r.Closed && *depthFlag == 0 {
			t.Errorf("%s was not searched to its end", sc.Name)
		}
	}
	t.Logf("%d states, %d transitions in all", states, transitions)
}
