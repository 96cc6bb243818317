package sim

import "slices"

// This file lists everything that the simulator does not demand of the protocol: the situations that
// a checker tolerates, and the faults that the generator avoids. Each entry quotes the sentence of
// docs/GUARANTEES.md that admits it. A test verifies the quotations, and generates the table in
// docs/internals/TESTING.md from these lists.

// Limit is one situation in which the simulator does not demand a guarantee.
type Limit struct {
	Name      string // The name in summaries and flags.
	Situation string
	Admission string // The sentence of docs/GUARANTEES.md that admits the limit.
}

// Excuse identifies a situation that a checker tolerates. A checker may tolerate a situation only by
// calling sim.excuse.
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
func Excuses() []Limit {
	return slices.Concat(duplicateExcuses(), tokenExcuses(), leaseExcuses(), livenessExcuses(), specExcuses())
}

func duplicateExcuses() []Limit {
	return []Limit{{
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

func tokenExcuses() []Limit {
	return []Limit{{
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

func leaseExcuses() []Limit {
	return []Limit{{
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
		"A lease is lost that began during the faults, or less than five lease TTLs after them. This does " +
			"not apply to runs whose only faults are orderly restarts or membership changes.",
		"It can lose its lock in any longer outage.",
	}, {
		"dead-waiter",
		"A lease is lost in an orderly membership change, and it began at about the time at which a member died.",
		"A new lease can also be lost if a member of its quorum dies while that member waits for the same lock.",
	}}
}

func livenessExcuses() []Limit {
	return []Limit{{
		"partitioned-waiter",
		"A node that is still partially partitioned after the other faults have ended does not get its lock.",
		"Nodes acquire locks while any majority of the members is up and connected, provided that no node " +
			"has a longer `ttl`.",
	}, {
		"mismatch",
		"A call fails instead of waiting, because members have other settings.",
		"A call fails if too few members are up and a member has other settings.",
	}, {
		"overloaded",
		"A call fails instead of waiting, in a run with very small limits for queues and tables.",
		"Further calls fail with `ErrOverloaded`.",
	}, {
		"overtaken",
		"A waiter is overtaken during the faults, while a node runs twice, or less than five lease TTLs after either.",
		"Just after a partition, a waiter can be overtaken until the members hear from it again.",
	}, {
		"stale-grant",
		"A member still has a grant after all calls have ended. The grant must end at the next request for the lock.",
		"If the message that releases a lock is lost, a member keeps its grant until another node requests the lock.",
	}}
}

func specExcuses() []Limit {
	return []Limit{{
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
func Restraints() []Limit {
	return slices.Concat(machineRestraints(), operatorRestraints())
}

func machineRestraints() []Limit {
	return []Limit{{
		"clock rates",
		"No monotonic clock stops, jumps or leaves the drift bound.",
		"A clock must advance by 0.9 to 1.1 seconds per second (the setting `max-clock-drift`).",
	}, {
		"wall clocks",
		"No wall clock is wrong by more than 50 years.",
		"The tests cover wall clocks that are wrong by up to 50 years.",
	}, {
		"lies",
		"No message is forged or corrupted. Tests in package node cover wrong messages.",
		"No node is malicious.",
	}, {
		"snapshots",
		"No checkpoint or persistent state is copied or rolled back.",
		"An agent cannot detect that its whole file system was rolled back to a snapshot.",
	}, {
		"lone duplicate",
		"The only member of a cluster never runs twice. No member runs twice while the members change.",
		"One of the two processes stops only when two other members see both, and it can be the original.",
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

func operatorRestraints() []Limit {
	return []Limit{{
		"wide changes",
		"A new member list is used only if each of its majorities intersects each majority of every list " +
			"in use, or contains a member that has recorded such a list. At most 11 lists are in use at once.",
		"Changing several names at once can cause two holders, with or without state directories.",
	}, {
		"returning hosts",
		"A removed host returns only with an empty disk and the current member list.",
		"A removed host must not start again.",
	}, {
		"second cluster",
		"All nodes start with the same member list.",
		"Two agents that each list only themselves are two clusters, and both can hold any lock.",
	}, {
		"lease TTLs",
		"The lease TTL changes only if members have state directories, and all nodes have the same TTL " +
			"when the faults end. The drift bound never changes.",
		"You can change `ttl` or `max-clock-drift` with a rolling restart if every member has a state directory.",
	}}
}

// ExcuseNamed returns the excuse with the given name, or false if there is none.
func ExcuseNamed(name string) (Excuse, bool) {
	i := slices.IndexFunc(Excuses(), func(l Limit) bool { return l.Name == name })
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
