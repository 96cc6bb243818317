package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
)

// membershipScenarios returns the scenarios in which operators change the members, or in which the
// state directories matter. The file scenario_hosts.go explains the letters that name the nodes.
func membershipScenarios() []Scenario {
	all := slices.Concat(changeScenarios(), carelessScenarios(), foundingScenarios(),
		directoryScenarios(), versionScenarios())
	for i := range all {
		all[i].membership = true
	}
	return all
}

// changeScenarios returns the changes that must complete while a holder keeps its lock.
func changeScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "replace",
			Shows:  "a dead member is replaced, and then another one dies; the holder keeps the lock",
			length: 9,
			spares: 1,
			plays:  deadIsReplaced,
		},
		{
			Name:   "move",
			Shows:  "all three hosts are replaced; a client with the old list keeps the lock",
			length: 14,
			spares: 3,
			plays:  allReplaced,
		},
		{
			Name:   "wiped",
			Shows:  "a member returns with an empty disk under its old name; the holder keeps the lock",
			length: 7,
			plays:  wipedReturns,
		},
		{
			Name: "rollout",
			Shows: "three members become five by clean restarts, which also interrupt each step; " +
				"the holder keeps the lock",
			length: 8,
			spares: 2,
			plays:  changeAcrossRestarts,
		},
		{
			Name:   "recover",
			Shows:  "two of three directories are lost; recover restores the cluster, and tokens keep rising",
			length: 12,
			plays:  majorityIsLost,
		},
	}
}

// carelessScenarios returns careless changes, which give two holders unless configurations are
// numbered and committed.
func carelessScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "sleeper",
			Shows:  "a member is down during one change, and starts in a partition during the next; one side holds",
			length: 16,
			spares: 4,
			plays:  sleepsThroughChange,
		},
		{
			Name:   "usurpers",
			Shows:  "two new hosts list only each other and a member that is down; they wait",
			length: 6,
			spares: 2,
			plays:  newHostsListDeadMember,
		},
		{
			Name:   "defector",
			Shows:  "a member restarts in a partition with two new hosts as its peers; the change stalls",
			length: 9,
			spares: 2,
			plays:  memberDefects,
		},
		{
			Name:   "swap",
			Shows:  "one member is replaced on one side of a partition while the others restart; the change stalls",
			length: 8,
			spares: 1,
			plays:  swapInPartition,
		},
		{
			Name:   "veterans",
			Shows:  "two removed hosts return and join one member in a partition; they wait",
			length: 16,
			spares: 2,
			plays:  removedHostsReturn,
		},
	}
}

// foundingScenarios returns the scenarios in which hosts could found or join a second cluster.
func foundingScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "grow",
			Shows:    "one member grows to three, but the new hosts cannot reach it; they wait",
			mutant:   "FoundedByMajority",
			caughtBy: "configurations",
			length:   9,
			members:  1,
			spares:   2,
			plays:    growsWhileUnreachable,
		},
		{
			Name:     "unaware",
			Shows:    "a learner that has written nothing is not added, so it may found a cluster of its own",
			mutant:   "EmptyLearnerAdded",
			caughtBy: "configurations",
			length:   4,
			spares:   1,
			plays:    emptyLearnerFounds,
		},
		{
			Name:     "latecomer",
			Shows:    "init gives up on a missing host; when that host starts, no cluster is founded",
			mutant:   "FoundingStaysOn",
			caughtBy: "configurations",
			length:   4,
			plays:    hostStartsAfterInit,
		},
		{
			Name:     "emigrant",
			Shows:    "a holder is given the peers of another cluster, and stays until it has released its lock",
			mutant:   "LeaseChangesCluster",
			caughtBy: "exclusion",
			length:   5,
			spares:   1,
			plays:    holderGetsOtherPeers,
		},
	}
}

// directoryScenarios returns the scenarios in which the state directory of a member matters.
func directoryScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "quorum",
			Shows:  "one member is dead and another one crashes; the remaining majority commits a token",
			length: 5,
			plays:  tokenFromMajority,
		},
		{
			Name:     "blackout",
			Shows:    "all members lose power and boot a day behind, and one stays down; the next token is higher",
			mutant:   "CeilingForgotten",
			caughtBy: "tokens",
			length:   7,
			plays:    allBootBehind,
		},
		{
			Name:   "copy",
			Shows:  "a copy of a member runs beside the original, which a client cannot reach; the client waits",
			length: 4,
			plays:  func(s *script) { copyRunsBeside(s, (*disk).copy) },
		},
		{
			Name:   "impatient",
			Shows:  "a client with a much longer lease TTL contacts members that have just started; it uses theirs",
			length: 3,
			plays:  clientWithLongTTL,
		},
		{
			Name:     "ttl",
			Shows:    "two members restart with a shorter lease TTL; their startup wait follows the longer one",
			mutant:   "OwnTTLOnly",
			caughtBy: "exclusion",
			length:   4,
			plays:    shorterTTL,
		},
		{
			Name: "unwritten",
			Shows: "two members with full disks restart with a longer lease TTL; " +
				"they grant nothing until it is written",
			mutant:   "StartupWaitNotWritten",
			caughtBy: "exclusion",
			length:   5,
			plays:    longerTTLOnFullDisk,
		},
		{
			Name:     "ceiling",
			Shows:    "all members crash twice while their disks are full; tokens wait for a higher ceiling",
			mutant:   "CeilingExceeded",
			caughtBy: "tokens",
			length:   6,
			plays:    crashesOnFullDisks,
		},
		{
			Name:     "amnesia",
			Shows:    "one of the two members that know a token is wiped; it no longer counts toward a majority",
			mutant:   "DirectoryIDReused",
			caughtBy: "tokens",
			length:   8,
			plays:    witnessIsWiped,
		},
	}
}

