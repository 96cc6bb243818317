package sim

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// A profile adjusts the options of a seed so that one kind of situation becomes frequent. Profiles
// expose bugs that random options would hit only once in thousands of seeds.

// AllProfiles names the default profile of sweeps, which draws another profile for each seed.
const AllProfiles = "all"

// Profiles returns all profiles by name. The profile with the empty name changes nothing.
func Profiles() map[string]func(*Options) {
	return map[string]func(*Options){
		"":            func(*Options) {},
		AllProfiles:   drawProfile,
		"tokens":      TokensProfile,
		"snapshots":   SnapshotsProfile,
		"restarts":    RestartsProfile,
		"votes":       VotesProfile,
		"pauses":      PausesProfile,
		"delays":      DelaysProfile,
		"tries":       TriesProfile,
		"crowds":      CrowdsProfile,
		"duplicates":  DuplicatesProfile,
		"reboots":     RebootsProfile,
		"force":       ForceProfile,
		"membership":  MembershipProfile,
		"orderly":     OrderlyProfile,
		"fixed":       FixedListProfile,
		"clean":       CleanRestartsProfile,
		"clean-votes": SavedVotesProfile,
		"cached":      CachedProfile,
		"late":        LateMessagesProfile,
		"drift":       DriftProfile,
		"limits":      LimitsProfile,
		"values":      ValuesProfile,
		"kinds":       KindsProfile,
		"steady":      SteadyProfile,
		"geography":   GeographyProfile,
		"distant":     DistantProfile,
		"handoffs":    HandoffsProfile,
		"resting":     RestingProfile,
		"ttls":        TTLsProfile,
		"slow":        SlowLinksProfile,
		"mixed":       MixedProfile,
		"moves":       MovesProfile,
		"founding":    FoundingProfile,
		"turnover":    TurnoverProfile,
	}
}

// drawProfile applies a random profile or none, and first shrinks the cluster in most seeds. The
// replay command names both choices, so it stays valid when profiles are added.
func drawProfile(o *Options) {
	r := newStream(o.Seed, 100)
	if chance(r, 0.85) {
		o.Shrink()
	} else if chance(r, 0.2) { // Most profiles limit the members, so deep trees need seeds without one.
		return
	}
	var weighted []string
	for _, name := range slices.Sorted(maps.Keys(Profiles())) {
		weighted = append(weighted, slices.Repeat([]string{name}, weight(name))...)
	}
	Profiles()[pick(r, weighted...)](o)
}

// weight returns how often drawProfile chooses a profile, relative to the others.
func weight(profile string) int {
	switch profile {
	case AllProfiles:
		return 0
	case "clean-votes", "crowds", "delays", "drift", "duplicates", "fixed", "late", "reboots", "snapshots",
		"steady", "tokens", "votes":
		return 1 // A seed takes about seven times as long as that of another profile.
	case "cached", "clean", "geography", "handoffs", "kinds", "membership", "values":
		return 24 // These profiles combine the most features.
	default:
		return 8
	}
}

// RestingProfile gives the callers of another profile long pauses. Clients then rest (R71) while
// faults and changes happen, and wake with an outdated view.
func RestingProfile(o *Options) {
	r := newStream(o.Seed, 71)
	o.Members = min(o.Members, 7)
	Profiles()[pick(r, "", "", "membership", "orderly", "clean", "values", "kinds", "votes", "tokens", "tries", "")](o)
	o.Profile = "resting"
	addRests(o, o.TTL*pick[node.Duration](r, 4, 8, 16), 60*o.TTL)
}

// TTLsProfile adds calls with their own TTLs to another profile (R72).
func TTLsProfile(o *Options) {
	r := newStream(o.Seed, 72)
	o.Members = min(o.Members, 7)
	base := pick(r, "", "", "membership", "orderly", "clean", "values", "kinds", "votes", "tokens", "restarts",
		"pauses", "late", "handoffs")
	if chance(r, 0.15) {
		base = "resting"
	}
	Profiles()[base](o)
	o.Profile = "ttls"
	o.Short = drawShort(r)
}

