package sim

import "slices"

// This file lists everything that the simulator does not demand of the protocol: the situations
// that a checker tolerates, and the faults that the generator avoids. Each entry quotes the
// sentence of the documentation that admits it. A test verifies the quotations, and generates the
// tables in docs/internals/TESTING.md from these lists.

// Exception is one situation in which the simulator does not demand a guarantee.
type Exception struct {
	Page      Page
	Name      string // The name in summaries and flags.
	Situation string
	Admission string // The sentence of the page that admits the exception.
}

// Page is the name of a document in the directory docs.
type Page string

const (
	guarantees Page = "GUARANTEES.md" // This page admits the exceptions to safety.
	limits     Page = "LIMITS.md"     // This page admits the limits of liveness, of fixed lists and of the tests.
)

// Excuse identifies a situation that a checker tolerates. A checker may tolerate a situation only
// by calling sim.excuse.
type Excuse uint8

const (
	excuseSecondCluster Excuse = iota + 1
	excuseEarlyEnd
	excuseLateNotice
	excuseRecoveredValues
	excuseWrongExpiry
	excuseDuplicateHolders
	excuseDuplicateLoss
	excuseMixedDuplicates
	excuseStandalone
	excuseRollback
	excuseLossInFaults
	excuseShortLease
	excuseNewSettings
	excusePartitionedWaiter
	excuseFailedTry
	excuseMismatch
	excuseOverloaded
	excuseOvertaken
	excuseValueInFaults
	excuseFullStore
	endOfExcuses
)

// Excuses returns the situations that the checkers tolerate. The index of an entry is its Excuse
// minus one.
func Excuses() []Exception {
	return slices.Concat(safetyExcuses(), fixedListExcuses(), limitExcuses(), livenessExcuses())
}

func safetyExcuses() []Exception {
	return []Exception{{
		guarantees, "second-cluster",
		"Two leases overlap, or a token is not higher than an earlier one, and the leases belong to " +
			"clusters with different IDs. Each cluster was founded by a call of `Init` at a node whose peers " +
			"were all empty, and has its own values.",
		"Two clusters do not exclude each other, and their fencing tokens and values are unrelated.",
	}, {
		guarantees, "early-end",
		"A lease ends before its reported deadline because it was forced, or because its core was shut down. " +
			"The shutdown stands for an unlock, because the library first waits for all holders.",
		"No other node acquires the lock before a reported deadline, unless the holder unlocks it or an " +
			"operator forces the unlock.",
	}, {
		guarantees, "late-notice",
		"A holder whose deadline has passed is not notified before the next lease begins, because its " +
			"process is paused, stopped or late for a timer.",
		"A holder that is paused at its deadline detects the loss only when it runs again.",
	}, {
		guarantees, "recovered-values",
		"An operation misses a write that was finished between the recovered member's last catch-up and " +
			"`recover`, or finds a value that such a write had replaced.",
		"Recovery can also undo the writes of values after the time that it prints.",
	}, {
		guarantees, "wrong-expiry",
		"The voters of some configuration had no majority of correct wall clocks. A lock that has had a value " +
			"with an expiry loses its value early, keeps it too long or gets an earlier one back, or an operation " +
			"fails because the clocks disagree.",
		"Otherwise a value with an expiry can disappear early, stay too long or return.",
	}}
}

// fixedListExcuses returns the excuses that never apply to a node with a state directory.
func fixedListExcuses() []Exception {
	return []Exception{{
		limits, "duplicate-holders",
		"With a fixed list, two nodes hold a lock while a member runs twice, or within two lease TTLs " +
			"afterwards, and no other member has granted both.",
		"A second process under a member's name can cause two holders.",
	}, {
		limits, "duplicate-loss",
		"A process without a directory that stops because of a duplicate reports its leases as lost " +
			"before their deadlines. It must not release them.",
		"The process that stops loses its leases at once.",
	}, {
		limits, "mixed-duplicates",
		"With a fixed list, the check against the specification ends when a lease combines the grant of " +
			"one process with the vote of another process under the same name, or when a member moves the " +
			"grant of one of two holders that such processes have caused. The other checkers continue.",
		"A second process under a member's name can cause two holders.",
	}, {
		limits, "standalone",
		"The check against the specification treats each process of a standalone node without a state " +
			"directory as a new cluster.",
		"A standalone node without a state directory has no startup wait, because its leases end with its process.",
	}}
}

