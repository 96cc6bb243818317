package sim

import (
	"math/rand/v2"

	"github.com/treequorum/dmutex/node"
)

// SlowLinksProfile ends a short run of another profile with slow links, which must not keep the
// other nodes from acquiring locks.
func SlowLinksProfile(o *Options) {
	r := newStream(o.Seed, 18)
	o.Members = pick(r, 3, 3, 4, 5, 5, 7, 7, 9)
	Profiles()[pick(r, "", "", "", "kinds", "kinds", "values", "cached", "ttls", "geography", "mixed")](o)
	o.Profile = "slow"
	o.Clients = max(o.Clients, 1)
	o.Faulty = min(o.Faulty, 4*o.TTL)
	o.Busy = 0
	o.Half = KeepSlow
}

// TurnoverProfile uses tokens and values under more names than the members' tables have room for,
// so that the members keep evicting high-water marks (R32).
func TurnoverProfile(o *Options) {
	r := newStream(o.Seed, 32)
	ValuesProfile(o)
	o.Profile = "turnover"
	o.Faulty = min(o.Faulty, 12*o.TTL)
	o.Locks = max(o.Locks, pick(r, 4, 8))
	o.Limits.HighWaterMarks = pick(r, 1, 1, 3)
	o.Calls.Slots = max(o.Calls.Slots, 2)
	o.Calls.Think = min(o.Calls.Think, o.TTL/4)
	o.Calls.Token = max(o.Calls.Token, 0.5)
	if chance(r, 0.25) {
		o.Limits.Queue = r.IntN(3)
		o.Limits.Locks = r.IntN(4)
		o.Limits.Calls = r.IntN(3)
	}
}

// MixedProfile combines the features that each have a profile of their own. It adds some of these
// to another profile: readers and semaphores, handoffs, clean restarts, cached locks, resting
// clients, very late messages, slow links, and calls with their own TTLs.
func MixedProfile(o *Options) {
	r := newStream(o.Seed, 99)
	o.Members = min(o.Members, 5)
	Profiles()[pick(r, "values", "values", "values", "kinds", "membership", "clean", "cached", "limits", "late",
		"duplicates", "reboots", "drift", "force")](o)
	o.Profile = "mixed"
	if o.Values.BrokenLock || o.Values.Large { // These runs check little else, or are slow already.
		return
	}
	o.Change.Orderly = false
	o.Restart.Orderly = false
	o.Faulty = min(o.Faulty, 20*o.TTL)
	mixCalls(r, o)
	mixFaults(r, o)
	if chance(r, 0.7) {
		o.Short = drawShort(r)
	}
}

// mixCalls adds the workloads of other profiles.
func mixCalls(r *rand.Rand, o *Options) {
	ttl := o.TTL
	if o.Kinds == (KindOptions{}) && chance(r, 0.7) {
		o.Kinds = KindOptions{
			Shared:    pick(r, 0, 0.3),
			Semaphore: pick(r, 0.3, 0.6),
			Limit:     pick(r, 2, 3),
			Disagree:  pick(r, 0, 0.5),
			Watchers:  pick(r, 0, 0.3),
		}
		o.Calls.Think = max(o.Calls.Think, ttl/4)
		if o.Limits.Calls > 0 { // As with the real limits, one call of a semaphore fits by itself.
			o.Limits.Calls += o.Kinds.Limit
		}
	}
	if chance(r, 0.7) {
		o.Calls.Handoff = pick(r, 0.3, 1)
		o.Calls.Hold = max(o.Calls.Hold, ttl/4)
	}
	if chance(r, 0.2) {
		addCaching(r, o)
	}
	if chance(r, 0.25) {
		addRests(o, 4*ttl, 40*ttl)
	}
}

// mixFaults adds the restarts and the network faults of other profiles.
func mixFaults(r *rand.Rand, o *Options) {
	if o.Restart.Every == 0 && o.nodes() > 1 && chance(r, 0.5) {
		o.Restart = drawRestarts(r, o.TTL)
		o.Restart.Every *= 2
	}
	if chance(r, 0.2) {
		o.Net.Late = 0.02
		o.Net.MostLate = 20 * o.TTL
	}
	if chance(r, 0.25) {
		o.Half = KeepSlow
	}
}

// addRests gives the callers pauses in which their clients rest (R71), and extends the fault phase
// to at least the given length.
func addRests(o *Options, pause, faulty node.Duration) {
	o.Clients = max(o.Clients, 2)
	o.Calls.Slots = 1
	o.Calls.Again = 0
	o.Calls.Think = pause
	o.Faulty = max(o.Faulty, faulty)
}
