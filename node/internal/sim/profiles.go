package sim

import (
	"math/rand/v2"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// The profiles change what a seed decides so that one kind of trouble comes often. They
// serve faults of the core that random options meet once in thousands of seeds.

// Profiles returns all profiles by name. That without a name changes nothing.
func Profiles() map[string]func(*Options) {
	return map[string]func(*Options){
		"": func(*Options) {}, "tokens": TokensProfile, "restarts": RestartsProfile, "votes": VotesProfile,
		"pauses": PausesProfile, "delays": DelaysProfile, "tries": TriesProfile, "crowds": CrowdsProfile,
		"duplicates": DuplicatesProfile, "reboots": RebootsProfile, "force": ForceProfile, "lists": ListsProfile,
		"clean": CleanRestartsProfile, "clean-votes": SavedVotesProfile, "cached": CachedProfile, "late": LateMessagesProfile,
	}
}

// TokensProfile has members lose their memory one at a time, with wall clocks that
// may fall behind, while everybody wants a fencing token.
func TokensProfile(o *Options) {
	o.Profile = "tokens"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 3+2*(o.Members%2), 1+o.Clients%2, 1, HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 50, Late: 0.1, MostLate: ttl / 2}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 8, Hold: ttl / 4, Token: 1}
	o.Faults = FaultOptions{
		Every: ttl, Lasts: ttl, Walls: true,
		Kinds: []FaultKind{FaultCrash, FaultReboot, FaultWall, FaultCutTwoWay, FaultIsolate, FaultPause},
	}
}

// RestartsProfile has members lose their memory and come back at once, clocks at the
// edge of the bound, and holders cut off, while everybody wants one lock.
func RestartsProfile(o *Options) {
	o.Profile = "restarts"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half, o.TreeOnly = 3, 1+o.Clients%3, 1, HealAll, false
	o.Drift, o.Faulty = 200_000, 60*ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 1000}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, LongHold: 0.3}
	o.Faults = FaultOptions{
		Every: ttl / 2, Lasts: ttl / 2, Extreme: true,
		Kinds: []FaultKind{FaultCrash, FaultCrashMany, FaultIsolate, FaultDeaf, FaultSplit, FaultCutTwoWay, FaultRate},
	}
}

// RebootsProfile has nodes start again and again with wall clocks that show another time, while
// messages of the processes that they were before are late by up to 4 T.
func RebootsProfile(o *Options) {
	o.Profile = "reboots"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half, o.TreeOnly = 3+2*(o.Members%2), 1+o.Clients%3, 1, HealAll, false
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 50, Duplicate: 0.3, Late: 0.2, MostLate: 4 * ttl}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 64, Hold: ttl / 4, LongHold: 0.1, Token: 0.3}
	o.Faults = FaultOptions{
		Every: ttl, Lasts: ttl / 4, Walls: true, Extreme: true,
		Kinds: []FaultKind{FaultReboot, FaultReboot, FaultReboot, FaultShutdown, FaultPause, FaultCutOneWay, FaultIsolate},
	}
}

// VotesProfile splits five or seven members so that some of the time a majority has no
// quorum of the tree, and a quorum of the tree no majority.
func VotesProfile(o *Options) {
	o.Profile = "votes"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half, o.TreeOnly = 7, 1+o.Clients%3, 1, HealAll, false
	o.Drift, o.Faulty = 0, 60*ttl // votes count longest
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 64, Hold: ttl / 8}
	o.Faults = FaultOptions{
		Every: ttl, Lasts: ttl / 2,
		Kinds: []FaultKind{FaultPath, FaultPath, FaultCrash},
	}
}

// PausesProfile has holders stand still for about T while others want the lock.
func PausesProfile(o *Options) {
	o.Profile = "pauses"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 3, 1+o.Clients%3, 1, HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Late: 0.2, MostLate: 2 * ttl}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, LongHold: 0.3}
	o.Faults = FaultOptions{Every: ttl / 4, Lasts: ttl / 2, Extreme: true, Kinds: []FaultKind{FaultPause, FaultSlow}}
}

// DelaysProfile has messages lost, doubled, and late by up to 4 T, in a crowd.
func DelaysProfile(o *Options) {
	o.Profile = "delays"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks = 3+2*(o.Members%2), 1+o.Clients%3, 1
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Loss: 0.1, Duplicate: 0.2, Late: 0.2, MostLate: 4 * ttl}
	o.Calls = CallOptions{Slots: 2, Think: ttl / 64, Hold: ttl / 16, Patience: 0.3, Try: 0.2}
	o.Faults.Extreme = true
}