// MovesProfile makes waiters fall silent with a grant for a little more than T/3, and return (R73).
func MovesProfile(o *Options) {
	r := newStream(o.Seed, 73)
	ttl := o.TTL
	o.Profile = "moves"
	o.Members = pick(r, 3, 3, 3, 5)
	o.Clients = pick(r, 1, 2)
	o.Locks = pick(r, 1, 2)
	o.Half = HealAll
	o.Geography = GeographyOptions{}
	o.Faulty = 15 * ttl
	o.Busy = 0
	o.Net = NetOptions{
		Delay:     ttl / 200,
		Jitter:    ttl / 40,
		Loss:      pick(r, 0, 0.1),
		Duplicate: 0.1,
		Late:      pick(r, 0, 0.1),
		MostLate:  ttl,
		Ambush:    0.7,
	}
	o.Calls = CallOptions{
		Slots:  1,
		Think:  ttl * pick[node.Duration](r, 1, 8) / 8,
		Hold:   ttl * pick[node.Duration](r, 3, 4, 6) / 4,
		Spread: 0.7,
		Token:  0.5,
	}
	o.Faults = FaultOptions{
		Every:   ttl,
		Lasts:   ttl / 2,
		Extreme: true,
		Kinds:   []FaultKind{FaultPause, FaultIsolate, FaultStall, FaultDeaf, FaultMute, FaultCutTwoWay},
	}
	if chance(r, 0.25) {
		o.Kinds = KindOptions{Shared: 0.4, Semaphore: 0.5, Limit: 2}
	}
}

// TokensProfile crashes members one at a time and sets wall clocks back, while every holder
// requests a fencing token.
func TokensProfile(o *Options) {
	o.Profile = "tokens"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%2
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 50, Late: 0.1, MostLate: ttl / 2}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 8, Hold: ttl / 4, Token: 1}
	o.Faults = FaultOptions{
		Every: ttl,
		Lasts: ttl,
		Walls: true,
		Kinds: []FaultKind{FaultCrash, FaultReboot, FaultWall, FaultCutTwoWay, FaultIsolate, FaultPause},
	}
}

// SnapshotsProfile is TokensProfile for members that start on snapshots of their directories. Their
// wall clocks are right, and they can hear each other, so the tokens must still rise (R41).
func SnapshotsProfile(o *Options) {
	TokensProfile(o)
	o.Profile = "snapshots"
	o.Directories = true
	// With the default reserve, each crash moves the mark a second ahead, which is several short TTLs.
	o.Limits.TokenReserve = cmp.Or(o.Limits.TokenReserve, 1024)
	o.Faults = FaultOptions{
		Every:     2 * o.TTL,
		Lasts:     o.TTL / 2,
		Snapshots: true,
		Kinds:     []FaultKind{FaultCrash, FaultCrashMany, FaultCrashMany, FaultReboot, FaultLoop, FaultRate},
	}
}

// FixedListProfile is TokensProfile for members without state directories, which must refuse every
// request for a token (R28).
func FixedListProfile(o *Options) {
	TokensProfile(o)
	o.Profile = "fixed"
	o.Directories = false
}

// RestartsProfile combines immediate restarts, extreme clock rates and partitioned holders, while
// all nodes compete for one lock.
func RestartsProfile(o *Options) {
	o.Profile = "restarts"
	ttl := o.TTL
	o.Members = 3
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Drift = 200_000
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 1000}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, LongHold: 0.3}
	o.Faults = FaultOptions{
		Every:   ttl / 2,
		Lasts:   ttl / 2,
		Extreme: true,
		Kinds: []FaultKind{
			FaultCrash, FaultCrashMany, FaultIsolate, FaultDeaf, FaultSplit, FaultCutTwoWay, FaultRate,
		},
	}
}

