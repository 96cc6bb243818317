//go:build slow

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/mutant"
	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
)

// finding states with which profile and within how many seeds a mutant is caught. The bound is
// about five times the average.
type finding struct {
	fault   string
	profile string
	seeds   uint64
}

func findings() []finding {
	return []finding{
		{"ManyGrants", "restarts", 5},
		{"NoInquire", "pauses", 100},
		{"ForceFrees", "force", 5},
		{"ClientActs", "force", 5},
		{"StepDownHandsOn", "handoffs", 75},
		{"PromotionUnconfirmed", "handoffs", 20},
		{"SuccessorFollowsRelease", "handoffs", 500},
		{"LatestFirst", "crowds", 5},
		{"NoYieldNumbers", "pauses", 500},
		{"NoVoteSilence", "votes", 50},
		{"ShortMajorityPause", "votes", 20},
		{"LongVotes", "votes", 20},
		{"VoteFromOtherEcho", "votes", 50},
		{"StartingVotes", "votes", 100},
		{"NoVotes", "votes", 10},
		{"ReleaseEndsAny", "delays", 20},
		{"SilenceFrees", "votes", 10},
		{"ShortLease", "tokens", 40},
		{"NoSessionNumbers", "tokens", 60},
		{"StaleIncarnation", "reboots", 60},
		{"NoStartupWait", "restarts", 10},
		{"ShortStartupWait", "restarts", 200},
		{"OneRequest", "restarts", 10},
		{"FreshFromReceipt", "pauses", 20},
		{"PreviousRenewed", "restarts", 100},
		{"YieldForgotten", "tokens", 40},
		{"YieldOnlyNamed", "tokens", 80},
		{"YieldNotRepeated", "tries", 100},
		{"MajorityOfGrants", "tokens", 30},
		{"InputBeforeTime", "pauses", 2500},
		{"LossForgiven", "pauses", 10},
		{"NoWithdrawal", "", 100},
		{"LateRepliesCount", "slow", 100},
		{"PlaceKeptForever", "slow", 1000},
		{"LostTurnKeepsPlace", "slow", 2500},
		{"HandoffForever", "crowds", 5},
		{"WaitersForgotten", "crowds", 5},
		{"RenewAfterUnlock", "delays", 5},
		{"ReleaseLostForGood", "reboots", 200},
		{"PredecessorIsRival", "tokens", 10},
		{"OwnTimeOnly", "tokens", 25},
		{"NotReplaced", "duplicates", 10},
		{"TokenWithoutCommit", "tokens", 5},
		{"TokenByOne", "tokens", 5},
		{"TokenByGranters", "tokens", 200},
		{"TokenWithoutDirectory", "fixed", 5},
		{"StartingRenews", "membership", 60},
		{"FoundsUnasked", "founding", 50},
		{"FoundersNotAwaited", "membership", 20},
		{"UsedBeforeWritten", "membership", 5},
		{"SeveralVotersAtOnce", "membership", 20},
		{"DirectorySwapped", "membership", 20},
		{"MinorityDecides", "membership", 10},
		{"PromiseBroken", "membership", 100},
		{"AcceptedValueIgnored", "membership", 200},
		{"RepliedBeforeWritten", "membership", 5},
		{"GrantsOfAnyVersion", "membership", 20},
		{"VotesOfAnyVersion", "membership", 1500},
		{"TreeVoteAtOnce", "membership", 10},
		{"CeilingForgotten", "tokens", 10},
		{"SnapshotTrusted", "snapshots", 10},
		{"GrantsNotSaved", "clean", 50},
		{"OmittedWithoutWait", "clean", 300},
		{"OmittedRenewed", "clean", 300},
		{"VotesNotSaved", "clean-votes", 200},
		{"HighWaterNotSaved", "clean", 25},
		{"IDsNotSaved", "clean", 250},
		{"ReleasedAndSaved", "clean", 10},
		{"DowntimeIgnored", "clean", 400},
		{"CachedBlindly", "cached", 400},
		{"DeadlineRetracted", "late", 600},
		{"SessionIgnoresDrift", "restarts", 5},
		{"StartupWaitIgnoresDrift", "restarts", 5},
		{"VoteIgnoresDrift", "drift", 5},
		{"VoteGapIgnoresDrift", "drift", 5},
		{"GrantIgnoresDrift", "restarts", 5},
		{"GrantsEvicted", "limits", 10},
		{"EvictedMarkForgotten", "turnover", 10},
		{"RequestResetsMark", "turnover", 10},
		{"WallClock", "tokens", 20},
		{"NoWriteBack", "values", 500},
		{"StoredBelowMark", "values", 100},
		{"StoredBeforeSynced", "values", 50},
		{"LogIgnored", "values", 20},
		{"NoNewBallot", "values", 20},
		{"ConflictIgnored", "values", 100},
		{"ExpiryByOwnClock", "values", 30},
		{"LogNotSynced", "values", 50},
		{"ShareBesideLock", "kinds", 10},
		{"LockBesideShare", "kinds", 10},
		{"ShareHasOwnTree", "kinds", 30},
		{"SharesPassQueue", "steady", 20},
		{"SlotBesideLock", "kinds", 30},
		{"LockBesideSlot", "kinds", 30},
		{"SlotHasOwnTree", "kinds", 30},
		{"SlotsPassQueue", "steady", 30},
		{"LockPassesSlots", "steady", 30},
		{"TurnLosesItsPlace", "steady", 500},
		{"SlotBeyondLimit", "kinds", 10},
		{"AnswersNeverExpire", "kinds", 30},
		{"ExpiryUnconfirmed", "", 40},
		{"RestsWithWatch", "resting", 300},
		{"ProvisionalTTLKept", "ttls", 20},
		{"OwnTTLIgnored", "ttls", 20},
		{"OwnTTLIgnoresDrift", "ttls", 50},
		{"ExpiredGrantExtended", "ttls", 50},
		{"GrantFromLaterEcho", "ttls", 100},
		{"HandedToOtherTTL", "ttls", 100},
		{"OwnTTLOnSlowLinks", "slow", 200},
		{"ExpiredGrantReclaimed", "restarts", 20},
		{"ReclaimedBesideCheckpoint", "clean", 150},
		{"ExpiredVoteReclaimed", "restarts", 20},
		{"MovedAtOnce", "moves", 100},
		{"OldGrantKept", "moves", 100},
	}
}

