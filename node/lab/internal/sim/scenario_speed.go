package sim

import "github.com/treequorum/dmutex/node"

// speedScenarios returns the scenarios that check that caching and backoff do not delay other nodes
// for long.
func speedScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "cached",
			Shows:    "a client that locks repeatedly caches the lock until another client requests it",
			length:   1,
			mutant:   "CacheNotReleased",
			caughtBy: "driver",
			plays:    cachedUntilRequested,
		},
		{
			Name:     "stale",
			Shows:    "a caller gets a cached lock during a partition; its deadline depends on the last replies",
			length:   2,
			mutant:   "CachedBlindly",
			caughtBy: "exclusion",
			plays:    cachedDuringPartition,
		},
		{
			Name:     "unused",
			Shows:    "an unused cached lock is released",
			length:   1,
			mutant:   "CachedForever",
			caughtBy: "leftover",
			plays:    cachedButUnused,
		},
		{
			Name:     "wanted",
			Shows:    "a lock is not cached while another node waits",
			length:   1,
			mutant:   "CachedUnderContention",
			caughtBy: "driver",
			plays:    wantedWhileHeld,
		},
		{
			Name:     "try",
			Shows:    "a lock that members consider held is not cached, because they would refuse a TryLock",
			length:   1,
			mutant:   "CachedAsHeld",
			caughtBy: "driver",
			plays:    triedAfterOtherLabel,
		},
		{
			Name:     "grace",
			Shows:    "a TryLock reaches the members just before the holder's Release, and gets the lock",
			length:   1,
			mutant:   "NoGrace",
			caughtBy: "driver",
			plays:    triedBeforeRelease,
		},
		{
			Name: "patient",
			Shows: "a client has waited a long time, and its Grants are lost; " +
				"it gets the lock after the next Validate",
			length:   6,
			mutant:   "LostGrantNotPolled",
			caughtBy: "driver",
			plays:    grantsLostLate,
		},
	}
}

// locksOften makes the first client cache the lock at time 175 and hold it again from time 180.
func locksOften(s *script, label string) {
	for i := range node.Duration(8) {
		s.lock(100+10*i, firstClient)
		s.unlock(105+10*i, firstClient)
	}
	s.lockWith(180, firstClient, node.CallOptions{Label: label})
	s.holds(181, firstClient)
}

func cachedUntilRequested(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.lock(190, secondClient)
	s.holds(195, secondClient)
	s.unlock(200, secondClient)
}

func cachedDuringPartition(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.split(186, 2000, firstClient)
	s.lock(220, firstClient)
	s.lock(300, secondClient)
}

func cachedButUnused(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.expect(228, s.checkLeftover)
}

func wantedWhileHeld(s *script) {
	locksOften(s, "")
	s.lock(190, secondClient)
	s.unlock(200, firstClient)
	s.holds(203, secondClient)
}

func triedAfterOtherLabel(s *script) {
	locksOften(s, "other")
	s.unlock(185, firstClient)
	for member := range firstClient { // No Validate arrives in time.
		s.blockOneWay(190, 200, member, firstClient)
	}
	s.lockWith(190, secondClient, node.CallOptions{Try: true})
	s.holds(232, secondClient)
}

func triedBeforeRelease(s *script) {
	s.lock(100, firstClient)
	// The members learn that the first client holds the lock.
	s.lockWith(110, secondClient, node.CallOptions{Try: true})
	s.lockWith(200, secondClient, node.CallOptions{Try: true})
	s.unlock(202, firstClient)
	s.holds(206, secondClient)
}

// In grantsLostLate, the partition is so short that only the Grants are lost.
func grantsLostLate(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.unlock(4060, firstClient) // The waiter has just repeated its Request.
	for member := range firstClient {
		s.blockOneWay(4060, 4063, member, secondClient)
	}
	s.holds(4320, secondClient)
}