// RebootsProfile reboots nodes repeatedly with different wall clocks, while messages from their
// earlier incarnations are still in flight.
func RebootsProfile(o *Options) {
	o.Profile = "reboots"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 50, Duplicate: 0.3, Late: 0.2, MostLate: 4 * ttl}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 64, Hold: ttl / 4, LongHold: 0.1, Token: 0.3}
	o.Faults = FaultOptions{
		Every:   ttl,
		Lasts:   ttl / 4,
		Walls:   true,
		Extreme: true,
		Kinds: []FaultKind{
			FaultReboot, FaultReboot, FaultReboot, FaultShutdown, FaultPause, FaultCutOneWay, FaultIsolate,
		},
	}
}

// VotesProfile partitions seven members so that one side has a majority and the other side has a
// tree quorum.
func VotesProfile(o *Options) {
	o.Profile = "votes"
	ttl := o.TTL
	o.Members = 7
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Drift = 0 // Without drift, support for a kind of quorum lasts longest.
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 64, Hold: ttl / 8}
	o.Faults = FaultOptions{
		Every: ttl,
		Lasts: ttl / 2,
		Kinds: []FaultKind{FaultPath, FaultPath, FaultCrash},
	}
}

// DriftProfile is VotesProfile with clocks that are as fast or as slow as the largest drift bound
// allows.
func DriftProfile(o *Options) {
	VotesProfile(o)
	o.Profile = "drift"
	o.Drift = 200_000
	o.Faults.Extreme = true
}

// DistantProfile combines the longest round trips of any profile with the largest drift bound, so
// that a vote expires soon after it has arrived. A few nodes compete for one lock, and little
// jitter keeps their timers in phase.
func DistantProfile(o *Options) {
	r := newStream(o.Seed, 26)
	ttl := o.TTL
	o.Profile = "distant"
	o.Members = pick(r, 3, 5, 7, 7)
	o.Clients = r.IntN(3)
	o.Locks = 1
	o.Drift = 200_000
	o.Faults.Extreme = true
	o.Faulty = 10 * ttl
	o.Half = pick(r, HealAll, KeepDown, KeepDown)
	o.Calls.Slots = 1
	o.Geography = GeographyOptions{Sites: 9, Distance: ttl / pick[node.Duration](r, 20, 50, 100), Irregular: true}
	o.Net.Jitter = ttl / pick[node.Duration](r, 200, 10_000)
	o.Net.Delay = ttl*7/100 - o.Net.Jitter - o.Geography.Distance
}

// PausesProfile pauses holders for about one lease TTL while other nodes wait.
func PausesProfile(o *Options) {
	o.Profile = "pauses"
	ttl := o.TTL
	o.Members = 3
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Late: 0.2, MostLate: 2 * ttl}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, LongHold: 0.3}
	o.Faults = FaultOptions{Every: ttl / 4, Lasts: ttl / 2, Extreme: true, Kinds: []FaultKind{FaultPause, FaultSlow}}
}

// DelaysProfile loses, duplicates and delays messages under heavy contention.
func DelaysProfile(o *Options) {
	o.Profile = "delays"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Loss: 0.1, Duplicate: 0.2, Late: 0.2, MostLate: 4 * ttl}
	o.Calls = CallOptions{Slots: 2, Think: ttl / 64, Hold: ttl / 16, Patience: 0.3, Try: 0.2}
	o.Faults.Extreme = true
}

// LateMessagesProfile delays some messages by up to 20 lease TTLs, while partitions end sessions
// and leases last for a long time. Replies from earlier sessions and incarnations then reach a
// holder. Half of the seeds add such messages to the faults of another profile.
func LateMessagesProfile(o *Options) {
	r := newStream(o.Seed, 6)
	ttl := o.TTL
	if chance(r, 0.5) {
		o.Members = min(o.Members, 7)
		Profiles()[pick(r, "", "", "membership", "clean", "cached", "reboots", "votes", "force")](o)
		o.Change.Orderly = false
		o.Restart.Orderly = false
	} else {
		o.Members = pick(r, 1, 3, 3, 5)
		o.Clients = 1 + r.IntN(2)
		o.Locks = 1
		o.Faulty = 60 * ttl
		o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100, Duplicate: 0.2}
		o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: 2 * ttl, LongHold: 0.3, Token: 0.3}
		o.Faults = FaultOptions{
			Every:   ttl,
			Lasts:   ttl,
			Extreme: true,
			Kinds:   []FaultKind{FaultIsolate, FaultCutTwoWay, FaultDeaf, FaultPause, FaultCrash},
		}
	}
	o.Profile = "late"
	o.Net.Late = pick(r, 0.02, 0.2)
	o.Net.MostLate = 20 * ttl
}