// knownSeed returns the seed with which the search for a mutant starts. For the mutants that take
// longest to find, that is the seed that found them when this table was last updated.
func knownSeed(m string) uint64 {
	return max(1, map[string]uint64{
		"AcceptedValueIgnored": 109, "AnswersNeverExpire": 6, "ConflictIgnored": 19,
		"DeadlineRetracted": 236, "ExpiredGrantExtended": 34, "ExpiredGrantReclaimed": 5,
		"ExpiredVoteReclaimed": 6, "ExpiryUnconfirmed": 33, "HandedToOtherTTL": 29, "InputBeforeTime": 1085,
		"LateRepliesCount": 49, "LogIgnored": 6, "LogNotSynced": 12, "LossForgiven": 2,
		"LostTurnKeepsPlace": 1241, "NoInquire": 11, "NoSessionNumbers": 15, "NoWithdrawal": 44,
		"NoWriteBack": 245, "OmittedRenewed": 121, "OmittedWithoutWait": 121, "OneRequest": 9,
		"OwnTTLIgnoresDrift": 12, "PlaceKeptForever": 521, "PromiseBroken": 59, "PromotionUnconfirmed": 5,
		"ReclaimedBesideCheckpoint": 68, "ReleaseLostForGood": 166, "RestsWithWatch": 87,
		"SeveralVotersAtOnce": 8, "SharesPassQueue": 10, "StartingRenews": 13, "StepDownHandsOn": 15,
		"StoredBeforeSynced": 13, "StoredBelowMark": 15, "SuccessorFollowsRelease": 364,
		"TurnLosesItsPlace": 197, "VotesOfAnyVersion": 432, "YieldNotRepeated": 45,
	}[m])
}

// find returns a seed that exposes the mutant, and the violation. The correct core must
// pass the same seed, or else the checkers are wrong.
func find(t *testing.T, f finding) (uint64, *Violation) {
	t.Helper()
	for i := range f.seeds {
		seed := 1 + (knownSeed(f.fault)-1+i)%f.seeds
		o := FromSeed(seed)
		Profiles()[f.profile](&o)
		o.Mutant = f.fault
		v := Run(o, 0).Violation
		if v == nil {
			continue
		}
		o.Mutant = ""
		if sound := Run(o, 0).Violation; sound != nil {
			t.Errorf("seed %d fails with the correct core: %v", seed, sound)
		}
		return seed, v
	}
	return 0, nil
}

