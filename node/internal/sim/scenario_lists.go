package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
)

// listScenarios are those in which the members change. They have two more nodes.
func listScenarios() []Scenario {
	scenarios := []Scenario{
		{
			Name: "replace", Shows: "a dead member is replaced, then another one dies; the holder keeps the lock", length: 9,
			mutant: mutant.AllListsOnly, kind: "driver", plays: deadIsReplaced,
		},
		{
			Name: "grow", Shows: "three members become five, and are split half way; only those with the old list can lock", length: 8,
			mutant: mutant.LeftByFewer, kind: "exclusion", plays: splitHalfWay,
		},
		{
			Name: "shrink", Shows: "five members become three; the two that are not told are a path of the old tree", length: 9,
			mutant: mutant.VotesOfAnyList, kind: "exclusion", plays: pathIsLeftBehind,
		},
		{
			Name: "rivals", Shows: "four members are split, and each half takes one of the others off its list; neither can lock", length: 10,
			mutant: mutant.LeftByHalf, kind: "exclusion", plays: halvesGoApart,
		},
		{
			Name: "back", Shows: "a retired machine is switched on with its old list, and off again; nobody misses it", length: 13,
			mutant: mutant.TakenUpAtOnce, kind: "driver", plays: retiredComesBack,
		},
		{
			Name: "young", Shows: "a holder by the old list is cut off just before a majority has left it", length: 8,
			mutant: mutant.YoungHasLeft, kind: "exclusion", plays: cutOffBeforeTheEnd,
		},
		{
			Name: "late", Shows: "a majority of the new list hears of the old one late in its quarantine", length: 4,
			mutant: mutant.QuarantineRenews, kind: "exclusion", plays: heardLate,
		},
		{
			Name: "record", Shows: "a member restarts with a new list, cut off; only its record has the old one", length: 6,
			mutant: mutant.RecordIgnored, kind: "exclusion", plays: func(s *script) { changedApart(s, restarts) },
		},
		{
			Name: "heirs", Shows: "two operators roll out two lists; those with the one that lost restart, cut off", length: 9,
			mutant: mutant.HeirsNotRecorded, kind: "exclusion", plays: losersRestart,
		},
		{
			Name: "reload", Shows: "a member reloads a new list, cut off; it goes on naming the old one", length: 6,
			mutant: mutant.FormerListForgotten, kind: "exclusion", plays: func(s *script) { changedApart(s, reloads) },
		},
		{
			Name: "floors", Shows: "a token is fixed by two of three members, the next one by three others of five", length: 10,
			mutant: mutant.FloorsNotCarried, kind: "tokens", plays: tokenOfOldList,
		},
		{
			Name: "fourth", Shows: "a token is fixed by two of three members; one of them restarts as one of four", length: 11,
			mutant: mutant.FloorsOfHalf, kind: "tokens", plays: tokenAmongFour,
		},
		{
			Name: "retired", Shows: "all members that a client knows have retired; they tell it whom to ask", length: 9,
			mutant: mutant.ClientsSilent, kind: "driver", plays: allRetired,
		},
		{
			Name: "ttl", Shows: "two members restart with a shorter T, and wait by the longer one", length: 4,
			mutant: mutant.OwnTTLOnly, kind: "exclusion", plays: shorterTTL,
		},
	}
	for i := range scenarios {
		scenarios[i].spares = 2
	}
	return scenarios
}

// How a node gets a list.
const (
	restarts = false
	reloads  = true
)

// list returns settings with these members.
func (s *script) list(members ...int) settings {
	c := settings{ttl: s.opt.TTL}
	for _, who := range members {
		c.list = append(c.list, s.procs[who].name)
	}
	slices.Sort(c.list)
	return c
}

// give has nodes run with other settings.
func (s *script) give(when node.Duration, c settings, how bool, who ...int) {
	s.at(when, func() {
		for _, i := range who {
			s.changes.give(s.procs[i], c, how)
		}
	})
}

// split cuts some nodes off from all others.
func (s *script) split(from, to node.Duration, side ...int) {
	s.at(from, func() {
		s.injector.partitionFor((to-from)*s.opt.TTL/1000, func(x, y *process) bool { return slices.Contains(side, x.index) != slices.Contains(side, y.index) })
	})
}

func (s *script) dies(when node.Duration, who int) {
	s.at(when, func() { s.stop(s.procs[who], "DIES") })
}

// behind sets wall clocks back by an hour, so that they do not help tokens to rise.
func (s *script) behind(who ...int) {
	for _, i := range who {
		s.procs[i].wallOff = -3600 * node.Second
	}
}

// halfWay has new members start, and one of the old ones restart with them on its list.
func (s *script) halfWay(joining ...int) settings {
	next := s.list(append(joining, leafA, root, leafC)...)
	s.give(0, next, restarts, joining...)
	s.give(1500, next, restarts, leafC)
	return next
}

// oldToken has a token fixed by the two members that still have the old list.
func (s *script) oldToken() {
	s.split(4000, 5000, leafA, root, firstClient)
	s.lock(4100, firstClient)
	s.token(4300, firstClient)
	s.unlock(4800, firstClient)
}