// TriesProfile reorders Requests and loses Yields, while many callers use TryLock.
func TriesProfile(o *Options) {
	o.Profile = "tries"
	ttl := o.TTL
	o.Members = 1
	o.Clients = 2 + o.Clients%2
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 60 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 20, Loss: 0.2, Late: 0.3, MostLate: ttl / 16}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 8, Hold: ttl / 16, Try: 0.3}
	o.Faults = FaultOptions{}
}

// DuplicatesProfile starts second processes under the names of running nodes, and partitions some
// nodes.
func DuplicatesProfile(o *Options) {
	o.Profile = "duplicates"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 40 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl / 4, Token: 0.3}
	o.Faults = FaultOptions{
		Every: ttl,
		Lasts: 2 * ttl,
		Walls: o.Faults.Walls,
		Kinds: []FaultKind{FaultDuplicate, FaultDuplicate, FaultCutOneWay, FaultSplit, FaultCrash},
	}
}

// ForceProfile makes operators force half of all leases, while holders are paused or partitioned.
func ForceProfile(o *Options) {
	o.Profile = "force"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = 40 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 100}
	o.Calls = CallOptions{Slots: 1, Think: ttl / 16, Hold: ttl, Token: 0.3, Force: 0.5}
	o.Faults = FaultOptions{Every: ttl, Lasts: ttl / 2, Kinds: []FaultKind{FaultPause, FaultCutOneWay, FaultIsolate}}
}

// LimitsProfile makes nodes reach the limits of their queues and tables (R32), while holders and
// waiters crash in fast loops.
func LimitsProfile(o *Options) {
	o.Profile = "limits"
	r := newStream(o.Seed, 7)
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 2
	o.Half = HealAll
	o.Faulty = 20 * ttl
	o.Limits = node.Limits{Queue: r.IntN(3), Locks: r.IntN(2), Calls: r.IntN(3), HighWaterMarks: 1, TokenReserve: 1}
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
	o.Calls = CallOptions{Slots: 2, Think: ttl / 8, Hold: ttl / 2, LongHold: 0.1, Token: 0.3}
	o.Faults = FaultOptions{
		Every:     ttl,
		Lasts:     ttl / 2,
		FastLoops: true,
		Kinds:     []FaultKind{FaultLoop, FaultLoop, FaultHint, FaultCutTwoWay, FaultShutdown},
	}
}

// CrowdsProfile makes many callers on each node compete for one briefly held lock, without faults.
func CrowdsProfile(o *Options) {
	o.Profile = "crowds"
	ttl := o.TTL
	o.Members = 3 + 2*(o.Members%2)
	o.Clients = 1 + o.Clients%3
	o.Locks = 1
	o.Half = HealAll
	o.Faulty = ttl
	o.Busy = 20 * ttl
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 1000}
	o.Calls = CallOptions{Slots: 3, Think: ttl / 256, Hold: ttl / 64}
	o.Faults = FaultOptions{}
}

// MembershipProfile has operators who follow no rules change a cluster of up to seven hosts. A
// third of the seeds add clean restarts, and a sixth add cached locks.
func MembershipProfile(o *Options) {
	r := newStream(o.Seed, 8)
	addOperators(o)
	if chance(r, 1.0/3) {
		o.Restart = drawRestarts(r, o.TTL)
		o.Restart.Every *= 4
	}
	if chance(r, 1.0/6) {
		addCaching(r, o)
	}
	o.Profile = "membership"
}

