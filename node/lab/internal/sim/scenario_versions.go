package sim

import "github.com/treequorum/dmutex/node"

// versionScenarios returns the scenarios in which a lease or a token meets a change of the version.
//
// Most of them use five members. The tree of five members has the root d, whose children are b and
// e, and b has the children a and c. In the tree of four members, the first two are a quorum.
func versionScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "seamless",
			Shows:    "a lock is requested just after a commit; it is granted at once under the previous version",
			length:   3,
			mutant:   "PreviousVersionDropped",
			caughtBy: "driver",
			spares:   1,
			plays:    lockDuringChange,
		},
		{
			Name:     "renamed",
			Shows:    "a lease depends on votes under one version; the voters wait before they grant under the next",
			length:   3,
			mutant:   "NamedAtOnce",
			caughtBy: "exclusion",
			members:  5,
			plays:    votesOutliveVersion,
		},
		{
			Name:     "unsettled",
			Shows:    "a voter restarts cleanly just after a change; it still waits before it votes for the new tree",
			length:   4,
			mutant:   "SettlingNotSaved",
			caughtBy: "exclusion",
			members:  5,
			plays:    restartBeforeSettled,
		},
		{
			Name:     "hasty",
			Shows:    "the only member is replaced while a holder is partitioned; the second step waits for the lease",
			length:   6,
			mutant:   "UnsettledDecides",
			caughtBy: "exclusion",
			members:  1,
			spares:   1,
			plays:    replacedUnderHolder,
		},
		{
			Name:     "successor",
			Shows:    "the only member is replaced; its successor continues from the mark in the configuration",
			length:   7,
			mutant:   "HighWaterNotCarried",
			caughtBy: "tokens",
			members:  1,
			spares:   1,
			plays:    tokenFromSuccessor,
		},
		{
			Name:     "outvoted",
			Shows:    "a minority accepts a stale token, and then becomes a majority; the token is proposed again",
			length:   6,
			mutant:   "AcceptanceOfAnyVersion",
			caughtBy: "tokens",
			members:  5,
			plays:    minorityBecomesMajority,
		},
	}
}

func lockDuringChange(s *script) {
	s.give(0, "d", "abcd", byReload)
	s.give(2000, "abc", "abcd", byReload)
	s.hasVoters(2020, "abcd")
	s.lock(2020, leafA)
	s.holds(2030, leafA)
}

// In votesOutliveVersion, x holds by the grants of d and e and by the votes of the others. Those
// others remove e, and are a tree quorum of the next version.
func votesOutliveVersion(s *script) {
	s.lock(510, firstClientOfFive)
	s.isolate(515, 2000, "dex")
	s.give(520, "abc", "abcd", byReload)
	s.lock(520, s.index('c'))
}

// In restartBeforeSettled, x holds by the grants of c, d and e. Without e, a and b are a tree
// quorum that needs only one vote, which c must not cast while its grant counts under the old
// version.
func restartBeforeSettled(s *script) {
	s.separate(-1000, 3000, "x", "ab")
	s.lock(500, firstClientOfFive)
	s.isolate(1000, 3000, "x")
	s.give(1000, "abcd", "abcd", byReload)
	s.restartCleanly(1400, 10, s.index('c'))
	s.lock(1450, secondClientOfFive)
}

func replacedUnderHolder(s *script) {
	s.give(0, "b", "ab", byReload)
	s.lock(1500, s.index('x'))
	s.isolate(2000, 5000, "x")
	s.give(2000, "ab", "b", byReload)
	s.lock(2000, s.index('b'))
	s.hasVoters(5000, "b")
}

func tokenFromSuccessor(s *script) {
	s.fence(0, 'x')
	s.give(600, "ab", "b", byReload)
	s.hasVoters(5000, "b")
	s.fence(6000, 'y')
}

// In minorityBecomesMajority, c, d and e accept the token of x just after version 2 has removed e,
// so the mark of version 2 does not cover that token. Then y proposes the same token, which only a
// and b accept. They are a majority of version 3, whose mark they did not know when they accepted.
func minorityBecomesMajority(s *script) {
	s.loseMessages(0, 1500, node.MsgCommit, "x", "ab")
	s.lock(0, firstClientOfFive)
	s.give(1000, "abcde", "abcd", byReload)
	s.token(1030, firstClientOfFive)
	s.unlock(1300, firstClientOfFive)
	s.give(2000, "y", "abcd", byReload) // This wakes y, which must know version 2 before it locks.
	s.loseMessages(3000, 6000, node.MsgCommit, "y", "cd")
	s.lock(3500, secondClientOfFive)
	s.token(3510, secondClientOfFive)
	s.give(3600, "abcd", "abc", byReload)
	s.hasToken(5000, 'y')
}
