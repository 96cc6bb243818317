package nodetest

import (
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/breakage"
)

// restartScenes are those in which nodes restart cleanly.
func restartScenes() []Scene {
	return []Scene{
		{
			Name: "upgrade", Shows: "a holder's node restarts just after it got the lock, then all members do; it keeps the lock", length: 3,
			fault: breakage.NotBraced, kind: "driver", spares: 2, plays: allUpgraded,
		},
		{
			Name: "place", Shows: "the node of one who waits restarts; it is still served first", length: 1,
			fault: breakage.PlaceNotSaved, kind: "driver", plays: waiterRestarts,
		},
		{
			Name: "rollback", Shows: "an older version runs between a clean stop and the next start; the memory is too old by then", length: 3,
			fault: breakage.OldMemory, kind: "exclusion", plays: rolledBack,
		},
		{
			Name: "relist", Shows: "a member restarts cleanly with a new list, cut off; it goes on naming the old one", length: 6,
			fault: breakage.ResumedWithNewList, kind: "exclusion", spares: 2, plays: func(s *script) {
				s.opt.Restart.Away = s.opt.TTL / 10
				changedApart(s, restarts)
			},
		},
		{
			Name: "unclaimed", Shows: "a node shuts down before the holder is back from its restart; the lock stays held", length: 2,
			fault: breakage.UnclaimedReleased, kind: "exclusion", plays: stoppedAgain,
		},
	}
}

// restartCleanly has a node be away for so long. All callers of the scene live on.
func (s *script) restartCleanly(when, away node.Duration, who int) {
	s.opt.Restart.LivesOn = 1
	s.at(when, func() { s.restarter.restart(s.procs[who], away*s.opt.TTL/1000) })
}

// Of five members a path is no majority, so that a young hold needs votes, which last T/3 only.
func allUpgraded(s *script) {
	members := []int{leafA, root, leafC, newA, newB}
	s.give(-3000, s.list(members...), restarts, append(members, firstClient)...)
	s.cut(0, 500, firstClient, newB, true)
	s.lock(500, firstClient)
	s.restartCleanly(510, 700, firstClient)
	for i, member := range members {
		s.restartCleanly(node.Duration(1400+220*i), 200, member)
	}
	s.holds(2900, firstClient)
}

func waiterRestarts(s *script) {
	s.lock(100, root)
	s.lock(200, firstClient)
	s.lock(300, secondClient)
	s.restartCleanly(400, 100, firstClient)
	s.unlock(600, root)
	s.holds(700, firstClient)
	s.unlock(800, firstClient)
}

// The two clients share the root only.
func rolledBack(s *script) {
	s.cut(0, 3000, firstClient, leafC, true)
	s.cut(0, 3000, secondClient, leafA, true)
	s.restartCleanly(0, 100, root)
	s.at(99, func() { s.opt.Restart.Mishap = 1 })
	s.at(101, func() { s.opt.Restart.Mishap = 0 })
	s.lock(1500, firstClient)
	s.split(1600, 3000, firstClient)
	s.restart(1600, root, 0)
	s.restart(1600, secondClient, 0)
	s.lock(1700, secondClient)
}

func stoppedAgain(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.restartCleanly(300, 2000, firstClient)
	s.at(400, func() {
		s.start(s.procs[firstClient])
		s.procs[firstClient].sayGoodbye()
	})
}