// addOperators adds operators who follow no rules. A quarter of the seeds keep the faults that were
// drawn. The others have partitions and crashes, or wrong wall clocks and a token for every lease,
// or only the faults that the operators cause.
func addOperators(o *Options) {
	r := newStream(o.Seed, 3)
	ttl := o.TTL
	o.Members = pick(r, 1, 2, 3, 3, 3, 3, 4, 5, 5)
	o.Clients = 1 + r.IntN(2)
	o.Directories = true
	o.Faulty = 30 * ttl
	o.Busy = 0
	o.Change = ChangeOptions{
		Spares:   max(pick(r, 4, 5, 5, 6, 7)-o.Members, 1),
		Every:    ttl * pick[node.Duration](r, 1, 2, 4, 8) / 2,
		Restart:  pick(r, 0, 0, 0.3, 1),
		TTL:      pick(r, 0, 0, 0, 0.3),
		Init:     pick(r, 0, 0.1, 0.3),
		Retire:   pick(r, 0, 0.1, 0.3),
		Wipe:     pick(r, 0, 0.1, 0.4),
		Reckless: chance(r, 0.3),
		Ambush:   pick(r, 0, 0.3, 0.8),
	}
	if o.Faults.Early { // Few edits meet a founding in progress, unless they are frequent.
		o.Faulty = 12 * ttl
		o.Change.Every = ttl / 2
		o.Change.Init = pick(r, 0, 0.5)
	}
	kind := r.IntN(4)
	if kind == 0 {
		o.Calls.Slots = 1
		o.Calls.Think = max(o.Calls.Think, ttl/4)
		return
	}
	o.Locks = 1
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / pick[node.Duration](r, 1000, 200, 20)}
	o.Calls = CallOptions{
		Slots:    1,
		Think:    ttl * pick[node.Duration](r, 1, 4, 16) / 4,
		Hold:     ttl / pick[node.Duration](r, 2, 8),
		LongHold: pick(r, 0, 0.1),
		Spread:   pick(r, 0, 0.2),
		Token:    pick(r, 0.05, 0.5, 0.5),
	}
	o.Faults = FaultOptions{
		Every:   ttl * pick[node.Duration](r, 1, 2, 4),
		Lasts:   ttl,
		Extreme: true,
		Walls:   true,
		Early:   o.Faults.Early,
	}
	switch kind {
	case 1:
		o.Faults.Kinds = []FaultKind{
			FaultSplit, FaultSplit, FaultPath, FaultIsolate, FaultCutTwoWay, FaultCutOneWay, FaultCrash, FaultPause,
			FaultDuplicate,
		}
	case 2:
		o.Calls.Token = 1
		o.Faults.Kinds = []FaultKind{FaultSplit, FaultCutTwoWay, FaultReboot, FaultCrashMany, FaultWall, FaultFullDisk}
	}
}

// FoundingProfile has operators call Init at any member and at any time, while they wipe
// directories. The peers never change, and the faults do not wait for the founding.
func FoundingProfile(o *Options) {
	r := newStream(o.Seed, 103)
	addOperators(o)
	o.Profile = "founding"
	o.Faulty = 12 * o.TTL
	o.Faults.Early = true
	o.Disk.Write = o.TTL / pick[node.Duration](r, 100, 10, 4) // Slow disks prolong a founding.
	o.Change = ChangeOptions{
		Every:    o.TTL / 2,
		KeepList: true,
		Restart:  pick(r, 0, 0, 0.1),
		Init:     pick(r, 0, 0.1, 0.5),
		Wipe:     pick(r, 0.1, 0.3, 0.6),
		Reckless: true,
	}
}

