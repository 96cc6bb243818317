package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// valueScenarios returns the scenarios that use values. They tolerate wall clocks that are wrong by
// one second. The file scenario_hosts.go explains the letters that name the nodes.
func valueScenarios() []Scenario {
	all := slices.Concat(transferScenarios(), registerScenarios(), earlyReadScenarios())
	for i := range all { // Catch-ups and purges would repair what these scenarios leave behind.
		plays := all[i].plays
		all[i].plays = func(s *script) {
			s.loseCatchUps(0, s.end())
			s.lose(0, s.end(), s.sent(value.Seal, "", ""))
			plays(s)
		}
	}
	all = slices.Concat(all, purgeScenarios(), joiningScenarios())
	for i := range all {
		all[i].values = true
		all[i].membership = true
		all[i].caughtBy = "values"
	}
	return all
}

// transferScenarios returns the scenarios in which values must reach new members.
func transferScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "migrate",
			Shows:  "all members are replaced one by one while a value is written; two pages of other values survive",
			mutant: "NoTransfer",
			length: 15,
			spares: 3,
			locks:  migratedLocks,
			plays:  valuesMigrate,
		},
		{
			Name: "laggards",
			Shows: "two voters finish a write under the old version; " +
				"the others copy only once those two name the new one",
			mutant: "TransferFromAnyVersion",
			length: 8,
			spares: 1,
			plays:  writeAtLaggards,
		},
		{
			Name:   "straddle",
			Shows:  "a write reaches one voter before a change and another one after the transfer; it is not finished",
			mutant: "StoredUnderAnyVersion",
			length: 7,
			spares: 1,
			plays:  writeStraddlesChange,
		},
		{
			Name:    "unsynced",
			Shows:   "a new member cannot sync the values that it has copied; the old member stays a voter",
			mutant:  "TransferNotSynced",
			length:  10,
			members: 1,
			spares:  1,
			plays:   func(s *script) { successorLosesPower(s, false) },
		},
		{
			Name:    "pagecache",
			Shows:   "a new member crashes before it has synced the values; it syncs them after its restart",
			mutant:  "LogNeverRewritten",
			length:  10,
			members: 1,
			spares:  1,
			plays:   func(s *script) { successorLosesPower(s, true) },
		},
	}
}

// registerScenarios returns the scenarios in which a member has missed a write, or is the only one
// that has received it.
func registerScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "unfinished",
			Shows:  "a write reaches one member; after a read has missed it, no later read finds it",
			mutant: "WriteBackIfDifferent",
			length: 1,
			plays:  unfinishedWrite,
		},
		{
			Name:   "expired",
			Shows:  "one holder finds a value expired; the next one, whose time is behind, does too",
			mutant: "ExpiryNotWritten",
			length: 2,
			plays:  expiredForOneHolder,
		},
		{
			Name:   "forgotten",
			Shows:  "one member misses a deletion; the others remember it, because no purge succeeds",
			mutant: "ForgottenAlone",
			length: 2,
			plays:  deletionIsMissed,
		},
		{
			Name: "behind",
			Shows: "a client reaches only two members, and one of their clocks is a day behind; " +
				"it finds no expired value",
			mutant: "LateClockTrusted",
			length: 7,
			plays:  clockIsBehind,
		},
		{
			Name: "backup",
			Shows: "one of the two members that have a value reboots; " +
				"the value survives unless a backup replaces the log",
			mutant: "DirectoryRestored",
			length: 3,
			plays:  logIsRestored,
		},
	}
}

// try makes a node acquire the first lock and begin an update, and unlock at the given time.
func (s *script) try(from, to node.Duration, letter rune, how change) {
	s.tryLock(from, to, letter, s.lockNames[0], how)
}

// tryLock is like try for any lock. It updates the value in each of the given spaces, and by
// default in the space of users.
func (s *script) tryLock(from, to node.Duration, letter rune, lock string, how change, spaces ...value.Space) {
	s.tryWith(from, to, letter, lock, node.CallOptions{LongHold: true}, how, spaces...)
}

