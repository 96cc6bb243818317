package sim

import "slices"

// This file lists everything that the simulator does not demand of the protocol: the situations
// that a checker tolerates, and the faults that the generator avoids. Each entry quotes the
// sentence of docs/GUARANTEES.md that admits it. A test verifies the quotations, and generates the
// table in docs/internals/TESTING.md from these lists.

// Exception is one situation in which the simulator does not demand a guarantee.
type Exception struct {
	Name      string // The name in summaries and flags.
	Situation string
	Admission string // The sentence of docs/GUARANTEES.md that admits the exception.
}

// Excuse identifies a situation that a checker tolerates. A checker may tolerate a situation only
// by calling sim.excuse.
type Excuse uint8

const (
	excuseDuplicateHolders Excuse = iota + 1
	excuseDuplicateTokens
	excuseDuplicateLoss
	excuseRollback
	excuseForgottenTokens
	excuseForgottenMark
	excuseMissingToken
	excuseEarlyEnd
	excuseLateNotice
	excuseLossInFaults
	excuseDeadWaiter
	excusePartitionedWaiter
	excuseFailedTry
	excuseMismatch
	excuseOverloaded
	excuseOvertaken
	excuseStaleGrant
	excuseNewSettings
	excuseMixedDuplicates
	excuseStandalone
	endOfExcuses
)

// Excuses returns the situations that the checkers tolerate. The index of an entry is its Excuse
// minus one.
func Excuses() []Exception {
	return slices.Concat(duplicateExcuses(), tokenExcuses(), leaseExcuses(), livenessExcuses(), specExcuses())
}

func duplicateExcuses() []Exception {
	return []Exception{{
		"duplicate-holders",
		"Two nodes hold a lock while a member runs twice, or within two lease TTLs afterwards, and no " +
			"other member has granted both.",
		"A copy of a member that runs beside the original, such as a cloned virtual machine, can cause two holders.",
	}, {
		"duplicate-tokens",
		"A token is not higher than that of a lease from before or during the time in which a member ran twice.",
		"It can also cause a fencing token that is lower than an earlier one.",
	}, {
		"duplicate-loss",
		"A process that stops because of a duplicate reports its leases as lost before their deadlines. " +
			"It must not release them.",
		"The process that stops loses its leases at once.",
	}, {
		"rollback",
		"A process that resumed from a checkpoint mistakes an older version, which ran in between, for a duplicate.",
		"If a version that ignores checkpoints ran in between, the agent may mistake that process for a copy " +
			"of itself and exit.",
	}}
}

func tokenExcuses() []Exception {
	return []Exception{{
		"forgotten-tokens",
		"A token is lower than an earlier one while wall clocks are wrong, after a majority lost its state " +
			"or a new member stopped waiting for the old ones.",
		"When a majority forgets the tokens at the same time, or new members have never heard from the old " +
			"ones, tokens continue from the members' wall clocks.",
	}, {
		"forgotten-mark",
		"The check against the specification erases the high-water mark of a member that starts without " +
			"its state. The checker `tokens` covers such restarts.",
		"Members keep tokens in memory.",
	}, {
		"missing-token",
		"A holder gets no token while some members are down or partitioned.",
		"A majority is not always enough for a token.",
	}}
}

func leaseExcuses() []Exception {
	return []Exception{{
		"early-end",
		"A lease ends before its reported deadline because it was forced, or because its node was closed.",
		"No other node acquires the lock before that deadline, unless the holder unlocks it or closes its " +
			"node, or an operator runs `dmutex unlock --force`.",
	}, {
		"late-notice",
		"A holder whose deadline has passed is not notified before the next lease begins, because its " +
			"process is paused, stopped or late for a timer.",
		"A holder that is paused at its deadline detects the loss only when it runs again.",
	}, {
		"loss-in-faults",
		"A lease is lost that began during the faults, or less than five lease TTLs after them, unless the " +
			"only faults are orderly restarts or membership changes. The simulator does not measure the " +
			"outages. Tests in package dmutex cover those that a lease must survive.",
		"It can lose its lock in any longer outage.",
	}, {
		"dead-waiter",
		"A lease is lost in an orderly membership change, and it began at about the time at which a member died.",
		"A new lease can also be lost if a member of its quorum dies while that member waits for the same lock.",
	}}
}

