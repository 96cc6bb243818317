package sim

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

// A violation of the specification must name the rule that the mutant breaks, the step and the
// seed.
func TestSpecViolationNamesTheRule(t *testing.T) {
	for _, tt := range []struct {
		mutant  mutant.Mutant
		profile string
		want    string
	}{
		{mutant.ManyGrants, "restarts", "R1: a member grants only after"},
		{mutant.NoYieldNumbers, "delays", "was not yielded (R7)"},
		{mutant.SessionIgnoresDrift, "restarts", "(R10)"},
		{mutant.QuarantineIgnoresDrift, "restarts", "R13: the quarantine"},
		{mutant.VoteGapIgnoresDrift, "drift", "R14: a member changes its vote"},
		{mutant.VoteIgnoresDrift, "drift", "R14: a vote is valid"},
		{mutant.GrantIgnoresDrift, "restarts", "R17: a grant is valid"},
		{mutant.YieldForgotten, "delays", "R18: a grant that was returned"},
		{mutant.LossForgiven, "pauses", "R20: a lease is not renewed"},
		{mutant.TokenByOne, "tokens", "R27: the accepting members are a majority"},
	} {
		t.Run(tt.mutant.String(), func(t *testing.T) {
			const seeds = 10
			for seed := uint64(1); seed <= seeds; seed++ {
				o := FromSeed(seed)
				Profiles()[tt.profile](&o)
				o.Mutants = mutant.Of(tt.mutant)
				r := Run(o, 0)
				if r.Violation == nil || r.Violation.Kind != "spec" || !strings.Contains(r.Violation.Text, tt.want) {
					continue
				}
				if report := r.Report(); !strings.Contains(report, "in step ") || !strings.Contains(report, "--seed ") {
					t.Errorf("the report lacks the step or the seed:\n%s", report)
				}
				t.Logf("seed %d: %v", seed, r.Violation)
				return
			}
			t.Errorf("none of %d seeds reports %q", seeds, tt.want)
		})
	}
}

// The check must only observe. It may not change what the cores do.
func TestSpecCheckDoesNotAffectARun(t *testing.T) {
	o := FromSeed(1)
	CleanRestartsProfile(&o)
	o.Change = ChangeOptions{}
	checked := Run(o, 0)
	o.NoSpec = true
	unchecked := Run(o, 0)
	if checked.Digest != unchecked.Digest {
		t.Errorf("got digest %x with the check, want %x as without it", checked.Digest, unchecked.Digest)
	}
	if checked.Stats.SpecDeadlines == 0 || unchecked.Stats.SpecDeadlines != 0 {
		t.Errorf("checked %d deadlines by default and %d with NoSpec, want some and none",
			checked.Stats.SpecDeadlines, unchecked.Stats.SpecDeadlines)
	}
}
