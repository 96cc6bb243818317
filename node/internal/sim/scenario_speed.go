package sim

import (
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
)

// speedScenarios show that nobody waits long for the messages that kept locks and quiet waiters save.
func speedScenarios() []Scenario {
	return []Scenario{
		{
			Name: "cached", Shows: "a client that locks again and again keeps the lock, until another one asks", length: 1,
			fault: mutant.CacheNotReleased, kind: "driver", plays: keptUntilAsked,
		},
		{
			Name: "stale", Shows: "a caller gets a kept lock in a cut; its deadline goes by the last answers, not by its call", length: 2,
			fault: mutant.CachedBlindly, kind: "exclusion", plays: keptInACut,
		},
		{
			Name: "unused", Shows: "a kept lock that nobody comes for is released", length: 1,
			fault: mutant.CachedForever, kind: "leftover", plays: keptInVain,
		},
		{
			Name: "wanted", Shows: "a lock is not kept while another node waits", length: 1,
			fault: mutant.CachedUnderContention, kind: "driver", plays: wantedWhileHeld,
		},
		{
			Name: "try", Shows: "a lock is not kept once members take it for held: they would turn a TryLock away", length: 1,
			fault: mutant.CachedAsHeld, kind: "driver", plays: triedAfterOtherLabel,
		},
		{
			Name: "grace", Shows: "a TryLock reaches the members just before the holder's Release, and gets the lock", length: 1,
			fault: mutant.NoGrace, kind: "driver", plays: triedBeforeRelease,
		},
		{
			Name: "patient", Shows: "a client has waited a long time, and its Grants are lost; it has the lock within T", length: 6,
			fault: mutant.EndlessBackOff, kind: "driver", plays: grantsLostLate,
		},
	}
}

// locksOften has the first client keep the lock from 175 on, and hold it again from 180 on.
func locksOften(s *script, label string) {
	for i := range node.Duration(8) {
		s.lock(100+10*i, firstClient)
		s.unlock(105+10*i, firstClient)
	}
	s.lockWith(180, firstClient, node.CallOptions{Label: label})
	s.holds(181, firstClient)
}

func keptUntilAsked(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.lock(190, secondClient)
	s.holds(195, secondClient)
	s.unlock(200, secondClient)
}

func keptInACut(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.split(186, 2000, firstClient)
	s.lock(220, firstClient)
	s.lock(300, secondClient)
}

func keptInVain(s *script) {
	locksOften(s, "")
	s.unlock(185, firstClient)
	s.at(228, func() { s.checkLeftover() })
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
	for member := range firstClient { // no Validate calls it back in time
		s.cut(190, 200, member, firstClient, false)
	}
	s.lockWith(190, secondClient, node.CallOptions{Try: true})
	s.holds(232, secondClient)
}

func triedBeforeRelease(s *script) {
	s.lock(100, firstClient)
	s.lockWith(110, secondClient, node.CallOptions{Try: true}) // members learn that the first one holds
	s.lockWith(200, secondClient, node.CallOptions{Try: true})
	s.unlock(202, firstClient)
	s.holds(206, secondClient)
}

// The cut is so short that nothing else is lost.
func grantsLostLate(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.unlock(4030, firstClient)
	for member := range firstClient {
		s.cut(4030, 4033, member, secondClient, false)
	}
	s.holds(5030, secondClient)
}