// OrderlyProfile has operators change the members as the guide says, without faults. No lease may
// be lost, and every change must complete.
func OrderlyProfile(o *Options) {
	r := newStream(o.Seed, 9)
	ttl := o.TTL
	addOperators(o)
	o.Profile = "orderly"
	o.Locks = 1
	o.Faulty = 30 * ttl
	o.Faults = FaultOptions{Extreme: o.Faults.Extreme, Walls: o.Faults.Walls}
	o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
	o.Disk = DiskOptions{Write: ttl / 100}
	o.Calls = CallOptions{
		Slots:    1,
		Think:    ttl * pick[node.Duration](r, 1, 16, 64) / 16,
		Hold:     ttl / 2,
		LongHold: 0.1,
		Spread:   0.2,
		Token:    0.3,
	}
	o.Change = ChangeOptions{Spares: o.Change.Spares, Every: ttl / 2, Orderly: true}
	switch {
	case o.Members < 3 || chance(r, 0.5):
		o.Change.Dead = 0.5
	case chance(r, 0.5):
		o.Change.Restart = 1
		o.Restart = RestartOptions{Away: ttl / 8, Resumable: 1}
	default:
		o.Change.Restart = 0.5
	}
}

func drawRestarts(r *rand.Rand, ttl node.Duration) RestartOptions {
	return RestartOptions{
		Every:     ttl / 4 * pick[node.Duration](r, 1, 2, 8),
		Away:      ttl / 64 * pick[node.Duration](r, 1, 8, 32, 96),
		Resumable: pick(r, 0.3, 1),
		Many:      pick(r, 0, 0.3),
		Mishap:    pick(r, 0, 0.02, 0.1),
	}
}

// CleanRestartsProfile adds clean restarts, and lock holders that survive them, to another profile.
// In a quarter of the seeds the members change. In one seed of twelve there are no faults, and the
// nodes restart one at a time.
func CleanRestartsProfile(o *Options) {
	r := newStream(o.Seed, 4)
	ttl := o.TTL
	o.Members = min(o.Members, 7)
	if o.Members+o.Clients == 1 {
		o.Directories = true // A standalone node needs a directory for the startup wait.
	} else {
		o.Clients = max(o.Clients, 1)
	}
	o.Restart = drawRestarts(r, ttl)
	switch share := r.IntN(12); {
	case share < 3:
		addOperators(o)
	case share < 11:
		Profiles()[pick(r, "", "", "", "tokens", "restarts", "votes", "pauses", "delays", "force", "reboots")](o)
		o.Limits.SavedGrants = pick(r, 0, 0, 1)
	default:
		o.Members = pick(r, 3, 5, 7)
		o.Half = HealAll
		o.Faults = FaultOptions{Extreme: true}
		o.Net = NetOptions{Delay: ttl / 1000, Jitter: ttl / 200}
		o.Calls.Force = 0
		o.Restart = RestartOptions{Every: ttl / 8, Away: ttl / 2, Resumable: 1, Orderly: true}
	}
	o.Profile = "clean"
	o.Faulty = min(o.Faulty, 24*ttl)
	o.Busy = 0
}

// SavedVotesProfile adds frequent and very short clean restarts to VotesProfile.
func SavedVotesProfile(o *Options) {
	VotesProfile(o)
	o.Profile = "clean-votes"
	o.Faulty = 24 * o.TTL
	o.Restart = RestartOptions{Every: o.TTL / 8, Away: o.TTL / 256, Resumable: 1, Many: 1}
}

// CachedProfile modifies another profile so that one caller locks constantly and the others rarely,
// which makes nodes cache locks (R51). Half of the seeds use eager caching.
func CachedProfile(o *Options) {
	r := newStream(o.Seed, 5)
	ttl := o.TTL
	o.Members = min(o.Members, 7)
	Profiles()[pick(r, "", "", "", "membership", "orderly", "clean", "clean", "tokens", "restarts", "restarts", "votes",
		"pauses", "force", "reboots", "duplicates")](o)
	// With one or two members, a holder has no other members to ask for grants, so it keeps caching
	// the lock during a partition.
	if o.Profile == "restarts" {
		o.Members = 1 + r.IntN(2)
		o.Faults.Every = 2 * ttl
		o.Faults.Lasts = 2 * ttl
		o.Faults.Kinds = []FaultKind{FaultIsolate, FaultCutTwoWay, FaultCutOneWay, FaultCrash}
	}
	o.Profile = "cached"
	o.Faulty = min(o.Faulty, 24*ttl)
	addCaching(r, o)
}