func deadIsReplaced(s *script) {
	next := s.list(root, leafC, newA)
	s.lock(0, firstClient)
	s.dies(200, leafA)
	s.give(1000, next, restarts, newA)
	s.give(3000, next, reloads, root, leafC)
	s.dies(4500, leafC)
	s.holds(8000, firstClient)
}

func splitHalfWay(s *script) {
	s.halfWay(newA, newB)
	s.split(4000, 7000, leafA, root, firstClient)
	s.lock(5000, firstClient)
	s.lock(5100, secondClient)
	s.holds(6800, firstClient)
	s.unlock(6900, firstClient)
}

func pathIsLeftBehind(s *script) {
	s.give(0, s.list(leafA, root, leafC, newA, newB), reloads, leafA, root, leafC, newA, newB)
	for _, stays := range []int{leafA, root, newB} {
		s.partition(3000, 8000, stays, newA, true)
		s.partition(3000, 8000, stays, leafC, true)
		s.give(3100, s.list(leafA, root, newB), reloads, stays)
	}
	s.lock(6000, root)
	s.lock(6500, firstClient)
	s.unlock(7500, root)
}

func halvesGoApart(s *script) {
	s.give(0, s.list(leafA, root, leafC, newA), reloads, leafA, root, leafC, newA)
	s.split(3000, 7000, leafA, root)
	s.give(3100, s.list(leafA, root, leafC), reloads, leafA, root)
	s.give(3100, s.list(root, leafC, newA), reloads, leafC, newA)
	s.lock(5000, leafA)
	s.lock(5100, newA)
	s.unlock(8500, leafA)
	s.unlock(8500, newA)
}

// Its network comes up late, so that it is not young any more when it is heard.
func retiredComesBack(s *script) {
	s.give(0, s.list(leafA, root), reloads, leafA, root)
	s.give(2000, s.list(root), reloads, root)
	s.dies(4500, leafA)
	s.dies(4500, leafC)
	s.lock(6000, root)
	s.split(7000, 9000, leafC)
	s.restart(7000, leafC, 0)
	s.dies(10_000, leafC)
	s.holds(12_000, root)
}

func cutOffBeforeTheEnd(s *script) {
	next := s.halfWay(newA, newB)
	for _, other := range []int{leafC, newA, newB} {
		s.partition(4000, 7000, firstClient, other, true)
	}
	s.lock(4700, firstClient)
	s.split(4850, 7000, firstClient)
	s.give(4900, next, reloads, root)
	s.partition(4000, 7000, secondClient, leafA, true)
	s.partition(4000, 7000, secondClient, root, true)
	s.lock(4750, secondClient)
}

func heardLate(s *script) {
	s.split(0, 700, leafA, root, firstClient)
	s.partition(0, 3000, firstClient, leafC, true)
	s.lock(50, firstClient)
	s.give(100, s.list(leafC, newA, root), restarts, leafC, newA)
	s.lock(1120, newA)
	s.unlock(2500, firstClient)
}

// One member is replaced. The new one and one of the others are a majority of the new list.
func changedApart(s *script, how bool) {
	s.opt.Change.Records = true
	s.split(0, 4000, leafA, leafC, firstClient)
	s.give(100, s.list(leafA, root, newA), how, root, newA)
	s.lock(2000, firstClient)
	s.lock(2500, newA)
	s.unlock(3900, firstClient)
}

func losersRestart(s *script) {
	s.opt.Change.Records = true
	s.give(0, s.list(leafA, root, newA), reloads, leafA, newA)
	s.give(100, s.list(root, leafC, newB), reloads, root, leafC, newB)
	s.split(4000, 7000, leafA, newA)
	s.restart(4100, leafA, 0)
	s.restart(4100, newA, 0)
	s.lock(5000, root)
	s.lock(5500, leafA)
	s.unlock(6900, root)
}

func tokenOfOldList(s *script) {
	s.behind(leafC, newA, newB)
	next := s.halfWay(newA, newB)
	s.oldToken()
	s.give(5100, next, reloads, root)
	s.split(7000, 9500, leafA, root, firstClient)
	s.lock(7100, secondClient)
	s.token(8500, secondClient)
}

func tokenAmongFour(s *script) {
	s.behind(root, leafC, newA)
	next := s.halfWay(newA)
	s.oldToken()
	s.split(4900, 9000, leafA)
	s.give(4950, next, restarts, root)
	s.lock(7500, secondClient)
	s.token(8000, secondClient)
}

func allRetired(s *script) {
	s.split(0, 7000, firstClient)
	s.give(0, s.list(newA, newB), restarts, leafA, root, leafC)
	s.give(1500, s.list(newA, newB), restarts, newA, newB)
	s.lock(7000, firstClient)
}

func shorterTTL(s *script) {
	shorter := s.list(leafA, root, leafC)
	shorter.ttl /= 3
	s.lock(0, firstClient)
	s.give(500, shorter, restarts, leafA, root)
	s.lock(900, root)
	s.lock(1700, root) // the first call fails while a majority is quarantined or differs
}
