package sim

import "github.com/treequorum/dmutex/node"

// earlyTokenScenarios returns the scenarios in which a fencing token arrives with the grants. In
// most of them, some members accept the early proposal of y before x commits a higher token, and y
// gets its remaining grants after x has unlocked. versionScenarios describes the trees.
func earlyTokenScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "early",
			Shows:    "tokens arrive with the grants; the next lease of a cached lock commits its own",
			length:   1,
			mutant:   "EarlyReused",
			caughtBy: "tokens",
			plays:    earlyTokenIsCached,
		},
		{
			Name: "bystander",
			Shows: "a member that grants a waiter accepts the holder's token; " +
				"the holder waits for a granting member",
			length:   1,
			mutant:   "CommitWithoutGrants",
			caughtBy: "tokens",
			plays:    acceptorGrantsWaiter,
		},
		{
			Name: "treeless",
			Shows: "a majority accepts an early proposal while a tree quorum commits a token; " +
				"the proposal is not used",
			length:   1,
			mutant:   "EarlyWithoutTree",
			caughtBy: "tokens",
			members:  5,
			plays:    majorityAcceptsEarly,
		},
		{
			Name: "minority",
			Shows: "a tree quorum accepts an early proposal while a majority commits a token; " +
				"the proposal is not used",
			length:   2,
			mutant:   "EarlyWithoutMajority",
			caughtBy: "tokens",
			members:  5,
			plays:    treeAcceptsEarly,
		},
		{
			Name: "premature",
			Shows: "a holder commits a token under the previous version; " +
				"unsettled voters refuse an early proposal",
			length:     2,
			mutant:     "EarlyUnsettled",
			caughtBy:   "tokens",
			members:    5,
			membership: true,
			plays:      earlyUnderNextVersion,
		},
		{
			Name: "unbacked",
			Shows: "a tree quorum of the next version accepts a token, but has no votes yet; " +
				"the token is not committed",
			length:     2,
			mutant:     "CommitWithoutVotes",
			caughtBy:   "tokens",
			members:    5,
			membership: true,
			plays:      earlyUnderPreviousVersion,
		},
	}
}

// lockWithEarlyToken makes a node request the lock with an early proposal.
func (s *script) lockWithEarlyToken(when node.Duration, letter rune) {
	s.lockWith(when, s.index(letter), node.CallOptions{Token: true})
}

// finishWithToken makes a holder request its token, and unlock after the token has arrived.
func (s *script) finishWithToken(when node.Duration, letter rune) {
	s.token(when, s.index(letter))
	s.hasToken(when+19, letter)
	s.unlock(when+20, s.index(letter))
}

// In earlyTokenIsCached, the eighth Unlock caches the lock. Until then, no token needs a Commit.
func earlyTokenIsCached(s *script) {
	s.loseMessages(0, 340, node.MsgCommit, "x", "abc")
	for i := range node.Duration(9) {
		s.lockWithEarlyToken(100+30*i, 'x')
		s.finishWithToken(105+30*i, 'x')
	}
}

// In acceptorGrantsWaiter, x holds by a and b, and c grants y. Only a and c accept the token of x,
// so b would still accept the early proposal of y.
func acceptorGrantsWaiter(s *script) {
	s.separate(-1000, 1000, "y", "a")
	s.loseMessages(0, 1000, node.MsgRequest, "x", "c")
	s.lock(100, firstClient)
	s.lockWithEarlyToken(110, 'y')
	s.separate(120, 300, "x", "b")
	s.token(130, firstClient)
	s.unlock(300, firstClient)
	s.finishWithToken(400, 'y')
}

// In majorityAcceptsEarly, x holds by d and e. Meanwhile a, b and c grant y, which acquires the
// lock once they vote for the majority.
func majorityAcceptsEarly(s *script) {
	s.loseMessages(0, 1000, node.MsgRequest, "x", "abc")
	s.separate(0, 1000, "y", "de")
	s.lock(100, firstClientOfFive)
	s.lockWithEarlyToken(110, 'y')
	s.finishWithToken(250, 'x')
	s.finishWithToken(900, 'y')
}

// In treeAcceptsEarly, the first lease of x makes a, b and c vote for the majority. Then d and e
// grant y, which lacks the votes to hold the lock. The second lease of x gets a higher token.
func treeAcceptsEarly(s *script) {
	s.separate(-1000, 2000, "x", "de")
	s.loseMessages(0, 700, node.MsgRequest, "y", "abc")
	s.lock(0, firstClientOfFive)
	s.lockWithEarlyToken(600, 'y')
	s.unlock(605, firstClientOfFive)
	s.lockWithEarlyToken(610, 'x')
	s.finishWithToken(620, 'x')
	s.finishWithToken(1500, 'y')
}

// In earlyUnderNextVersion, version 2 removes e. Under version 1, x holds by d and e and by the
// vote of c. Neither c nor e has learned of the change. Under version 2, a and b grant y and then
// accept the token of x. Then c learns of the change, and grants y too.
func earlyUnderNextVersion(s *script) {
	s.loseMessages(0, 2000, node.MsgRequest, "x", "abc")
	s.loseMessages(0, 2000, node.MsgCommit, "x", "c")
	s.loseMessages(0, 1100, node.MsgRequest, "y", "c")
	s.loseMessages(0, 2000, node.MsgRequest, "y", "de")
	s.keepUnaware(0, 650, "ce")
	s.lock(50, firstClientOfFive)
	s.give(100, "abd", "abcd", byReload)
	s.lockWithEarlyToken(550, 'y')
	s.finishWithToken(600, 'x')
	s.finishWithToken(1500, 'y')
}

// In earlyUnderPreviousVersion, x holds by a, b and e, while c and d grant y. Version 2 removes e,
// which does not learn of the change. Then a, b and c accept the token of x under version 2, in
// which a and b are a tree quorum. After x has unlocked, e grants y under version 1.
func earlyUnderPreviousVersion(s *script) {
	s.separate(-1000, 2000, "x", "d")
	s.separate(-1000, 2000, "y", "ab")
	s.loseMessages(0, 2000, node.MsgRequest, "x", "c")
	s.loseMessages(0, 2000, node.MsgCommit, "x", "e")
	s.keepUnaware(0, 2000, "e")
	s.lock(0, firstClientOfFive)
	s.lockWithEarlyToken(100, 'y')
	s.give(150, "abcd", "abcd", byReload)
	s.token(650, firstClientOfFive)
	s.unlock(700, firstClientOfFive)
	s.finishWithToken(750, 'y')
}