// addCaching changes the workload so that nodes cache locks.
func addCaching(r *rand.Rand, o *Options) {
	ttl := o.TTL
	o.EagerCaching = chance(r, 0.5)
	o.Net.Jitter = min(o.Net.Jitter, ttl/200)
	o.Net.Late /= 4
	c := &o.Calls
	c.Think = ttl / 2 * node.Duration((o.Members+o.Clients)*c.Slots) * pick[node.Duration](r, 1, 2, 4)
	c.Hold = ttl / pick[node.Duration](r, 16, 64, 256)
	c.LongHold = pick(r, 0, 0.005)
	c.Spread /= 10
	c.Force /= 4
	c.Regular = r.IntN(o.Members + o.Clients)
	c.Again = pick(r, 0.1, 0.1, 0.9)
	// A pause of this length sometimes ends just after the cached lock has been released.
	c.Pause = ttl / 23
	if o.EagerCaching {
		c.LongHold *= 10
		c.Pause = ttl / pick[node.Duration](r, 3, 4, 16)
	}
}

// ValuesProfile adds values to another profile. In half of the seeds the members change, and hosts
// are wiped. Some seeds break the lock, and some have enough values to fill several pages.
func ValuesProfile(o *Options) {
	r := newStream(o.Seed, 10)
	ttl := o.TTL
	o.Members = min(o.Members, 7)
	base := pick(r, "membership", "membership", "membership", "membership", "membership", "orderly",
		"", "", "clean", "cached", "tokens", "restarts", "delays", "force")
	Profiles()[base](o)
	o.Profile = "values"
	o.Directories = true
	o.Faulty = min(o.Faulty, 30*ttl)
	o.Calls.Hold = min(o.Calls.Hold, ttl/2)
	o.Calls.LongHold /= 4
	o.Limits.Values = pick(r, 0, 0, 0, 0, 0, 1, 2)
	o.Values = ValueOptions{
		Use:        pick(r, 0.3, 1, 1),
		Impatient:  pick(r, 0, 0.3, 1),
		Job:        pick(r, 0, 0.3),
		Expiring:   pick(r, 0, 0.5, 1, 1),
		PeekEvery:  ttl / pick[node.Duration](r, 1, 4),
		ClockError: ttl * pick[node.Duration](r, 2, 2, 4, 100),
		WrongWalls: pick(r, 0, 1, 1, 2),
	}
	if o.Values.ClockError < 10*ttl { // Drift during a long pause must not exceed the error.
		o.Drift = min(o.Drift, 10_000)
	}
	if o.Change.Orderly || o.Restart.Orderly {
		return
	}
	o.Values.Blackout = pick(r, 0, 0.01, 0.05)
	switch r.IntN(10) {
	case 0, 1:
		o.Values.BrokenLock = true
		o.NoSpec = true
		o.Calls.Slots = 1
		// Holders outbid each other's ballots once in each round trip, so a fast network is costly.
		o.Net.Delay = max(o.Net.Delay, ttl/100)
	case 2: // The check against the specification would be slow with so many locks.
		o.Locks = 70
		o.NoSpec = true
		o.Limits.Values *= 50 // A full store still has several pages.
		o.Values.Large = true
		o.Values.Use = 1
		o.Values.Job = 0
		o.Values.Expiring /= 8
		o.Values.PeekEvery = ttl / 2
		o.Calls.Think = ttl / 8
		o.Calls.Hold = ttl / 32
		o.Calls.Again = 0
	}
}