// The checkers must catch each mutant.
func TestSimulatorCatchesMutants(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	for _, f := range findings() {
		t.Run(f.fault, func(t *testing.T) {
			t.Parallel()
			start := time.Now()
			seed, v := find(t, f)
			if v == nil {
				t.Fatalf("not found within %d seeds of profile %q", f.seeds, f.profile)
			}
			t.Logf("seed %d of %d in %.1fs: %v", seed, f.seeds, time.Since(start).Seconds(), v)
		})
	}
}

// Every mutant must be covered by a finding or by a scenario.
func TestEveryMutantIsListed(t *testing.T) {
	listed := make(map[string]bool)
	for _, f := range findings() {
		listed[f.fault] = true
	}
	for _, sc := range Scenarios() {
		listed[sc.mutant] = true
	}
	// Stories in package node catch these mutants.
	listed["VanishedValueIgnored"], listed["LateScanCompletes"], listed["HoldingUnbounded"] = true, true, true
	listed["EqualToMinority"] = true
	listed["PromisedRecordsIgnored"], listed["EarlyBelowRecord"], listed["PromisedWithoutRoom"] = true, true, true
	listed["RestsWithRequest"], listed["NotWoken"] = true, true
	listed["ReclaimedUnderAnyVersion"], listed["ReclaimsOutlastVersion"] = true, true
	listed["ReclaimedBesideOmittedGrants"], listed["OtherListIgnored"] = true, true
	listed["QueuedIsLost"], listed["AnswersHideLoss"], listed["PunctualAnswersPostpone"] = true, true, true
	listed["CrossedReleaseRepeated"] = true
	for _, f := range mutant.Names() {
		if !listed[f] {
			t.Errorf("%v: want it in findings or in scenarios", f)
		}
	}
}

// A violation of the specification must name the rule that the mutant breaks, the step and the
// seed.
func TestSpecViolationNamesTheRule(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	for _, tt := range []struct {
		mutant  string
		profile string
		want    string
	}{
		{"ManyGrants", "restarts", "R1: a member grants only after"},
		{"NoYieldNumbers", "delays", "was not yielded (R7)"},
		{"SilenceFrees", "votes", "has not timed out (R10, R72)"},
		{"StartupWaitIgnoresDrift", "restarts", "R13: during its startup wait"},
		{"VoteGapIgnoresDrift", "drift", "R14: a member changes its vote"},
		{"VoteIgnoresDrift", "drift", "R14: a vote is valid"},
		{"GrantIgnoresDrift", "restarts", "R17: a grant is valid"},
		{"YieldForgotten", "delays", "R18: a grant that was returned"},
		{"LossForgiven", "pauses", "R20: a lease is not renewed"},
		{"TokenByOne", "tokens", "R27: the accepting members are a majority"},
	} {
		t.Run(tt.mutant, func(t *testing.T) {
			const seeds = 20
			for seed := uint64(1); seed <= seeds; seed++ {
				o := FromSeed(seed)
				Profiles()[tt.profile](&o)
				o.Mutant = tt.mutant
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

func TestWriterOvertakenByAReader(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	v := playKinds(KindOptions{Shared: 1}, "SharesPassQueue", func(s *script) {
		s.read(0, firstClient)
		s.lock(100, secondClient)
		s.read(200, leafA)
		s.read(800, leafC)
	})
	wantViolation(t, v, "overtaken", "a later request")
}

func TestWriterOvertakenByASlot(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	v := playKinds(KindOptions{Limit: 4}, "SlotsPassQueue", func(s *script) {
		s.takeSlot(0, firstClient)
		s.lock(100, secondClient)
		s.takeSlot(200, leafA)
		s.takeSlot(800, leafC)
	})
	wantViolation(t, v, "overtaken", "a later request")
}

func TestOvertakenInTheQueueOfASemaphore(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	o := FromSeed(1)
	SteadyProfile(&o)
	o.Kinds, o.Mutant = KindOptions{Semaphore: 1, Limit: 2}, "LatestFirst"
	wantViolation(t, Run(o, 0).Violation, "overtaken", o.LockNames()[0]+"/queue")
}

// The last mark of a failing run is the violation.
func TestWatchSeesTheViolation(t *testing.T) {
	if mutanttest.Rerun(t) {
		return
	}
	o := FromSeed(1)
	Profiles()["restarts"](&o)
	o.Mutant = "ManyGrants"
	w, r := watch(o)
	if r.Violation == nil || !strings.HasPrefix(w.last.Text, "VIOLATION spec") || w.last.At != r.Violation.At {
		t.Errorf("violation %v, last mark %+v; want it to be the violation", r.Violation, w.last)
	}
}