// LateMessagesProfile delays some messages by up to 20 T, while partitions end sessions and leases
// last for a long time. Answers from earlier sessions and incarnations then reach a holder. Half of
// the seeds add such messages to the faults of another profile.
func LateMessagesProfile(o *Options) {
	r, ttl := rand.New(rand.NewPCG(o.Seed, 6)), o.TTL
	if chance(r, 0.5) {
		o.Members = min(o.Members, 7)
		Profiles()[pick(r, "", "", "lists", "clean", "cached", "reboots", "votes", "force")](o)
		o.Change.Orderly, o.Restart.Orderly = false, false
	} else {
		o.Members, o.Clients, o.Locks = pick(r, 1, 3, 3, 5), 1+r.IntN(2), 1
		o.Faulty = 60 * ttl
		o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100, Duplicate: 0.2}
		o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: 2 * ttl, LongHold: 0.3, Token: 0.3}
		o.Faults = FaultOptions{
			Every: ttl, Lasts: ttl, Extreme: true,
			Kinds: []FaultKind{FaultIsolate, FaultCutTwoWay, FaultDeaf, FaultPause, FaultCrash},
		}
	}
	o.Profile, o.Net.Late, o.Net.MostLate = "late", pick(r, 0.02, 0.2), 20*ttl
}

// TriesProfile has requests overtaken on their way, Yields lost, and callers that give up
// soon.
func TriesProfile(o *Options) {
	o.Profile = "tries"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 1, 2+o.Clients%2, 1, HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Loss: 0.2, Late: 0.3, MostLate: ttl / 16}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 8, Hold: ttl / 16, Try: 0.3}
	o.Faults = FaultOptions{}
}

// DuplicatesProfile starts second processes under the names of running ones, and cuts some off.
func DuplicatesProfile(o *Options) {
	o.Profile = "duplicates"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 3+2*(o.Members%2), 1+o.Clients%3, 1, HealAll
	o.Faulty = 40 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl / 4, Token: 0.3}
	o.Faults = FaultOptions{
		Every: ttl, Lasts: 2 * ttl, Walls: o.Faults.Walls,
		Kinds: []FaultKind{FaultSecond, FaultSecond, FaultCutOneWay, FaultSplit, FaultCrash},
	}
}

// ForceProfile has operators end half of all holds by force, while holders are cut off.
func ForceProfile(o *Options) {
	o.Profile = "force"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 3+2*(o.Members%2), 1+o.Clients%3, 1, HealAll
	o.Faulty = 40 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, Token: 0.3, Force: 0.5}
	o.Faults = FaultOptions{Every: ttl, Lasts: ttl / 2, Kinds: []FaultKind{FaultPause, FaultCutOneWay, FaultIsolate}}
}

// CrowdsProfile has many callers at each node go for one lock that is held for moments, and
// no faults.
func CrowdsProfile(o *Options) {
	o.Profile = "crowds"
	ttl := o.TTL
	o.Members, o.Clients, o.Locks, o.Half = 3+2*(o.Members%2), 1+o.Clients%3, 1, HealAll
	o.Faulty, o.Busy = ttl, 20*ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 1000}
	o.Calls = CallOptions{Slots: 3, Think: ttl / 256, Hold: ttl / 64}
	o.Faults = FaultOptions{}
}

// ListsProfile has operators change a list of 1 to 7 members all the time. Each is a quarter of the seeds: under the
// faults that were drawn; under splits and crashes; with tokens and wrong wall clocks; and in good order.
func ListsProfile(o *Options) {
	o.Profile = "lists"
	r, ttl := rand.New(rand.NewPCG(o.Seed, 3)), o.TTL
	o.Change = drawChange(r, ttl)
	o.Members, o.Clients = pick(r, 1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7), 1+o.Change.Spares
	o.Half, o.Busy, o.Faulty = HealAll, 0, 24*ttl
	o.TreeOnly = o.TreeOnly && o.Change.Records && o.Seed%4 < 2
	o.Faults.Kinds = slices.DeleteFunc(o.Faults.Kinds, func(k FaultKind) bool { return k == FaultSecond })
	if o.Seed%4 == 0 {
		return
	}
	o.Locks, o.Net = 1, NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
	o.Calls = CallOptions{Slots: 1, Think: ttl * pick[node.Duration](r, 1, 16, 64) / 16, Hold: ttl / 2, LongHold: 0.1, Spread: 0.2, Token: 0.3}
	switch o.Seed % 4 {
	case 1:
		o.Change.Divide, o.Change.Hasty, o.Calls.Think = 0.8, o.Change.Hasty/10, ttl/4
		o.Faults = FaultOptions{
			Every: ttl * pick[node.Duration](r, 1, 4, 8), Lasts: ttl, Extreme: true,
			Kinds: []FaultKind{FaultSplit, FaultSplit, FaultPath, FaultIsolate, FaultCutTwoWay, FaultCutOneWay, FaultCrash, FaultPause},
		}
	case 2:
		o.Calls.Token, o.Calls.LongHold, o.Change.Gap, o.Change.Burst = 1, 0, 2*ttl, 0
		o.Faults = FaultOptions{Every: 2 * ttl, Lasts: ttl, Walls: true, Kinds: []FaultKind{FaultSplit, FaultCutTwoWay, FaultIsolate}}
	case 3:
		o.Faults = FaultOptions{Extreme: o.Faults.Extreme}
		o.Change = ChangeOptions{Spares: o.Change.Spares, Records: o.Change.Records, Every: ttl / 2, Gap: ttl / 4, Orderly: true, Wide: 0.5}
		if o.Members < 3 || chance(r, 0.6) {
			o.Change.Reload, o.Change.Dead, o.Change.Burst = 1, 0.5, pick(r, 0, 0.8)
		} else {
			o.Change.Least = 3 // two cannot do without one that restarts
		}
	}
}

