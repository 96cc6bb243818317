package sim

import "github.com/treequorum/dmutex/node"

// kindScenarios returns the scenarios with readers, semaphores and watchers.
func kindScenarios() []Scenario {
	return []Scenario{
		{
			Name: "readers",
			Shows: "two readers hold the lock together; " +
				"a writer waits for both, and a later reader waits for the writer",
			mutant:   "SharesPassQueue",
			caughtBy: "driver",
			length:   1,
			plays:    writerBetweenReaders,
		},
		{
			Name: "writer",
			Shows: "a writer holds the lock while a waiting reader's node and the root restart; " +
				"the reader is served next",
			mutant:   "ShareBesideLock",
			caughtBy: "exclusion",
			length:   1,
			plays:    readerWaitsAcrossRestarts,
		},
		{
			Name: "slots",
			Shows: "four callers want two slots while a holder's node and the waiters' nodes restart; " +
				"the order is kept",
			mutant:   "OneSlotOnly",
			caughtBy: "driver",
			length:   2,
			limit:    2,
			plays:    semaphoreAcrossRestarts,
		},
		{
			Name: "pool",
			Shows: "a writer waits for a slot's holder across a restart of the root, " +
				"and a later caller waits although a slot is free",
			mutant:   "SlotsPassQueue",
			caughtBy: "driver",
			length:   2,
			limit:    4,
			plays:    writerBetweenSlots,
		},
		{
			Name:    "leader",
			Shows:   "a watcher sees a handoff, and then the end of a partitioned leader",
			length:  3,
			watched: true,
			plays:   leaderIsWatched,
		},
		{
			Name:     "resigned",
			Shows:    "all Releases of a leader are lost, and nobody waits; a watcher still sees that the lock is free",
			mutant:   "WatchedNotValidated",
			caughtBy: "driver",
			length:   1,
			watched:  true,
			plays:    leaderResignsUnheard,
		},
		{
			Name: "crowdmove",
			Shows: "all three hosts are replaced; " +
				"a reader and a slot keep their leases, and a watcher still sees the reader",
			length:     14,
			spares:     3,
			limit:      2,
			watched:    true,
			membership: true,
			plays:      kindsAcrossChange,
		},
	}
}

// read makes a node request the lock as a reader.
func (s *script) read(when node.Duration, who int) {
	s.lockWith(when, who, node.CallOptions{Shared: true})
}

// takeSlot makes a node request a slot of the semaphore.
func (s *script) takeSlot(when node.Duration, who int) {
	s.lockWith(when, who, node.CallOptions{Limit: s.opt.Kinds.Limit})
}

// watch makes a node watch the lock.
func (s *script) watch(when node.Duration, who int) {
	s.call(when, who, func() { s.watchers.watch(s.procs[who], s.lockNames[0]) })
}

// shows asserts that a watcher shows exactly the latest calls of the given nodes.
func (s *script) shows(when node.Duration, watcher int, holders ...int) {
	s.expect(when, func() {
		v := s.procs[watcher].view(s.lockNames[0])
		same := v.known && len(v.holders) == len(holders)
		for _, who := range holders {
			same = same && v.shows(s.made[who].request)
		}
		if !same {
			s.fail("%s shows %v", s.procs[watcher].name, v)
		}
	})
}

func writerBetweenReaders(s *script) {
	s.read(100, firstClient)
	s.read(150, secondClient)
	s.holds(160, firstClient)
	s.holds(160, secondClient)
	s.lock(200, leafA)
	s.read(300, leafC)
	s.unlock(400, firstClient)
	s.unlock(500, secondClient)
	s.holds(510, leafA)
	s.unlock(600, leafA)
	s.holds(610, leafC)
}

func readerWaitsAcrossRestarts(s *script) {
	s.lock(100, firstClient)
	s.read(200, secondClient)
	s.lock(250, leafA)
	s.restartCleanly(300, 100, secondClient)
	s.restartCleanly(500, 50, root)
	s.unlock(800, firstClient)
	s.holds(850, secondClient)
	s.unlock(900, secondClient)
}

func semaphoreAcrossRestarts(s *script) {
	s.takeSlot(100, firstClient)
	s.takeSlot(200, root)
	s.takeSlot(300, secondClient)
	s.takeSlot(400, leafA)
	s.restartCleanly(500, 100, firstClient)
	s.restartCleanly(700, 100, secondClient)
	s.restartCleanly(900, 100, leafA)
	s.holds(1300, firstClient)
	s.unlock(1400, firstClient)
	s.holds(1450, secondClient)
	s.unlock(1600, root)
	s.holds(1650, leafA)
}

func writerBetweenSlots(s *script) {
	s.takeSlot(100, firstClient)
	s.lock(200, leafA)
	s.restartCleanly(250, 50, root)
	s.takeSlot(600, secondClient)
	s.unlock(900, firstClient)
	s.holds(950, leafA)
	s.unlock(1200, leafA)
	s.holds(1250, secondClient)
}

func leaderIsWatched(s *script) {
	s.watch(0, secondClient)
	s.shows(10, secondClient)
	s.lock(100, leafA)
	s.shows(110, secondClient, leafA)
	s.lock(200, firstClient)
	s.unlock(600, leafA)
	s.shows(610, secondClient, firstClient)
	s.split(700, 3000, firstClient)
	s.shows(1900, secondClient)
}

func leaderResignsUnheard(s *script) {
	s.watch(0, leafC)
	s.lock(100, firstClient)
	s.lose(290, 1000, func(m *node.Message) bool { return m.Type == node.MsgRelease })
	s.unlock(300, firstClient)
	s.shows(810, leafC)
}

func kindsAcrossChange(s *script) {
	s.read(0, firstClient)
	s.takeSlot(100, secondClient)
	s.watch(200, secondClient)
	s.give(500, "abcdef", "def", byReload)
	s.hasVoters(11_000, "def")
	s.switchOff(12_000, "abc")
	s.holds(13_900, firstClient)
	s.holds(13_900, secondClient)
	s.shows(13_900, secondClient, firstClient, secondClient)
}
