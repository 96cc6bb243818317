package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// purgeScenarios returns one scenario for each condition of a purge (V11). Random seeds rarely
// notice that one is missing. In these scenarios, a member sweeps and catches up about once in each
// second.
func purgeScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "purge-absent",
			Shows:  "one voter misses a deletion and every Seal; the others do not forget the deletion",
			mutant: "SealedByMajority",
			length: 8,
			plays:  voterMissesSeals,
		},
		{
			Name:   "purge-store",
			Shows:  "the Store of a value arrives again after its deletion was purged; it is refused",
			mutant: "SealPromisesNothing",
			length: 8,
			plays:  storeArrivesAfterPurge,
		},
		{
			Name:   "purge-reader",
			Shows:  "a holder reads a stale voter before a Seal, and another voter much later; it starts again",
			mutant: "StaleSealAccepted",
			length: 9,
			plays:  readStraddlesPurge,
		},
		{
			Name:   "purge-peek",
			Shows:  "a peek reads a stale voter before a Seal, and another one after it; the deletion is still there",
			mutant: "ForgottenAtOnce",
			length: 5,
			plays:  peekStraddlesPurge,
		},
		{
			Name:   "purge-unsynced",
			Shows:  "a stale voter cannot sync the deletion in a Seal, and loses power; the others still have it",
			mutant: "SealedBeforeSynced",
			length: 10,
			plays:  sealIsNotSynced,
		},
		{
			Name:   "purge-empty",
			Shows:  "a voter without a record seals a deletion, and then catches up from a voter that has the value",
			mutant: "SealNotStored",
			length: 9,
			plays:  emptyVoterCopiesValue,
		},
		{
			Name:   "purge-page",
			Shows:  "a page with a deleted value arrives after the purge; it is discarded",
			mutant: "PageNotRestarted",
			length: 11,
			plays:  pageArrivesAfterPurge,
		},
		{
			Name:   "purge-forget",
			Shows:  "a Forget arrives again after a new write; the new value stays",
			mutant: "AnyRecordForgotten",
			length: 9,
			plays:  forgetArrivesAfterWrite,
		},
	}
}

// joiningScenarios returns the scenarios in which a node misses a purge because it is no voter
// (V12), and the one in which a member catches up (V13).
func joiningScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "newcomer-early",
			Shows:  "the Store of a purged value reaches a new voter before its first page; it is ignored",
			mutant: "NewcomerStores",
			length: 14,
			plays:  func(s *script) { storeReachesNewcomer(s, 11_500) },
		},
		{
			Name:   "newcomer-late",
			Shows:  "the Store of a purged value reaches a new voter after its first page; it is refused",
			mutant: "NewcomerKeepsMarks",
			length: 14,
			plays:  func(s *script) { storeReachesNewcomer(s, 12_500) },
		},
		{
			Name:   "returning",
			Shows:  "a voter misses a deletion, is removed, and returns after the purge; it sets its log aside",
			mutant: "LearnerKeepsRecords",
			length: 14,
			plays:  func(s *script) { formerVoterReturns(s, false) },
		},
		{
			Name:   "returning-unsynced",
			Shows:  "a former voter cannot empty its log, and loses power; it has not become a voter",
			mutant: "ReadyBeforeEmptied",
			length: 14,
			plays:  func(s *script) { formerVoterReturns(s, true) },
		},
		{
			Name:   "catch-up",
			Shows:  "a member misses a write and catches up; a recovery on that member keeps the write",
			mutant: "CatchUpCopiesNothing",
			length: 8,
			plays:  recoveryAfterCatchUp,
		},
	}
}

// sent returns a function that selects one kind of message of package value. An empty string of
// senders or receivers stands for all nodes.
func (s *script) sent(kind value.Kind, senders, receivers string) func(*node.Message) bool {
	among := func(letters, name string) bool { return letters == "" || slices.Contains(s.list(letters), name) }
	return func(m *node.Message) bool {
		return m.Value != nil && m.Value.Kind == kind && among(senders, m.From) && among(receivers, m.To)
	}
}

// end returns the time at which the scenario ends.
func (s *script) end() node.Duration { return 1000 * s.opt.scenario.length }

