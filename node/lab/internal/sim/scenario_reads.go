package sim

import (
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// earlyReadScenarios returns the scenarios in which a value arrives with the grants. They mirror
// those of earlyTokenScenarios.
func earlyReadScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "early-read",
			Shows:  "values arrive with the grants; the next lease of a cached lock reads under its own ballot",
			mutant: "EarlyBallotReused",
			length: 1,
			plays:  earlyReadIsCached,
		},
		{
			Name: "bystander-read",
			Shows: "a member that grants a waiter promises the holder's ballot; " +
				"the holder waits for a granting member",
			mutant: "ReadWithoutGranters",
			length: 1,
			plays:  promiserGrantsWaiter,
		},
		{
			Name:    "treeless-read",
			Shows:   "a majority promises an early ballot while a tree quorum's holder writes; the waiter reads again",
			mutant:  "AnyPromisesSuffice",
			length:  1,
			members: 5,
			plays:   majorityPromisesEarly,
		},
	}
}

// updateEarly is like update, for a call with an early proposal.
func (s *script) updateEarly(from, to node.Duration, letter rune) {
	s.hasUpdated(to, letter)
	s.tryWith(from, to, letter, s.lockNames[0], node.CallOptions{Token: true}, change{kind: writeNew})
}

// In earlyReadIsCached, the eighth Unlock caches the lock. Until then, no update needs a Read.
func earlyReadIsCached(s *script) {
	s.loseRequests(0, 335, "abc", value.Read)
	for i := range node.Duration(9) {
		s.updateEarly(100+30*i, 125+30*i, 'x')
	}
}

// In promiserGrantsWaiter, x holds by a and b, and c grants y. Only a and c promise the ballot of
// x, so b would still promise the early ballot of y.
func promiserGrantsWaiter(s *script) {
	s.separate(-1000, 1000, "y", "a")
	s.loseMessages(0, 1000, node.MsgRequest, "x", "c")
	s.loseMessages(0, 1000, node.MsgValue, "x", "b")
	s.loseRequests(0, 150, "ac", value.Read)
	s.try(100, 400, 'x', change{kind: writeNew})
	s.updateEarly(110, 900, 'y')
}

// In majorityPromisesEarly, x holds by d and e. Meanwhile a, b and c grant y, which acquires the
// lock once they vote for the majority.
func majorityPromisesEarly(s *script) {
	s.loseMessages(0, 1000, node.MsgRequest, "x", "abc")
	s.separate(0, 1000, "y", "de")
	s.loseRequests(0, 150, "abc", value.Read)
	s.hasUpdated(330, 'x')
	s.tryWith(100, 330, 'x', s.lockNames[0], node.CallOptions{}, change{kind: writeNew})
	s.updateEarly(110, 990, 'y')
}
