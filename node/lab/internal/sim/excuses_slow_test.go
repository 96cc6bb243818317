//go:build slow

package sim

import (
	"flag"
	"slices"
	"testing"
)

var excuseSeeds = flag.Uint64("excuse-seeds", 0, "how many seeds TestEveryExcuseIsNeeded tries for each excuse")

// An excuse that no run needs would only hide future bugs. For each excuse, some seed must fail
// without it.
func TestEveryExcuseIsNeeded(t *testing.T) {
	if *excuseSeeds == 0 {
		t.Skip("no -excuse-seeds")
	}
	profiles := map[Excuse]string{
		excuseDuplicateHolders: "duplicates", excuseDuplicateLoss: "duplicates", excuseMixedDuplicates: "duplicates",
		excuseSecondCluster: "membership", excuseEarlyEnd: "force", excuseLateNotice: "pauses", excuseLossInFaults: "pauses",
		excuseDeadWaiter: "orderly", excuseShortLease: "clean", excuseMismatch: "membership",
		excuseNewSettings: "membership", excuseRollback: "clean", excuseOverloaded: "limits",
		excuseRecoveredValues: "values", excuseWrongExpiry: "values", excuseValueInFaults: "values", excuseFullStore: "values",
	}
	for e := Excuse(1); e < endOfExcuses; e++ {
		t.Run(e.String(), func(t *testing.T) {
			for seed := uint64(1); seed <= *excuseSeeds; seed++ {
				o := FromSeed(seed)
				Profiles()[profiles[e]](&o)
				o.Without = e
				if slices.Contains(fixedListExcuses(), Excuses()[e-1]) {
					o.Directories = false
				}
				if v := Run(o, 0).Violation; v != nil {
					t.Logf("seed %d: %v", seed, v)
					if o.Without = 0; run(t, o).Stats.Excused[e] == 0 {
						t.Error("the seed passes without using the excuse")
					}
					return
				}
			}
			t.Errorf("%d seeds of profile %q pass without the excuse", *excuseSeeds, profiles[e])
		})
	}
}
