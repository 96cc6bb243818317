//go:build slow

package sim

import (
	"flag"
	"slices"
	"testing"
)

var excuseSeeds = flag.Uint64("excuse-seeds", 0, "how many seeds TestEveryExcuseIsNeeded tries for each excuse")

// witness says where to look for a run that needs an excuse.
type witness struct {
	profile func(*Options)
	first   uint64 // The first seed to try. It needed the excuse when it was chosen.
}

func witnesses() map[Excuse]witness {
	profile := Profiles()
	return map[Excuse]witness{
		excuseSecondCluster:     {profile["membership"], 380},
		excuseEarlyEnd:          {profile["force"], 1},
		excuseLateNotice:        {profile["pauses"], 1},
		excuseRecoveredValues:   {profile["values"], 55},
		excuseWrongExpiry:       {profile["values"], 103},
		excuseDuplicateHolders:  {profile["duplicates"], 4},
		excuseDuplicateLoss:     {profile["duplicates"], 2},
		excuseMixedDuplicates:   {profile["duplicates"], 2694},
		excuseStandalone:        {profile[""], 39},
		excuseRollback:          {profile["clean"], 183},
		excuseLossInFaults:      {profile["pauses"], 1},
		excuseShortLease:        {profile["clean"], 47},
		excuseNewSettings:       {profile["membership"], 3},
		excusePartitionedWaiter: {profile[""], 9},
		excuseFailedTry:         {profile[""], 2},
		excuseMismatch:          {profile["membership"], 6},
		excuseOverloaded:        {profile["limits"], 1},
		excuseOvertaken:         {profile[""], 4},
		excuseValueInFaults:     {profile["values"], 1},
		excuseFullStore:         {profile["values"], 11},
	}
}

// An excuse that no run needs would only hide future bugs. For each excuse, some seed must fail
// without it.
func TestEveryExcuseIsNeeded(t *testing.T) {
	if *excuseSeeds == 0 {
		t.Skip("no -excuse-seeds")
	}
	for e := Excuse(1); e < endOfExcuses; e++ {
		t.Run(e.String(), func(t *testing.T) {
			t.Parallel()
			w := witnesses()[e]
			for seed := w.first; seed < w.first+*excuseSeeds; seed++ {
				o := FromSeed(seed)
				w.profile(&o)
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
			t.Errorf("%d seeds from %d on pass without the excuse", *excuseSeeds, w.first)
		})
	}
}