func limitExcuses() []Exception {
	return []Exception{{
		limits, "rollback",
		"A process that resumed from a checkpoint mistakes an older version, which ran in between, for a duplicate.",
		"If a version that ignores checkpoints ran in between, the agent may mistake that process for a copy " +
			"of itself and exit.",
	}, {
		limits, "loss-in-faults",
		"A lease is lost that began during the faults, or less than five lease TTLs after them, unless the " +
			"only faults are orderly restarts or membership changes. The simulator does not measure the " +
			"outages. Tests in package dmutex cover those that a lease must survive.",
		"It can lose its lock in any longer outage.",
	}, {
		limits, "short-lease",
		"A lease with a shorter TTL than that of the members is lost in an orderly membership change, or in " +
			"an orderly restart of its node.",
		"A change of the members, a switch to majority quorums or a restart of its agent can end it.",
	}, {
		limits, "new-settings",
		"The check against the specification ends when a node runs with another lease TTL, after " +
			"`recover` or a second founding, or when 64 directories have been voters. The other checkers continue.",
		"That check does not cover a change of `ttl`, a recovery, a snapshot or a second founding, " +
			"for which the simulator relies on its other checkers.",
	}}
}

func livenessExcuses() []Exception {
	return []Exception{{
		limits, "partitioned-waiter",
		"A node does not get its lock while a fault that outlasts the others leaves it without good links to " +
			"a majority of the current voters. Its tries must still end.",
		"Nodes acquire locks and fencing tokens while any majority of the members is up and connected.",
	}, {
		limits, "failed-try",
		"A TryLock fails, even if the lock is free. Scenarios and tests in package node check its result.",
		"A call that only tries can fail although the lock is free, for example if replies are late.",
	}, {
		limits, "mismatch",
		"A call fails instead of waiting, after a process with other settings or of another cluster has " +
			"used a member's name. The excuse ends five lease TTLs after the faults.",
		"A call fails if too few members are up and a process with other settings uses a member's name.",
	}, {
		limits, "overloaded",
		"A call fails instead of waiting, in a run with very small limits, because of other calls. Only " +
			"calls of its own node count for the limit of a node. For a member's queue or table, any call " +
			"of the last three lease TTLs counts.",
		"Further calls fail with `ErrOverloaded`.",
	}, {
		limits, "overtaken",
		"A waiter is overtaken during the faults, while a node runs twice, or less than five lease TTLs after " +
			"either. Order is not checked for the last call of each caller, or during the first half of a " +
			"lease TTL in which the members know a request. A request that changes its TTL must become known again.",
		"A waiter can be overtaken until the members have heard from it, and during or just after a fault " +
			"such as a partition.",
	}, {
		limits, "value-in-faults",
		"An operation on a value fails for lack of a majority, of disks or of agreeing clocks. It began during " +
			"the faults, or less than five lease TTLs after them. A holder that retries must still succeed in time.",
		"An operation on a value can fail unless a majority of the members is connected, can write to its disks " +
			"and agrees on the time.",
	}, {
		limits, "full-store",
		"An update fails because the store is full, in a run with a very small limit for values.",
		"A write under a further name fails with `ErrStoreFull`.",
	}}
}

// Restraints returns the faults that the generator avoids, and then those that the simulation of
// the whole stack, the chaos runs and the soak avoid.
func Restraints() []Exception {
	return slices.Concat(safetyRestraints(), limitRestraints(), otherRestraints())
}

func safetyRestraints() []Exception {
	return []Exception{{
		guarantees, "clock rates",
		"No monotonic clock stops, jumps or leaves the drift bound.",
		"A clock must advance by 0.9 to 1.1 seconds per second (the setting `max-clock-drift`).",
	}, {
		guarantees, "snapshots",
		"A state directory is rolled back only in runs without values, partitions, wrong wall clocks or changes " +
			"of the members, and with small reserves of tokens. Every copy of a directory is detected.",
		"A member cannot detect that its disk was restored from a snapshot or cloned with its virtual machine.",
	}, {
		guarantees, "standalone state",
		"A standalone node keeps its state directory.",
		"Any guarantee can fail if its state directory is wiped or is replaced by an outdated copy.",
	}, {
		guarantees, "damaged logs",
		"A log of values never loses a record that was synced. Tests in package dmutex cover damaged logs.",
		"If a power failure follows a write within two lease TTLs, damage to that write looks like an " +
			"interrupted write.",
	}, {
		guarantees, "recovery",
		"Operators run `recover` only when half of the voters have lost their directories for good. No " +
			"excuse for leases or tokens applies afterwards.",
		"Recovery can cause two holders and a falling fencing token if the lost members are still running or return.",
	}, {
		guarantees, "lies",
		"No message is forged or corrupted, except for KeepAlives with other settings. Tests in package " +
			"node cover wrong messages.",
		"Nodes trust each other, so a malicious node can break every guarantee.",
	}, {
		limits, "fixed lists",
		"Members without directories never get another list or another lease TTL.",
		"Stop all members before you change the list, `ttl` or `max-clock-drift`.",
	}, {
		limits, "lone duplicate",
		"The only member of a fixed list never runs twice, and neither does a standalone node.",
		"One of the two processes stops only when other members see both.",
	}, {
		limits, "standalone holders",
		"No lease outlives the process of a standalone node without a state directory.",
		"A standalone node without a state directory has no startup wait, because its leases end with its process.",
	}}
}

