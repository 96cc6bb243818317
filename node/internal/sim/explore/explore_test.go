package explore

import (
	"flag"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

var (
	scenarioFlag = flag.String("scenario", "", "the one scenario that is searched")
	mutantFlag   = flag.String("mutant", "", "the comma-separated mutants for TestSearch and TestReplay")
	skipFlag     = flag.String("skip", "", "the check that TestSearch and TestReplay do not make")
	pathFlag     = flag.String("path", "", "the path that TestReplay follows")
)

// scenario returns the named scenario, with the mutants and the skipped check that the flags
// select.
func scenario(t *testing.T, name string) Scenario {
	t.Helper()
	for _, sc := range Scenarios() {
		if sc.Name != name {
			continue
		}
		var mutants []mutant.Mutant
		for text := range strings.SplitSeq(*mutantFlag, ",") {
			if f, ok := mutant.Named(text); ok {
				mutants = append(mutants, f)
			} else if text != "" {
				t.Fatalf("no fault %q", text)
			}
		}
		sc.Mutants, sc.Skip = mutant.Of(mutants...), Kind(*skipFlag)
		return sc
	}
	t.Fatalf("no scenario %q", name)
	return Scenario{}
}

// TestReplay follows one path. A failure prints the command that runs it.
func TestReplay(t *testing.T) {
	if *pathFlag == "" {
		t.Skip("no -path")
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