// loseCatchUps keeps all members from catching up for an interval.
func (s *script) loseCatchUps(from, to node.Duration) {
	s.lose(from, to, func(m *node.Message) bool { return m.Value != nil && m.Value.CatchUp })
}

// replay records the selected messages of an interval, and sends them again at the given time.
func (s *script) replay(from, to, when node.Duration, selects func(*node.Message) bool) {
	var recorded []node.Message
	s.lose(from, to, func(m *node.Message) bool {
		if selects(m) {
			recorded = append(recorded, *m)
		}
		return false
	})
	s.at(when, func() {
		for i := range recorded {
			m := &recorded[i]
			s.deliverLater(s.byName[m.From], s.byName[m.To], m)
		}
	})
}

// atFirstSeal lets only one member purge, and calls plan with the time of that member's first Seal.
func (s *script) atFirstSeal(member string, plan func(now node.Duration)) {
	planned := false
	s.lose(0, s.end(), func(m *node.Message) bool {
		if !s.sent(value.Seal, member, "")(m) {
			return s.sent(value.Seal, "", "")(m)
		}
		if !planned {
			planned = true
			s.after(0, func() { plan((node.Duration(s.now)-ScenarioStart)*1000/s.opt.TTL + 1) })
		}
		return false
	})
}

// missDeletion writes a value that never expires, and deletes it at a and b only.
func (s *script) missDeletion() {
	s.update(0, 100, 'x', change{kind: writeNew})
	s.avoid(200, 400, "c")
	s.loseCatchUps(200, 400)
	s.update(200, 300, 'x', change{kind: writeNone})
}

// readWithout reads the value in the last second of the scenario, without the given member.
func (s *script) readWithout(member string) {
	s.avoid(s.end()-1000, s.end(), member)
	s.update(s.end()-1000, s.end()-100, 'y', change{kind: writeBack})
}

func voterMissesSeals(s *script) {
	s.loseCatchUps(0, s.end())
	s.loseRequests(0, s.end(), "c", value.Seal)
	s.missDeletion()
	s.readWithout("a")
}

func storeArrivesAfterPurge(s *script) {
	s.replay(0, 100, 6900, s.sent(value.Store, "", "c"))
	s.missDeletion()
	s.readWithout("a")
}

// In readStraddlesPurge, y has a higher ballot than the Seal, which reaches c after the Read.
func readStraddlesPurge(s *script) {
	s.loseCatchUps(0, s.end())
	s.missDeletion()
	late := true
	s.lose(0, s.end(), func(m *node.Message) bool { return late && s.sent(value.Seal, "", "c")(m) })
	s.atFirstSeal("b", func(now node.Duration) {
		s.loseRequests(now, 7000, "ab", value.Read)
		s.update(now+100, 8000, 'y', change{kind: writeBack})
		s.at(now+500, func() { late = false })
	})
}

func peekStraddlesPurge(s *script) {
	s.loseCatchUps(0, s.end())
	s.missDeletion()
	late := true
	s.lose(0, s.end(), func(m *node.Message) bool { return late && s.sent(value.Seal, "", "c")(m) })
	s.atFirstSeal("b", func(now node.Duration) {
		s.loseRequests(now, now+1200, "ab", value.Scan)
		s.each(now+500, "y", func(p *process) { s.values.beginPeek(p, value.Query{Lock: s.lockNames[0]}) })
		s.at(now+600, func() { late = false })
	})
}

func sealIsNotSynced(s *script) {
	s.loseCatchUps(0, s.end())
	s.missDeletion()
	s.each(400, "c", func(p *process) { p.disk.log.hangs = true })
	s.each(7000, "c", s.values.losePower)
	s.each(7000, "c", func(p *process) { p.disk.log.hangs = false })
	s.switchOn(7000, "c")
	s.readWithout("a")
}