// KindsProfile adds readers, semaphores, callers of several locks and watchers to another profile.
// The members change in about half of the seeds, and nodes restart cleanly in about half.
func KindsProfile(o *Options) {
	r := newStream(o.Seed, 12)
	ttl := o.TTL
	o.Members = min(o.Members, 5)
	Profiles()[pick(r, "membership", "membership", "membership", "membership", "orderly", "clean", "clean", "clean",
		"", "cached", "cached", "force", "delays", "restarts")](o)
	orderly := o.Change.Orderly || o.Restart.Orderly
	if !orderly && o.Change.Every > 0 && o.Restart.Every == 0 && chance(r, 0.5) {
		o.Restart = drawRestarts(r, ttl)
		o.Restart.Every *= 2
	}
	o.Profile = "kinds"
	o.Locks = pick(r, 1, 1, 2)
	o.Faulty = min(o.Faulty, 12*ttl)
	o.Kinds = KindOptions{
		Shared:    pick(r, 0, 0.3, 0.6, 0.9),
		Semaphore: pick(r, 0, 0.5, 1),
		Watchers:  pick(r, 0, 0.2, 0.6),
	}
	if o.Kinds.Semaphore > 0 || o.Kinds.Shared == 0 {
		o.Kinds.Semaphore = max(o.Kinds.Semaphore, 0.5)
		o.Kinds.Limit = pick(r, 2, 2, 3, 4, 8, 16)
		o.Kinds.Disagree = pick(r, 0, 0.5)
	}
	o.Kinds.Several = pick(r, 0.2, 0.7)
	c := &o.Calls
	c.Slots = pick(r, 1, 2, 2)
	c.Think = max(c.Think, ttl/4)
	c.Try = pick(r, 0, 0.2)
	c.Patience = pick(r, 0, 0.3)
	if !orderly && chance(r, 0.2) {
		c.Force = 0.2
	}
}

// SteadyProfile makes a steady crowd of readers or of callers of a semaphore compete with a few
// other callers, without faults. Nobody may starve.
func SteadyProfile(o *Options) {
	r := newStream(o.Seed, 13)
	ttl := o.TTL
	CrowdsProfile(o)
	o.Profile = "steady"
	o.Busy = 12 * ttl
	o.Calls.Slots = pick(r, 2, 3)
	o.Calls.Hold = ttl / 16
	o.Kinds = pick(r,
		KindOptions{Shared: 0.95}, KindOptions{Shared: 0.1},
		KindOptions{Semaphore: 1, Limit: 3}, KindOptions{Shared: 0.3, Semaphore: 0.9, Limit: 3, Disagree: 0.3},
		KindOptions{Semaphore: 0.9, Limit: 4}, KindOptions{Semaphore: 0.2, Limit: 2},
		KindOptions{Semaphore: 1, Limit: 8}, KindOptions{Semaphore: 0.95, Limit: 16})
	o.Kinds.Steady = true
	o.Kinds.Watchers = pick(r, 0, 0.2)
}

// HandoffsProfile adds planned handoffs to another profile, and continues them without faults.
func HandoffsProfile(o *Options) {
	r := newStream(o.Seed, 16)
	ttl := o.TTL
	o.Members = min(o.Members, 7)
	Profiles()[pick(r, "", "", "crowds", "crowds", "membership", "clean", "cached", "kinds", "force", "delays",
		"geography")](o)
	o.Profile = "handoffs"
	o.Faulty = min(o.Faulty, 10*ttl)
	o.Busy = 15 * ttl
	o.Calls.Hold = max(o.Calls.Hold, ttl/4)
	o.Calls.Handoff = pick(r, 0.3, 1)
}

// GeographyProfile spreads the nodes of another profile over sites with unequal delays, while most
// callers announce and request fencing tokens. Its runs are short.
func GeographyProfile(o *Options) {
	r := newStream(o.Seed, 14)
	ttl := o.TTL
	o.Members = pick(r, 3, 4, 5, 5, 5, 7)
	Profiles()[pick(r, "", "", "tokens", "tokens", "fixed", "votes", "votes", "membership", "membership", "membership",
		"orderly", "values", "values", "kinds", "kinds", "clean", "cached", "delays")](o)
	o.Profile = "geography"
	o.Geography = drawGeography(r, ttl)
	o.Announce = pick(r, 0.5, 1, 1)
	o.Net.Jitter = min(o.Net.Jitter, ttl/200)
	o.Calls.Token = max(o.Calls.Token, pick(r, 0.5, 1))
	o.Faulty = min(o.Faulty, 12*ttl)
	if chance(r, 0.5) { // With a small reserve, members refuse most early proposals.
		o.Limits.TokenReserve = 0
	}
}
