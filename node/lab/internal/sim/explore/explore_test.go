package explore

import (
	"flag"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant"
	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
)

var (
	scenarioFlag = flag.String("scenario", "", "the one scenario that is searched")
	mutantFlag   = flag.String("mutant", "", "the mutant for TestSearch and TestReplay")
	skipFlag     = flag.String("skip", "", "the check that TestSearch and TestReplay do not make")
	pathFlag     = flag.String("path", "", "the path that TestReplay follows")
)

// scenario returns the named scenario, with the mutant and the skipped check that the flags
// select.
func scenario(t *testing.T, name string) Scenario {
	t.Helper()
	for _, sc := range Scenarios() {
		if sc.Name != name {
			continue
		}
		sc.Mutant, sc.Skip = *mutantFlag, Kind(*skipFlag)
		return sc
	}
	t.Fatalf("no scenario %q", name)
	return Scenario{}
}

// rerunWithMutant runs the test in the instrumented build if -mutant needs that, and reports
// whether it did.
func rerunWithMutant(t *testing.T) bool {
	t.Helper()
	if *mutantFlag == "" {
		return false
	}
	if err := mutant.Check(*mutantFlag); err != nil {
		t.Fatal(err)
	}
	return mutanttest.Rerun(t)
}

// TestReplay follows one path. A failure prints the command that runs it.
func TestReplay(t *testing.T) {
	if *pathFlag == "" {
		t.Skip("no -path")
	}
	if rerunWithMutant(t) {
		return
	}
	path, err := ParsePath(*pathFlag)
	if err != nil {
		t.Fatal(err)
	}
	lines, v := Replay(scenario(t, *scenarioFlag), path)
	t.Log("\n" + strings.Join(lines, "\n"))
	if v != nil {
		t.Errorf("%s: %s", v.Kind, v.Text)
	}
}

// Without faults, every order of message deliveries is safe and serves all requesters. TestSearch,
// which needs the build tag slow, adds the faults.
func TestEveryDeliveryOrder(t *testing.T) {
	sc := scenario(t, "order2")
	r := Search(sc, sc.Depth, NoLimit)
	if r.Violation != nil {
		t.Error(Report(sc, r))
	}
	if !r.Closed {
		t.Errorf("the search is incomplete: %v", r)
	}
}