func limitRestraints() []Exception {
	return []Exception{{
		limits, "reboots",
		"No holder outlives a reboot of its node's machine. Holders do outlive crashes of the node.",
		"Starting from scratch terminates the agent's jobs, but does not cause two holders.",
	}, {
		limits, "sizes",
		"A cluster has at most 15 members, or 7 if its members change. Only the tests of the whole stack " +
			"reach the limit of clients.",
		"Simulated clusters have up to 15 members and a few clients.",
	}, {
		limits, "endless faults",
		"The faults end, and every late message arrives within four lease TTLs afterwards. A majority then " +
			"stays connected, with round trips of at most 0.14 lease TTLs, and its disks work. Wrong wall " +
			"clocks are corrected if a node might otherwise reach no majority of correct ones. A holder on a slow " +
			"node does not wait for a value or for a second lock.",
		"Nodes acquire locks and fencing tokens while any majority of the members is up and connected.",
	}, {
		limits, "drift changes",
		"The drift bound never changes.",
		"The simulator tests changes of `ttl`, but not of `max-clock-drift`.",
	}, {
		limits, "clock readings",
		"A correct wall clock stays 1.5 lease TTLs within the bound. If a run shrinks that bound below ten " +
			"lease TTLs, its clocks drift by 1 % at most.",
		"The delay and the drift of a clock's reading add to its error.",
	}, {
		limits, "short TTLs",
		"A lease's own TTL is at least eight round trips of a healthy link, or ten in the whole stack.",
		"A lease may have a shorter TTL, of at least eight round trips.",
	}, {
		limits, "many locks",
		"Runs with 70 locks are not checked against the specification, because that takes too long.",
		"The check against the proved rules also omits runs with dozens of locks.",
	}}
}

func otherRestraints() []Exception {
	return []Exception{{
		limits, "whole stack: distant callers",
		"A caller behind a proxy with round trips of over 100 ms must survive an outage of only a sixth of the TTL.",
		"A caller that is far from its agent survives only shorter outages.",
	}, {
		limits, "whole stack: unsteady faults",
		"Slow or lossy links, slow or erratic disks and a change of `ttl` end before the status is checked.",
		"The simulation checks the status only while no fault comes and goes.",
	}, {
		limits, "whole stack: small limits",
		"A run in which nodes have room for eight calls does not fill the API, which has room for more.",
		"Further calls fail with `ErrOverloaded`.",
	}, {
		limits, "chaos: availability",
		"A lock must be held in only 90 % of the seconds in which a majority is connected.",
		"Others then wait as for a dead holder.",
	}, {
		limits, "soak: stored names",
		"Jobs and the values that are not deleted reuse their names.",
		"The store has room for 100,000 names, and `dmutex status` warns at 75,000.",
	}, {
		limits, "soak: late releases",
		"One release in a hundred may take more than a second, because the load uses all processors.",
		"A member that is too short of CPU time to answer looks like one that is down.",
	}}
}

// ExcuseNamed returns the excuse with the given name, or false if there is none.
func ExcuseNamed(name string) (Excuse, bool) {
	i := slices.IndexFunc(Excuses(), func(l Exception) bool { return l.Name == name })
	return Excuse(i + 1), i >= 0
}

// String returns the name of the excuse, or the empty string for zero.
func (e Excuse) String() string {
	if e == 0 {
		return ""
	}
	return Excuses()[e-1].Name
}

// excuse is called by a checker that has found a situation which it may tolerate. It counts the
// situation, and reports whether the checker tolerates it in this run.
func (s *sim) excuse(e Excuse) bool {
	if e == s.opt.Without {
		return false
	}
	s.stats.Excused[e]++
	return true
}
