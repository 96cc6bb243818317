package nodetest

import (
	"flag"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/internal/breakage"
)

var (
	faultFlag = flag.String("fault", "", "the fault of the core with which TestSeed and TestSurvey run")
	aimFlag   = flag.String("aim", "", "the aim of TestSurvey and TestSeed, one of Aims")
	survey    = flag.Uint64("survey", 0, "how many seeds TestSurvey runs with each fault")
)

// finding says with which aim a fault of the core is found, and within how many
// seeds: about five times as many as it takes on average.
type finding struct {
	fault breakage.Mutant
	aim   string
	seeds uint64
}

func findings() []finding {
	return []finding{
		{breakage.ManyGrants, "restarts", 5},
		{breakage.NoInquire, "pauses", 10},
		{breakage.ForceFrees, "force", 5},
		{breakage.LatestFirst, "crowds", 5},
		{breakage.NoYieldNumbers, "pauses", 500},
		{breakage.NoVoteSilence, "votes", 50},
		{breakage.LongVotes, "votes", 20},
		{breakage.VoteFromOtherEcho, "votes", 50},
		{breakage.QuarantineVotes, "votes", 100},
		{breakage.NoVotes, "votes", 10},
		{breakage.ReleaseEndsAny, "delays", 20},
		{breakage.SilenceFrees, "votes", 10},
		{breakage.ShortLease, "tokens", 40},
		{breakage.NoSessionNumbers, "tokens", 60},
		{breakage.FormerIncarnation, "reboots", 60},
		{breakage.NoQuarantine, "restarts", 10},
		{breakage.ShortQuarantine, "restarts", 200},
		{breakage.OneRequest, "restarts", 10},
		{breakage.QueuedIsAnswer, "delays", 50},
		{breakage.FreshFromReceipt, "pauses", 20},
		{breakage.FormerRenewed, "restarts", 100},
		{breakage.YieldForgotten, "tokens", 40},
		{breakage.YieldOnlyNamed, "tokens", 80},
		{breakage.YieldNotRepeated, "tries", 100},
		{breakage.MajorityOfGrants, "tokens", 30},
		{breakage.InputBeforeTime, "pauses", 200},
		{breakage.LossForgiven, "delays", 50},
		{breakage.NoWithdrawal, "", 100},
		{breakage.HandOverForever, "crowds", 5},
		{breakage.RenewAfterUnlock, "delays", 5},
		{breakage.PastIsOther, "tokens", 10},
		{breakage.OwnTimeOnly, "tokens", 25},
		{breakage.NotReplaced, "seconds", 10},
		{breakage.TokenWithoutCommit, "tokens", 5},
		{breakage.TokenByOne, "tokens", 5},
		{breakage.TokenByGranters, "tokens", 200},
		{breakage.FloorsNotRead, "tokens", 200},
		{breakage.FloorsOfOneFewer, "tokens", 400},
		{breakage.AnyList, "lists", 300},
		{breakage.NotTakenUp, "lists", 200},
		{breakage.GrantsNotSaved, "clean", 50},
		{breakage.VotesNotSaved, "clean-votes", 200},
		{breakage.FloorsNotSaved, "clean", 25},
		{breakage.IDsNotSaved, "clean", 250},
		{breakage.ReleasedAndSaved, "clean", 10},
		{breakage.StepSkipped, "clean", 400},
		{breakage.UnclaimedRenewed, "clean", 300},
		{breakage.UnclaimedForced, "clean", 600},
		{breakage.KeptBlindly, "kept", 400},
		{breakage.DeadlineRetracted, "late", 200},
		{breakage.WallClock, "tokens", 20},
	}
}

// find returns the first seed up to limit that shows the fault, and what it showed.
// The sound core must pass the same seed, or it is the checkers that are wrong.
func find(t *testing.T, f finding) (uint64, *Violation) {
	t.Helper()
	for seed := uint64(1); seed <= f.seeds; seed++ {
		o := Draw(seed)
		Aims()[f.aim](&o)
		o.Broken = breakage.Of(f.fault)
		v := Run(o, 0).Violation
		if v == nil {
			continue
		}
		o.Broken = breakage.Set{}
		if sound := Run(o, 0).Violation; sound != nil {
			t.Errorf("seed %d fails with the sound core: %v", seed, sound)
		}
		return seed, v
	}
	return 0, nil
}

// TestBreakages shows that the checkers find each fault of the core.
func TestBreakages(t *testing.T) {
	for _, f := range findings() {
		if underRace && f.seeds > 20 {
			continue
		}
		t.Run(f.fault.String(), func(t *testing.T) {
			t.Parallel()
			start := time.Now()
			seed, v := find(t, f)
			if v == nil {
				t.Fatalf("not found within %d seeds of aim %q", f.seeds, f.aim)
			}
			t.Logf("seed %d of %d in %.1fs: %v", seed, f.seeds, time.Since(start).Seconds(), v)
		})
	}
}

// TestEveryBreakageIsListed keeps a new fault from being forgotten.
func TestEveryBreakageIsListed(t *testing.T) {
	listed := make(map[breakage.Mutant]bool)
	for _, f := range findings() {
		listed[f.fault] = true
	}
	for _, sc := range Scenes() {
		listed[sc.fault] = true
	}
	for _, f := range breakage.All() {
		if !listed[f] {
			t.Errorf("%v: want it in findings or in scenes", f)
		}
		if back, ok := breakage.Named(f.String()); !ok || back != f {
			t.Errorf("%v: its name leads to %v", f, back)
		}
	}
}

// TestSurvey counts how many seeds it takes to see each fault of the core.
func TestSurvey(t *testing.T) {
	if *survey == 0 {
		t.Skip("no -survey")
	}
	for _, f := range breakage.All() {
		if *faultFlag != "" && *faultFlag != f.String() {
			continue
		}
		start, found := time.Now(), map[string]int{}
		first := uint64(0)
		for seed := *firstFlag + 1; seed <= *firstFlag+*survey; seed++ {
			o := Draw(seed)
			Aims()[*aimFlag](&o)
			o.Broken = breakage.Of(f)
			if v := Run(o, 0).Violation; v != nil {
				found[v.Kind]++
				if first == 0 {
					first = seed
				}
			}
		}
		t.Logf("%-20v %v, first %d, in %.1fs", f, found, first, time.Since(start).Seconds())
	}
}