// tryWith is like tryLock with the given options.
func (s *script) tryWith(
	from, to node.Duration,
	letter rune,
	lock string,
	opt node.CallOptions,
	how change,
	spaces ...value.Space,
) {
	who := s.index(letter)
	s.call(from, who, func() {
		c := s.newCall(who, lock)
		if len(spaces) == 0 {
			spaces = []value.Space{value.SpaceUser}
		}
		for _, space := range spaces {
			c.updates = append(c.updates, s.values.newUpdate(c, space, how))
		}
		s.callers.ask(c, opt)
	})
	s.unlock(to, who)
}

// update is like try, but the update must succeed.
func (s *script) update(from, to node.Duration, letter rune, how change) {
	s.hasUpdated(to, letter)
	s.try(from, to, letter, how)
}

// hasUpdated asserts that the latest call of a node has finished its updates by the given time.
func (s *script) hasUpdated(when node.Duration, letter rune) {
	s.expect(when, func() {
		if c := s.made[s.index(letter)]; s.callers.calls[c.id] != c || len(c.updates) > 0 {
			s.fail("%s has not finished its update", c.who.name)
		}
	})
}

// loseRequests loses the given kinds of requests of package value to some members for an interval.
func (s *script) loseRequests(from, to node.Duration, receivers string, kinds ...value.Kind) {
	names := s.list(receivers)
	s.lose(from, to, func(m *node.Message) bool {
		return m.Value != nil && slices.Contains(kinds, m.Value.Kind) && slices.Contains(names, m.To)
	})
}

// avoid keeps all requests of package value from some members for an interval.
func (s *script) avoid(from, to node.Duration, receivers string) {
	s.loseRequests(from, to, receivers, value.Read, value.Store, value.Scan)
}

// migratedLocks is the number of locks whose values, in both spaces, fill more than one page.
const migratedLocks = 22

func valuesMigrate(s *script) {
	s.opt.Values.Large = true
	updateAll := func(start node.Duration, letter rune, how change) {
		for i := range node.Duration(migratedLocks) {
			s.hasUpdated(start+30*i+29, letter)
			s.tryLock(start+30*i, start+30*i+29, letter, s.lockNames[i], how, value.SpaceUser, value.SpaceJob)
		}
	}
	s.give(0, "def", "abcdef", byReload)
	s.avoid(0, 700, "c")
	updateAll(0, 'x', change{kind: writeNew})
	for i, step := range []struct{ gone, list string }{{"a", "bcd"}, {"b", "cde"}, {"c", "def"}} {
		at := 1500 + 4000*node.Duration(i)
		s.give(at, "abcdef"[i:], step.list, byReload)
		s.hasVoters(at+3900, step.list)
		s.switchOff(at+3900, step.gone)
	}
	for at := node.Duration(1000); at < 13_000; at += 600 {
		s.update(at, at+590, 'x', change{kind: writeNew})
	}
	updateAll(14_000, 'y', change{kind: writeBack})
}

// In writeAtLaggards, c commits the version that adds d, and hides it from a, b and x. They finish
// a write, which c and d need before they help to remove a.
func writeAtLaggards(s *script) {
	laggards := s.list("abx")
	s.give(0, "d", "abcd", byReload)
	s.lose(0, 3000, func(m *node.Message) bool {
		if m.Membership == nil {
			return false
		}
		informsLaggard := s.history.latest.Version > 1 && slices.Contains(laggards, m.To)
		laggardPrepares := m.Membership.Kind == membership.Prepare && slices.Contains(laggards, m.From)
		return informsLaggard || laggardPrepares
	})
	s.give(1400, "abc", "abcd", byReload)
	s.loseRequests(0, 2700, "ab", value.Store)
	s.loseRequests(0, 3000, "cd", value.Store)
	s.update(1000, 2990, 'x', change{kind: writeNew})
	s.avoid(3000, 8000, "b")
	s.give(3000, "abcd", "bcd", byReload)
	s.hasVoters(6000, "bcd")
	s.update(7000, 7900, 'y', change{kind: writeBack})
}

