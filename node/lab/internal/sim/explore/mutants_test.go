//go:build slow

package explore

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
)

// A mutant must be caught within these bounds.
const (
	mutantDepth = 20
	mutantLimit = 20_000
)

// finds states in which scenario and by which check a mutant is caught.
type finds struct {
	mutant    string
	cacheTime node.Duration // The Scenario.CacheTime that it needs in order to do harm.
	scenario  string
	kind      Kind
	skip      Kind // A check that would catch it earlier.
}

func findings() []finds {
	return []finds{
		{mutant: "ManyGrants", scenario: "order3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "ManyGrants", scenario: "order2", kind: TwoGrants, skip: TwoHolders},
		{mutant: "NoInquire", scenario: "split3", kind: Stuck},
		{mutant: "NoYieldNumbers", scenario: "third1", kind: TwoHolders, skip: TwoGrants},
		{mutant: "ReleaseEndsAny", scenario: "again3", kind: TwoHolders},
		{mutant: "SilenceFrees", scenario: "sleep2", kind: TwoGrants},
		{mutant: "SilenceFrees", scenario: "startup3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "NoSessionNumbers", scenario: "cut3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "NoSessionNumbers", scenario: "startup3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "NoStartupWait", scenario: "restart2", kind: TwoHolders},
		{mutant: "NoStartupWait", scenario: "startup3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "ShortStartupWait", scenario: "startup3", kind: TwoHolders},
		{mutant: "QueuedIsFinal", scenario: "faults2", kind: Stuck},
		{mutant: "OneRequest", scenario: "wakes2", kind: Stuck},
		{mutant: "FreshFromReceipt", scenario: "sleep2", kind: TwoGrants},
		{mutant: "FreshFromReceipt", scenario: "startup3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "PreviousRenewed", scenario: "previous1", kind: TwoHolders},
		{mutant: "YieldForgotten", scenario: "faults3", kind: TwoHolders},
		{mutant: "YieldOnlyNamed", scenario: "faults3", kind: TwoHolders},
		{mutant: "YieldNotRepeated", scenario: "faults1", kind: Stuck},
		{mutant: "InputBeforeTime", scenario: "late2", kind: Revived},
		{mutant: "LossForgiven", scenario: "late1", kind: Revived},
		{mutant: "TokenWithoutCommit", scenario: "tokens3", kind: Tokens},
		{mutant: "CachedBlindly", cacheTime: 1000 * ttl, scenario: "cachedSleep1", kind: TwoHolders, skip: TwoGrants},
		{mutant: "GrantsOfAnyVersion", scenario: "join2", kind: TwoHolders},
		{mutant: "CeilingForgotten", scenario: "ceiling3", kind: Tokens},
		{mutant: "ShareBesideLock", scenario: "orderShared3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "ShareBesideLock", scenario: "sharedThird1", kind: TwoGrants, skip: TwoHolders},
		{mutant: "SlotBesideLock", scenario: "orderSlot3", kind: TwoHolders, skip: TwoGrants},
		{mutant: "LockBesideSlot", scenario: "slotThird1", kind: TwoGrants, skip: TwoHolders},
		{mutant: "EarlyReused", scenario: "earlyCached3", kind: Tokens},
		{mutant: "TokenByOne", scenario: "tokens3", kind: Tokens},
	}
}

// Each check is the one that catches some mutant, so this test fails if any check is disabled.
func TestSearchCatchesMutants(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	for _, f := range findings() {
		sc := scenario(t, f.scenario)
		sc.Mutant, sc.CacheTime, sc.Skip = f.mutant, f.cacheTime, f.skip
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
	w.call(0, func(*node.Core) { panic("of the test") })
	if w.violation == nil || w.violation.Kind != Panic {
		t.Errorf("want a panic, got %v", w.violation)
	}
}
