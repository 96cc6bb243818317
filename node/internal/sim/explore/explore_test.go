package explore

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
)

var (
	depthFlag    = flag.Int("depth", 0, "how deep TestSearch goes; 0: as deep as each scenario says")
	limitFlag    = flag.Int("limit", NoLimit, "how many states of a scenario TestSearch visits at most")
	scenarioFlag = flag.String("scenario", "", "the one scenario that is searched")
	mutantFlag   = flag.String("mutant", "", "the faults of the core, with commas, that TestSearch and TestReplay have")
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

// TestSearch checks that the correct core has no violation up to each scenario's depth.
func TestSearch(t *testing.T) {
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
		limit := *limitFlag
		if underRace {
			limit = min(limit, 300)
		}
		start := time.Now()
		r := Search(sc, depth, limit)
		t.Logf("%-11s %v, %v", sc.Name, r, time.Since(start).Round(time.Millisecond))
		states, transitions = states+r.States, transitions+r.Transitions
		if r.Violation != nil {
			t.Error(Report(sc, r))
		}
		if r.States < 100 {
			t.Errorf("%s: %d states are not a search", sc.Name, r.States)
		}
		if strings.HasPrefix(sc.Name, "order") && !r.Closed && *depthFlag == 0 && !underRace {
			t.Errorf("%s was not searched to its end", sc.Name)
		}
	}
	t.Logf("%d states, %d transitions in all", states, transitions)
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

// A mutant must be caught within these bounds.
const (
	mutantDepth = 20
	mutantLimit = 20_000
)

// finds states in which scenario and by which check a mutant is caught.
type finds struct {
	mutant   mutant.Mutant
	with     mutant.Set // Other mutants that it needs in order to do harm.
	scenario string
	kind     Kind
	skip     Kind // A check that would catch it earlier.
}

func findings() []finds {
	return []finds{
		{mutant: mutant.ManyGrants, scenario: "order3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.ManyGrants, scenario: "order2", kind: TwoGrants, skip: TwoHolders},
		{mutant: mutant.NoInquire, scenario: "wakes3", kind: Stuck},
		{mutant: mutant.NoYieldNumbers, scenario: "third1", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.ReleaseEndsAny, scenario: "again3", kind: TwoHolders},
		{mutant: mutant.SilenceFrees, scenario: "sleep2", kind: TwoGrants},
		{mutant: mutant.SilenceFrees, scenario: "quarantine3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.NoSessionNumbers, scenario: "cut3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.NoSessionNumbers, scenario: "quarantine3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.NoQuarantine, scenario: "restart2", kind: TwoHolders},
		{mutant: mutant.NoQuarantine, scenario: "quarantine3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.ShortQuarantine, scenario: "quarantine3", kind: TwoHolders},
		{mutant: mutant.QueuedIsFinal, scenario: "faults2", kind: Stuck},
		{mutant: mutant.OneRequest, scenario: "wakes2", kind: Stuck},
		{mutant: mutant.FreshFromReceipt, scenario: "sleep2", kind: TwoGrants},
		{mutant: mutant.FreshFromReceipt, scenario: "quarantine3", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.PreviousRenewed, scenario: "former1", kind: TwoHolders},
		{mutant: mutant.YieldForgotten, scenario: "faults3", kind: TwoHolders},
		{mutant: mutant.YieldOnlyNamed, scenario: "faults3", kind: TwoHolders},
		{mutant: mutant.YieldNotRepeated, scenario: "faults3", kind: Stuck},
		{mutant: mutant.InputBeforeTime, scenario: "late2", kind: Revived},
		{mutant: mutant.LossForgiven, scenario: "late1", kind: Revived},
		{mutant: mutant.TokenWithoutCommit, scenario: "tokens3", kind: Tokens},
		{mutant: mutant.CachedBlindly, with: mutant.Of(mutant.CachedForever), scenario: "keptSleep1", kind: TwoHolders, skip: TwoGrants},
		{mutant: mutant.AnyList, scenario: "leave2", kind: TwoHolders},
		{mutant: mutant.TokenByOne, scenario: "tokens3", kind: Tokens},
		{mutant: mutant.HighWaterNotRead, scenario: "floors3", kind: Tokens},
		{mutant: mutant.HighWaterOfOneFewer, scenario: "floors3", kind: Tokens},
	}
}

// Each check is the one that catches some mutant, so this test fails if any check is disabled.
func TestFaultsAreFound(t *testing.T) {
	for i, f := range findings() {
		if underRace && i > 4 {
			break
		}
		sc := scenario(t, f.scenario)
		sc.Mutants, sc.Skip = f.with.With(f.mutant), f.skip
		start := time.Now()
		r := Search(sc, mutantDepth, mutantLimit)
		switch {
		case r.Violation == nil:
			t.Errorf("%v is not found in %s: %v", f.mutant, sc.Name, r)
		case r.Violation.Kind != f.kind:
			t.Errorf("%v in %s: want %s, got %s: %s", f.mutant, sc.Name, f.kind, r.Violation.Kind, r.Violation.Text)
		default:
			t.Logf("%-18v %-11s %-11s depth %2d, %6d states, %v", f.mutant, sc.Name, f.kind, len(r.Path), r.States,
				time.Since(start).Round(time.Millisecond))
		}
		if r.Violation == nil {
			continue
		}
		// Replaying the path must show the same violation.
		if lines, v := Replay(sc, r.Path); v == nil || v.Kind != f.kind || len(lines) < len(r.Path) {
			t.Errorf("%v in %s: the path %v shows %v", f.mutant, sc.Name, r.Path, v)
		}
		if p, err := ParsePath(r.Path.String()); err != nil || p.String() != r.Path.String() {
			t.Errorf("path %v is read as %v: %v", r.Path, p, err)
		}
	}
}

func TestPanicIsFound(t *testing.T) {
	w := begin(scenario(t, "order2"))
	w.call(0, func(*node.Node) { panic("of the test") })
	if w.violation == nil || w.violation.Kind != Panic {
		t.Errorf("want a panic, got %v", w.violation)
	}
}