const day = 24 * 3600 * node.Second

func deadIsReplaced(s *script) {
	s.lock(0, firstClient)
	s.switchOff(200, "a")
	s.give(1000, "bcd", "bcd", byReload)
	s.hasVoters(5000, "bcd")
	s.switchOff(6000, "c")
	s.holds(8900, firstClient)
}

func allReplaced(s *script) {
	s.lock(0, firstClient)
	s.give(500, "abcdef", "def", byReload)
	s.hasVoters(11_000, "def")
	s.switchOff(12_000, "abc")
	s.holds(13_900, firstClient)
}

func wipedReturns(s *script) {
	s.lock(0, firstClient)
	s.wipe(500, "b")
	s.hasVoters(4000, "abc")
	s.switchOff(5500, "a")
	s.holds(6900, firstClient)
}

func changeAcrossRestarts(s *script) {
	s.opt.Restart = RestartOptions{Away: s.opt.TTL / 10, Resumable: 1}
	s.lock(0, firstClient)
	s.give(0, "de", "abcde", byReload)
	for i := range node.Duration(12) {
		s.give(1200+300*i, "abc"[i%3:i%3+1], "abcde", byCleanRestart)
	}
	s.restartCleanly(2000, 100, firstClient)
	s.hasVoters(5000, "abcde")
	s.switchOff(6000, "ab")
	s.holds(7900, firstClient)
}

func majorityIsLost(s *script) {
	s.isolate(0, 1500, "c")
	s.fence(500, 'x')
	s.wipe(1200, "ab")
	s.lock(2000, secondClient)
	s.waits(4000, 'y')
	s.each(4000, "c", s.operators.recover)
	s.token(7000, secondClient)
	s.unlock(7500, secondClient)
	s.hasVoters(10_000, "abc")
	s.fence(11_000, 'x')
}

// In sleepsThroughChange, c is down while d and e join. It starts with the next list, together with
// b and the new hosts f and g. Those four would be a majority of that list.
func sleepsThroughChange(s *script) {
	s.switchOff(0, "c")
	s.give(1000, "abde", "abcde", byReload)
	s.hasVoters(6000, "abcde")
	s.isolate(8000, 13_000, "adex")
	s.give(8100, "bcfg", "abcfg", byCrash)
	s.contend(10_500, 12_900, "fxy")
	s.holds(12_800, firstClient)
	s.waits(12_800, 'f')
}

func newHostsListDeadMember(s *script) {
	s.switchOff(0, "c")
	s.give(500, "de", "cde", byReload)
	s.contend(3000, 5900, "da")
	s.waits(5800, 'd')
	s.hasVoters(5800, "abc")
}

func memberDefects(s *script) {
	s.give(0, "c", "abc", byCrash)
	s.isolate(100, 8000, "abx")
	s.give(200, "de", "cde", byReload)
	s.give(4000, "c", "cde", byCrash)
	s.contend(6000, 7900, "dx")
	s.holds(7800, firstClient)
	s.waits(7800, 'd')
	s.hasVoters(7800, "abc")
}

func swapInPartition(s *script) {
	s.give(0, "cd", "bcd", byCrash)
	s.isolate(3000, 7000, "abx")
	s.give(3100, "ab", "abc", byCrash)
	s.contend(5000, 6900, "dx")
	s.holds(6800, firstClient)
	s.waits(6800, 'd')
	s.hasVoters(6800, "abc")
}

// In removedHostsReturn, d and e have been voters, but they were off when they were removed. With c
// they are a majority of the last configuration that they know.
func removedHostsReturn(s *script) {
	s.give(0, "abcde", "abcde", byReload)
	s.hasVoters(4500, "abcde")
	s.switchOff(4500, "de")
	s.give(4500, "abc", "abc", byReload)
	s.hasVoters(9000, "abc")
	s.isolate(10_000, 15_000, "abx")
	s.give(10_200, "cde", "cde", byReload)
	s.contend(13_000, 14_900, "dx")
	s.holds(14_800, firstClient)
	s.waits(14_800, 'd')
}