func drawChange(r *rand.Rand, ttl node.Duration) ChangeOptions {
	c := ChangeOptions{
		Spares: 1 + r.IntN(3), Every: ttl / 2, Gap: ttl / pick[node.Duration](r, 1, 2, 8), Records: chance(r, 0.6),
		Back: pick(r, 0, 0.5), Hasty: pick(r, 0, 0.1, 0.5), Split: pick(r, 0, 0.5), Reload: pick(r, 0, 0.5, 1), Burst: pick(r, 0, 0.5),
	}
	if c.Records {
		c.Wide, c.TTL = 0.8, pick(r, 0, 0, 0.5)
	}
	return c
}

// CleanRestartsProfile adds clean restarts, with callers that live on, to another profile: in half of the seeds to lists that
// change. In one of twelve there are no faults, and nodes restart one after the other.
func CleanRestartsProfile(o *Options) {
	r, ttl := rand.New(rand.NewPCG(o.Seed, 4)), o.TTL
	o.Members, o.Clients = min(o.Members, 7), max(o.Clients, 1)
	o.Restart = RestartOptions{
		Every: ttl / 4 * pick[node.Duration](r, 1, 2, 8), Away: ttl / 64 * pick[node.Duration](r, 1, 8, 32, 96),
		LivesOn: pick(r, 0.3, 1), Many: pick(r, 0, 0.3), Mishap: pick(r, 0, 0.02, 0.1),
	}
	switch share := r.IntN(12); {
	case share < 6:
		ListsProfile(o)
		if o.Change.Records = true; o.Change.Orderly {
			o.Restart = RestartOptions{Away: ttl / 8, LivesOn: 1}
		}
	case share < 11:
		Profiles()[pick(r, "", "", "", "tokens", "restarts", "votes", "pauses", "delays", "force", "reboots")](o)
	default:
		o.Members, o.Half, o.TreeOnly, o.Faults = pick(r, 3, 5, 7), HealAll, false, FaultOptions{Extreme: true}
		o.Net, o.Calls.Force = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}, 0
		o.Restart = RestartOptions{Every: ttl / 8, Away: ttl / 2, LivesOn: 1, Orderly: true}
	}
	o.Profile, o.Faulty, o.Busy = "clean", min(o.Faulty, 24*ttl), 0
}

// SavedVotesProfile is VotesProfile with members that restart cleanly all the time, and are back at once.
func SavedVotesProfile(o *Options) {
	VotesProfile(o)
	o.Profile, o.Faulty, o.Restart = "clean-votes", 24*o.TTL, RestartOptions{Every: o.TTL / 8, Away: o.TTL / 256, LivesOn: 1, Many: 1}
}

// CachedProfile has one caller of another profile lock all the time, and the others now and then, so that nodes keep
// locks (R51): in half of the seeds eagerly.
func CachedProfile(o *Options) {
	r, ttl := rand.New(rand.NewPCG(o.Seed, 5)), o.TTL
	o.Members = min(o.Members, 7)
	Profiles()[pick(r, "", "", "", "lists", "lists", "clean", "clean", "tokens", "restarts", "restarts", "votes", "pauses", "force", "reboots", "duplicates")](o)
	if o.Profile == "restarts" { // who has asked all members has nothing to repair, and goes on keeping the lock in a cut
		o.Members, o.Faults.Every, o.Faults.Lasts = 1+r.IntN(2), 2*ttl, 2*ttl
		o.Faults.Kinds = []FaultKind{FaultIsolate, FaultCutTwoWay, FaultCutOneWay, FaultCrash}
	}
	o.Profile, o.Eager, o.Faulty = "cached", chance(r, 0.5), min(o.Faulty, 24*ttl)
	o.Net.Jitter, o.Net.Late = min(o.Net.Jitter, ttl/200), o.Net.Late/4
	c := &o.Calls
	c.Think = ttl / 2 * node.Duration((o.Members+o.Clients)*c.Slots) * pick[node.Duration](r, 1, 2, 4)
	c.Hold, c.LongHold, c.Spread, c.Force = ttl/pick[node.Duration](r, 16, 64, 256), pick(r, 0, 0.005), c.Spread/10, c.Force/4
	c.Regular, c.Again, c.Pause = r.IntN(o.Members+o.Clients), pick(r, 0.1, 0.1, 0.9), ttl/23 // now and then a little too late
	if o.Eager {
		c.LongHold, c.Pause = 10*c.LongHold, ttl/pick[node.Duration](r, 3, 4, 16)
	}
}