// In emptyVoterCopiesValue, a and b have a value, and its deletion reaches a first. The Seal
// reaches c before c catches up from b. The deletion and the Seal reach b afterward.
func emptyVoterCopiesValue(s *script) {
	s.loseRequests(0, 5000, "c", value.Store)
	s.update(0, 100, 'x', change{kind: writeNew})
	s.update(200, 5000, 'x', change{kind: writeNone})
	var copying, storing, sealing bool
	s.lose(200, s.end(), func(m *node.Message) bool { return !storing && s.sent(value.Store, "", "b")(m) })
	s.lose(0, s.end(), func(m *node.Message) bool {
		if m.Value != nil && m.Value.CatchUp {
			return !copying || !s.sent(value.Scan, "c", "b")(m)
		}
		return !sealing && s.sent(value.Seal, "", "b")(m)
	})
	s.atFirstSeal("a", func(now node.Duration) {
		s.at(now+50, func() { copying = true })
		s.at(now+350, func() { copying = false })
		s.at(now+350, func() { storing = true })
		s.at(now+650, func() { sealing = true })
	})
	s.readWithout("a")
}

// In pageArrivesAfterPurge, a finds that its hash differs from that of c, and asks c for the page.
func pageArrivesAfterPurge(s *script) {
	s.missDeletion()
	s.lose(200, s.end(), s.sent(value.Scan, "bc", ""))
	s.lose(400, 3500, s.sent(value.Seal, "", ""))
	s.lose(400, 9500, s.sent(value.ScanReply, "b", "a"))
	replyOfC := s.sent(value.ScanReply, "c", "a")
	page := func(m *node.Message) bool { return replyOfC(m) && len(m.Value.Records) > 0 }
	s.lose(400, 3500, page)
	s.lose(3500, 9500, replyOfC)
	s.replay(400, 3500, 9500, page)
	s.lose(9000, s.end(), s.sent(value.Scan, "a", ""))
	s.readWithout("c")
}

// In forgetArrivesAfterWrite, only c purges, so its Forget reaches a and b over the network.
func forgetArrivesAfterWrite(s *script) {
	s.missDeletion()
	s.lose(0, s.end(), s.sent(value.Seal, "ab", ""))
	s.replay(0, 3500, 4000, s.sent(value.Forget, "", ""))
	s.loseCatchUps(3500, s.end())
	s.update(3500, 3600, 'x', change{kind: writeNew})
	s.readWithout("c")
}

// In storeReachesNewcomer, c is removed and added again. The mark of that version is chosen before
// a deletion and its purge, and the version is committed after them.
func storeReachesNewcomer(s *script, when node.Duration) {
	s.replay(0, 100, when, s.sent(value.Store, "", "c"))
	s.update(0, 100, 'x', change{kind: writeNew})
	s.give(100, "ab", "ab", byReload)
	s.hasVoters(2900, "ab")
	s.give(3000, "ab", "abc", byReload)
	s.lose(3000, 6000, func(m *node.Message) bool {
		return m.Membership != nil && m.Membership.Kind == membership.Accept
	})
	s.update(3200, 3400, 'x', change{kind: writeNone})
	s.lose(3000, 12_000, s.sent(value.Scan, "c", ""))
	s.hasVoters(11_400, "abc")
	s.readWithout("a")
}

// In formerVoterReturns, c is off during the purge. Its syncs may hang until it loses power.
func formerVoterReturns(s *script, hangs bool) {
	s.missDeletion()
	s.switchOff(300, "c")
	s.give(300, "ab", "ab", byReload)
	s.each(7000, "c", func(p *process) { p.disk.log.hangs = hangs })
	s.switchOn(7000, "c")
	s.give(7000, "ab", "abc", byReload)
	if hangs {
		s.each(10_000, "c", s.values.losePower)
		s.each(10_000, "c", func(p *process) { p.disk.log.hangs = false })
		s.switchOn(10_000, "c")
	}
	s.hasVoters(12_900, "abc")
	s.readWithout("a")
}

func recoveryAfterCatchUp(s *script) {
	s.avoid(0, 200, "c")
	s.update(0, 100, 'x', change{kind: writeNew})
	s.each(3000, "ab", s.operators.wipe)
	s.switchOff(3000, "ab")
	s.each(3000, "c", s.operators.recover)
	s.update(6000, 7900, 'c', change{kind: writeBack})
}