// In writeStraddlesChange, a stores a write under the first version. The others add d, and copy
// from each other before b stores the write too. Then a is removed.
func writeStraddlesChange(s *script) {
	s.give(0, "d", "abcd", byReload)
	s.update(0, 100, 'x', change{kind: writeNew})
	s.loseRequests(1000, 1950, "b", value.Store)
	s.loseRequests(1000, 3000, "cd", value.Store)
	s.loseRequests(1000, 7000, "a", value.Scan)
	s.try(1000, 2500, 'x', change{kind: writeNew})
	s.give(1400, "abc", "abcd", byReload)
	s.avoid(2500, 7000, "b")
	s.give(2500, "abcd", "bcd", byReload)
	s.hasVoters(5000, "bcd")
	s.update(6000, 6900, 'y', change{kind: writeBack})
}

// In successorLosesPower, b replaces a while its syncs hang. They work again after b has crashed,
// or after it has lost power.
func successorLosesPower(s *script, crashes bool) {
	s.update(0, 100, 'x', change{kind: writeNew})
	s.each(500, "b", func(p *process) { p.disk.log.hangs = true })
	s.give(100, "ab", "b", byReload)
	repair := func(p *process) { p.disk.log.hangs = false }
	if crashes {
		s.switchOff(2000, "b")
		s.each(2000, "b", repair)
		s.switchOn(2000, "b")
	}
	s.each(5000, "b", s.values.losePower)
	s.each(5000, "b", repair)
	s.switchOn(5000, "b")
	s.hasVoters(8500, "b")
	s.update(9000, 9900, 'y', change{kind: writeBack})
}

func unfinishedWrite(s *script) {
	s.loseRequests(0, 200, "ab", value.Store)
	s.try(0, 100, 'x', change{writeNew, 2 * node.Second})
	s.avoid(200, 400, "c")
	s.update(200, 300, 'y', change{kind: writeBack})
	s.avoid(400, 600, "a")
	s.update(400, 500, 'y', change{kind: writeBack})
}

// In expiredForOneHolder, x knows that two clocks have reached the expiry, and y knows of only one.
func expiredForOneHolder(s *script) {
	s.setWall(-2900, "ab", 900*node.Millisecond)
	s.setWall(-2900, "c", -900*node.Millisecond)
	s.separate(-2900, 2000, "y", "a")
	s.update(0, 100, 'x', change{writeNew, node.Second / 2})
	s.update(700, 800, 'x', change{kind: writeBack})
	s.update(900, 1500, 'y', change{kind: writeBack})
}

func deletionIsMissed(s *script) {
	s.update(0, 100, 'x', change{writeNew, day})
	s.avoid(200, 400, "c")
	s.update(200, 300, 'x', change{kind: writeNone})
	s.avoid(1000, 2000, "a")
	s.update(1500, 1600, 'y', change{kind: writeBack})
}

func clockIsBehind(s *script) {
	s.setWall(-2900, "c", -day)
	s.separate(-2900, 5500, "y", "a")
	s.update(0, 100, 'x', change{writeNew, node.Second / 2})
	s.update(4000, 6900, 'y', change{kind: writeBack})
}

func logIsRestored(s *script) {
	var backup valueLog
	s.each(0, "b", func(p *process) { backup = p.disk.log })
	s.avoid(0, 200, "c")
	s.update(0, 100, 'x', change{kind: writeNew})
	s.each(200, "b", func(p *process) {
		s.values.losePower(p)
		if s.opt.Mutant == "DirectoryRestored" {
			p.disk.log = backup
		}
	})
	s.switchOn(200, "b")
	s.avoid(200, 3000, "a")
	s.update(2000, 2900, 'y', change{kind: writeBack})
}