func growsWhileUnreachable(s *script) {
	s.separate(0, 4000, "a", "bc")
	s.give(0, "abc", "abc", byReload)
	s.runInit(0, 8000, "bc")
	s.contend(2000, 3900, "bx")
	s.holds(3800, s.index('x'))
	s.waits(3800, 'b')
	s.hasVoters(8000, "abc")
}

func emptyLearnerFounds(s *script) {
	s.isolate(0, 1400, "d")
	s.give(0, "d", "abcd", byReload)
	s.fillDisks(1300, 2000, "d")
	s.give(1401, "abc", "abcd", byReload)
	s.isolate(1450, 4000, "d")
	s.switchOff(1500, "d")
	s.switchOn(2100, "d")
	s.give(3000, "d", "d", byReload)
	s.runInit(3000, 3700, "d")
	s.hasVoters(3700, "d")
}

func hostStartsAfterInit(s *script) {
	s.wipe(0, "abc")
	s.switchOff(0, "c")
	s.runInit(0, 1500, "a")
	s.switchOn(2000, "c")
}

func holderGetsOtherPeers(s *script) {
	s.give(0, "d", "d", byReload)
	s.runInit(0, 2000, "d")
	s.contend(1000, 4000, "xy")
	s.give(1500, "x", "d", byReload)
}

func tokenFromMajority(s *script) {
	s.switchOff(0, "c")
	s.fence(500, 'x')
	s.switchOff(1100, "b")
	s.switchOn(2100, "b")
	s.fence(3700, 'y')
}

// allBootBehind reboots all hosts with their clocks a day behind, after b has run with its clock a
// day ahead.
func allBootBehind(s *script) {
	s.setWall(0, "b", day)
	s.switchOn(0, "b")
	s.fence(1500, 'x')
	s.switchOff(2100, "abcxy")
	s.setWall(2100, "abcxy", -day)
	s.switchOn(4000, "acxy")
	s.fence(5500, 'y')
}

// In copyRunsBeside, x reaches a and the original b. The client y reaches c and the copy of b.
func copyRunsBeside(s *script, duplicate func(*disk) disk) {
	s.isolate(0, 3900, "cy")
	s.lock(100, firstClient)
	s.each(200, "b", func(b *process) {
		s.startDuplicate(b)
		if b.pair == nil { // An inserted restart may have stopped b.
			return
		}
		b.pair.routing = bySender
		b.pair.senders = 1<<leafC | 1<<secondClient
		s.operators.replaceDisk(b.twin(), duplicate(&b.disk), "gets a COPY of the directory")
		s.launch(b.twin())
		s.injector.split(4*s.opt.TTL, append(s.named("cy"), b.twin()))
	})
	s.contend(2000, 3800, "y")
	s.holds(3700, firstClient)
	s.waits(3700, 'y')
}

func clientWithLongTTL(s *script) {
	s.switchOn(0, "abc")
	s.setTTL(100, "y", 100*s.opt.TTL)
	s.fence(1500, 'x')
	s.fence(2200, 'a')
}

func shorterTTL(s *script) {
	s.lock(0, firstClient)
	s.isolate(490, 3000, "x") // The holder cannot reclaim its grants.
	s.setTTL(500, "ab", s.opt.TTL/3)
	s.lock(900, root)
	s.lock(1700, root) // The first call may fail, because no majority with the same TTL is ready.
}

func longerTTLOnFullDisk(s *script) {
	s.setTTL(0, "aby", s.opt.TTL/3)
	s.fillDisks(1500, 4500, "ab")
	s.setTTL(1600, "ab", s.opt.TTL)
	s.contend(2900, 4500, "x")
	s.isolate(2990, 4500, "x") // The holder cannot reclaim its grants.
	s.setTTL(3000, "ab", s.opt.TTL/3)
	s.contend(3500, 4500, "y")
}

func crashesOnFullDisks(s *script) {
	s.fillDisks(0, 4500, "abc")
	s.switchOn(100, "abc")
	s.lock(1500, firstClient)
	s.token(1600, firstClient)
	s.unlock(2000, firstClient)
	s.switchOn(2100, "abc")
	s.lock(3500, secondClient)
	s.token(3600, secondClient)
	s.hasToken(5500, 'y')
}

func witnessIsWiped(s *script) {
	s.isolate(0, 1500, "c")
	s.fence(500, 'x')
	s.isolate(1100, 4000, "a")
	s.wipe(1200, "b")
	s.lock(3000, secondClient)
	s.token(3500, secondClient)
	s.waits(3900, 'y')
	s.hasVoters(7900, "abc")
}
