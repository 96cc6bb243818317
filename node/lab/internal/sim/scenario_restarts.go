package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
)

// restartScenarios returns the scenarios with clean restarts.
func restartScenarios() []Scenario {
	return slices.Concat(resumeScenarios(), checkpointScenarios())
}

// resumeScenarios returns the scenarios in which callers keep their leases and places.
func resumeScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "upgrade",
			Shows:    "a holder's node restarts just after it got the lock, then all members do; it keeps the lock",
			length:   3,
			mutant:   "NotDrained",
			caughtBy: "driver",
			members:  5,
			plays:    allUpgraded,
		},
		{
			Name:     "place",
			Shows:    "a waiter's node restarts; the waiter is still served first",
			length:   1,
			mutant:   "PlaceNotSaved",
			caughtBy: "driver",
			plays:    waiterRestarts,
		},
		{
			Name:     "unclaimed",
			Shows:    "a node shuts down before the holder is back from its restart; the lock stays held",
			length:   2,
			mutant:   "UnclaimedReleased",
			caughtBy: "exclusion",
			plays:    stoppedAgain,
		},
		{
			Name:     "forced",
			Shows:    "an operator forces a lease whose holder is not back from a restart; the lock stays held",
			length:   2,
			mutant:   "UnclaimedForced",
			caughtBy: "exclusion",
			plays:    forcedWhileUnclaimed,
		},
		{
			Name:     "abandoned",
			Shows:    "a holder does not come back after a restart; its lease ends at its deadline",
			length:   2,
			mutant:   "UnclaimedRenewed",
			caughtBy: "driver",
			plays:    holderNeverReconnects,
		},
		{
			Name:     "away",
			Shows:    "a holder's node resumes into a partition; its downtime counts against the lease",
			length:   2,
			mutant:   "EchoesFresh",
			caughtBy: "exclusion",
			plays:    resumedIntoPartition,
		},
		{
			Name:     "heir",
			Shows:    "the lock passes to the next caller of a node that has restarted; its token is higher",
			length:   1,
			mutant:   "ProposalNotSaved",
			caughtBy: "tokens",
			plays:    tokenAfterRestart,
		},
	}
}

// checkpointScenarios returns the scenarios in which a member must not skip its startup wait.
func checkpointScenarios() []Scenario {
	return []Scenario{
		{
			Name: "rollback",
			Shows: "an older version runs between a clean stop and the next start; " +
				"the checkpoint is too old by then",
			length:   3,
			mutant:   "OldCheckpoint",
			caughtBy: "exclusion",
			plays:    rolledBack,
		},
		{
			Name:       "standalone",
			Shows:      "a standalone node stops before it has written its startup wait; it saves no checkpoint",
			length:     3,
			mutant:     "CheckpointWithoutWait",
			caughtBy:   "exclusion",
			standalone: true,
			plays:      standaloneRolledBack,
		},
		{
			Name:     "twice",
			Shows:    "a member crashes soon after a clean restart; it finds no checkpoint and begins a startup wait",
			length:   3,
			mutant:   "CheckpointUsedTwice",
			caughtBy: "exclusion",
			plays:    crashAfterRestart,
		},
		{
			Name:     "starting",
			Shows:    "a member restarts cleanly during its startup wait, which continues",
			length:   3,
			mutant:   "StartupWaitNotSaved",
			caughtBy: "exclusion",
			plays:    restartInStartupWait,
		},
		{
			Name:     "reboot",
			Shows:    "a machine reboots after a clean stop; its checkpoint belongs to another clock",
			length:   3,
			mutant:   "OtherClock",
			caughtBy: "exclusion",
			plays:    rebootAfterStop,
		},
	}
}

// restartCleanly restarts a node after the given downtime. It makes all Lock calls of the scenario
// survive clean restarts.
func (s *script) restartCleanly(when, away node.Duration, who int) {
	s.opt.Restart.Resumable = 1
	s.at(when, func() { s.restarter.restart(s.procs[who], away*s.opt.TTL/1000) })
}