func livenessExcuses() []Exception {
	return []Exception{{
		"partitioned-waiter",
		"A node that reaches no quorum after the other faults have ended does not get its lock.",
		"Nodes acquire locks while any majority of the members is up and connected, provided that no node " +
			"has a longer `ttl`.",
	}, {
		"failed-try",
		"A TryLock fails, even if the lock is free. Scenarios and tests in package node check its result.",
		"A call that only tries can fail although the lock is free, for example if replies are late.",
	}, {
		"mismatch",
		"A call fails instead of waiting, after a process with other settings has used a member's name.",
		"A call fails if too few members are up and a process with other settings uses a member's name.",
	}, {
		"overloaded",
		"A call fails instead of waiting, in a run with very small limits for queues and tables.",
		"Further calls fail with `ErrOverloaded`.",
	}, {
		"overtaken",
		"A waiter is overtaken during the faults, while a node runs twice, or less than five lease TTLs after " +
			"either. Order is not checked for the last call of each caller, or during the first half of a " +
			"lease TTL in which the members know a request.",
		"A waiter can be overtaken until the members have heard from it, and during or just after a fault " +
			"such as a partition.",
	}, {
		"stale-grant",
		"A member still has a grant or a queue after all calls have ended. Both must end at the next request.",
		"If the message that releases a lock is lost, a member keeps its grant until another node requests the lock.",
	}}
}

func specExcuses() []Exception {
	return []Exception{{
		"new-settings",
		"The check against the specification ends when a node runs with other members or another lease " +
			"TTL. The other checkers continue.",
		"The proof does not cover a change of the members or of `ttl`.",
	}, {
		"mixed-duplicates",
		"The check against the specification ends when a lease combines the grant of one process with the " +
			"vote of another process under the same name. The other checkers continue.",
		"A copy of a member that runs beside the original, such as a cloned virtual machine, can cause two holders.",
	}, {
		"standalone",
		"The check against the specification treats each process of a standalone node without a state " +
			"directory as a new cluster.",
		"A standalone node without a state directory has no startup wait, because its leases end with its process.",
	}}
}

// Restraints returns the faults that the generator avoids.
func Restraints() []Exception {
	return slices.Concat(machineRestraints(), operatorRestraints())
}

func machineRestraints() []Exception {
	return []Exception{{
		"clock rates",
		"No monotonic clock stops, jumps or leaves the drift bound.",
		"A clock must advance by 0.9 to 1.1 seconds per second (the setting `max-clock-drift`).",
	}, {
		"wall clocks",
		"No wall clock is wrong by more than 50 years.",
		"The tests cover wall clocks that are wrong by up to 50 years.",
	}, {
		"lies",
		"No message is forged or corrupted, except for KeepAlives with other settings. Tests in package " +
			"node cover wrong messages.",
		"No node is malicious.",
	}, {
		"snapshots",
		"No checkpoint or persistent state is copied or rolled back, so a duplicate always starts without state.",
		"An agent cannot detect that its whole file system was rolled back to a snapshot.",
	}, {
		"lone duplicate",
		"The only member of a cluster never runs twice.",
		"One of the two processes stops only when two other members see both, and it can be the original.",
	}, {
		"broken disks",
		"The state directory of a current member is never wiped, and only a checkpoint can fail to be written.",
		"An agent that warns that it cannot use its state directory runs without one.",
	}, {
		"reboots",
		"No holder outlives a reboot of its node's machine. Holders do outlive crashes of the node.",
		"Starting from scratch terminates the agent's jobs, but does not cause two holders.",
	}, {
		"sizes",
		"A cluster has at most 15 members, or 7 if its members change. The limit of clients is never reached.",
		"Simulated clusters have up to 15 members and a few clients.",
	}, {
		"standalone holders",
		"No lease outlives the process of a standalone node without a state directory.",
		"A standalone node without a state directory has no startup wait, because its leases end with its process.",
	}, {
		"endless faults",
		"The faults end, and every late message arrives within four lease TTLs afterwards. A majority then " +
			"stays connected, with round trips of at most 0.14 lease TTLs.",
		"Nodes acquire locks while any majority of the members is up and connected, provided that no node " +
			"has a longer `ttl`.",
	}}
}

func operatorRestraints() []Exception {
	return []Exception{{
		"wide changes",
		"A new member list is used only if each of its majorities intersects each majority of every list " +
			"in use, or contains a member that has recorded such a list. At most 11 lists are in use at once.",
		"Changing several names at once can cause two holders, with or without state directories.",
	}, {
		"returning hosts",
		"A host that an orderly change has removed returns only with an empty disk and the current list. " +
			"In other changes, a removed host keeps running and eventually gets the current list.",
		"A removed host must not start again.",
	}, {
		"duplicates in changes",
		"No member runs twice in a run whose members change.",
		"A copy of a member that runs beside the original, such as a cloned virtual machine, can cause two holders.",
	}, {
		"second cluster",
		"All nodes start with the same member list.",
		"Two agents that each list only themselves are two clusters, and both can hold any lock.",
	}, {
		"lease TTLs",
		"The lease TTL changes only if members have state directories, and all nodes have the same TTL " +
			"when the faults end.",
		"Without state directories, stop all agents before you lower either value.",
	}, {
		"drift changes",
		"The drift bound never changes.",
		"The simulator tests changes of `ttl`, but not of `max-clock-drift`.",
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