// In allUpgraded, a tree quorum is not a majority of the five members. A new lease therefore also
// depends on the other members' short-lived support for tree quorums.
func allUpgraded(s *script) {
	s.partition(0, 500, firstClientOfFive, 1)
	s.lock(500, firstClientOfFive)
	s.restartCleanly(510, 700, firstClientOfFive)
	for i, member := range []int{0, 2, 4, 3, 1} {
		s.restartCleanly(node.Duration(1400+220*i), 200, member)
	}
	s.holds(2900, firstClientOfFive)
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

// onlyRootKnows lets the first client acquire the lock and partitions that client. The second
// client then requests the lock. Of the members that it reaches, only the root knows of the first
// client.
func (s *script) onlyRootKnows(when node.Duration) {
	s.partition(-500, 3000, firstClient, leafC)
	s.partition(-500, 3000, secondClient, leafA)
	s.lock(when, firstClient)
	s.split(when+50, 3000, firstClient)
	s.restart(when+200, secondClient) // The client forgets the root's incarnations.
	s.lock(when+300, secondClient)
}

func crashAfterRestart(s *script) {
	s.restartCleanly(0, 50, root)
	s.onlyRootKnows(300)
	s.restart(400, root)
}

func restartInStartupWait(s *script) {
	s.onlyRootKnows(0)
	s.restart(100, root)
	s.restartCleanly(150, 10, root)
}

func rebootAfterStop(s *script) {
	s.onlyRootKnows(0)
	s.restartCleanly(100, 50, root)
	s.at(120, func() {
		p := s.procs[root]
		s.stop(p, "CRASHES") // An inserted restart may have left the process running.
		p.setClock(p.now().Add(s.opt.TTL / 2))
	})
	s.at(150, func() { s.start(s.procs[root]) })
}

func rolledBack(s *script) {
	s.restartCleanly(0, 100, root)
	s.at(99, func() { s.opt.Restart.Mishap = 1 })
	s.at(101, func() { s.opt.Restart.Mishap = 0 })
	s.onlyRootKnows(1500)
	s.restart(1600, root)
}

// In standaloneRolledBack, the first process cannot write its state, so the second process has no
// startup wait. The second process ignores checkpoints, grants the lock and crashes. With the
// deliberate bug, the third process resumes from the checkpoint of the first one.
func standaloneRolledBack(s *script) {
	const only = 0
	disk := &s.procs[only].disk
	disk.full = true
	s.at(10, func() { disk.full = false })
	s.restartCleanly(10, 100, only)
	s.at(109, func() { s.opt.Restart.Mishap = 1 })
	s.at(111, func() { s.opt.Restart.Mishap = 0 })
	s.lock(200, only)
	s.restart(300, only)
	s.lock(400, only)
}

func resumedIntoPartition(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.restartCleanly(300, 500, firstClient)
	s.split(400, 2000, firstClient)
}

func tokenAfterRestart(s *script) {
	var first *call
	s.lock(100, firstClient)
	s.token(440, firstClient) // By now the client has all grants.
	s.call(450, firstClient, func() { first = s.made[firstClient] })
	s.lock(460, firstClient)
	s.restartCleanly(500, 100, firstClient)
	s.call(700, firstClient, func() { s.callers.unlock(first) })
	s.token(800, firstClient)
}

func stoppedAgain(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.restartCleanly(300, 2000, firstClient)
	s.at(400, func() {
		s.start(s.procs[firstClient])
		s.procs[firstClient].sayGoodbye()
		s.stop(s.procs[firstClient], "SHUTS DOWN")
	})
}

func holderNeverReconnects(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.at(290, func() {
		if c := s.made[firstClient]; c != nil {
			c.dead = true
		}
	})
	s.restartCleanly(300, 50, firstClient)
}

func forcedWhileUnclaimed(s *script) {
	holderNeverReconnects(s)
	s.at(400, func() {
		if c := s.made[firstClient]; c != nil {
			s.callers.watchedBy(c, 0)
		}
	})
}
