package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// ChangeOptions describe operators who edit the list of members, and bring it to one node after the other.
type ChangeOptions struct {
	Spares  int           // so many of the clients may become members
	Every   node.Duration // mean time between two changes; 0: none
	Gap     node.Duration // mean time from one node to the next
	Least   int           // members of a list; at most there are 7
	Records bool          // members have a disk (R42)
	Orderly bool          // all goes as the guide says, so that no lock may be lost
	Wide    float64       // share of changes by more than one name
	Back    float64       // share of changes back to the list before
	Hasty   float64       // share of changes that begin while one is under way
	Split   float64       // share of changes in which some get the list at once, cut off from the others
	Dead    float64       // share of orderly changes in which those that leave have died before
	TTL     float64       // share of changes that change T as well
	Reload  float64       // share of nodes that take the list without a restart
	Divide  float64       // share of changes that stop half way for a while, and the network splits between the lists
	Burst   float64       // share of nodes that get it together with the one before
}

const mostListed = 7

// settings are what operators change in the configuration of a node.
type settings struct {
	list []string // sorted
	ttl  node.Duration
}

func (c settings) equal(o settings) bool { return c.ttl == o.ttl && slices.Equal(c.list, o.list) }

// changes plays the operators.
type changes struct {
	*sim
	goal   settings
	before []string   // the list before that
	todo   []*process // that have yet to get the goal
	inUse  []usedList
	died   moment // when a member last did so in an orderly change
}

// usedList is a list that some member has, or had so recently that somebody may hold by it.
type usedList struct {
	names []string
	until moment
}

// next has the next change come after a while, and so on until the first phase is over.
func (s *changes) next() {
	opt := &s.opt.Change
	if opt.Every == 0 {
		return
	}
	s.after(around(s.rand, opt.Every), func() {
		if s.quiet {
			return
		}
		s.noteLists()
		if len(s.todo) == 0 && (!opt.Orderly || s.settled()) || chance(s.rand, opt.Hasty) {
			for try := range 12 { // lists that need not meet are rare, and the hard ones
				if list := s.draw(); s.promised(list) && (try > 7 || !meet(list, s.goal.list)) {
					s.rollOut(list)
					break
				}
			}
		}
		s.next()
	})
}

// noteLists brings the lists in use up to date.
func (s *changes) noteLists() {
	for _, p := range s.procs {
		for _, list := range [][]string{p.runs.list, p.config.list} {
			if !p.down && slices.Contains(list, p.name) {
				s.inUse = slices.DeleteFunc(s.inUse, func(u usedList) bool { return slices.Equal(u.names, list) })
				s.inUse = append(s.inUse, usedList{list, s.now.add(2 * s.opt.TTL)})
			}
		}
	}
	s.inUse = slices.DeleteFunc(s.inUse, func(u usedList) bool { return u.until < s.now })
}

// draw returns a list that differs from the last one in a name or three.
func (s *changes) draw() []string {
	if s.before != nil && chance(s.rand, s.opt.Change.Back) {
		return s.before
	}
	list, names := slices.Clone(s.goal.list), 1
	if chance(s.rand, s.opt.Change.Wide) {
		names = 2 + s.rand.IntN(2)
	}
	for _, i := range s.rand.Perm(len(s.procs)) {
		if p := s.procs[i]; names > 0 && (i < s.opt.Members || s.opt.isSpare(i)) {
			names--
			if slices.Contains(list, p.name) {
				list = without(list, []string{p.name})
			} else {
				list = append(list, p.name)
			}
		}
	}
	slices.Sort(list)
	return list
}

// promised reports whether a change to that list is one that the protocol promises to be safe, and
// an orderly one to lose no lock.
func (s *changes) promised(list []string) bool {
	opt := &s.opt.Change
	if len(list) < max(1, opt.Least) || len(list) > mostListed || len(s.places(true)) > node.MaxLists*2/3 {
		return false
	}
	if opt.Orderly {
		return len(without(s.goal.list, list)) < quorum.Majority(len(s.goal.list))
	}
	return !slices.ContainsFunc(s.inUse, func(u usedList) bool {
		if s.opt.TreeOnly { // two may be a quorum
			return len(list) < 3 || s.strangers(list, u.names) > 1
		}
		return !meet(u.names, list) && (!opt.Records || s.strangers(list, u.names) >= quorum.Majority(len(list)))
	})
}

// strangers counts those on a list that are not on another one, or have no list in use in their record.
func (s *changes) strangers(list, other []string) int {
	return len(slices.DeleteFunc(slices.Clone(list), func(name string) bool {
		return slices.Contains(other, name) && slices.ContainsFunc(s.byName[name].state.Lists.Names, func(l []string) bool {
			return slices.ContainsFunc(s.inUse, func(u usedList) bool { return slices.Equal(u.names, l) })
		})
	}))
}

// meet reports whether each majority of a shares a name with each majority of b.
func meet(a, b []string) bool {
	onlyA, onlyB := len(without(a, b)), len(without(b, a))
	return max(0, quorum.Majority(len(a))-onlyA)+max(0, quorum.Majority(len(b))-onlyB) > len(a)-onlyA
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// rollOut begins to bring a list to the nodes.
func (s *changes) rollOut(list []string) {
	opt := &s.opt.Change
	s.before, s.goal.list = s.goal.list, list
	if chance(s.rand, opt.TTL) {
		s.goal.ttl = s.opt.TTL / pick[node.Duration](s.rand, 1, 3)
	}
	s.stats.Lists++
	s.trace("NEW LIST %v instead of %v, T %s", list, s.before, seconds(s.goal.ttl))
	s.todo = slices.DeleteFunc(slices.Clone(s.procs), func(p *process) bool { return !s.concerns(p) })
	s.rand.Shuffle(len(s.todo), func(i, j int) { s.todo[i], s.todo[j] = s.todo[j], s.todo[i] })
	switch {
	case opt.Orderly:
		s.plan()
		s.kill()
	case opt.Divide > 0:
		s.plan()
	case chance(s.rand, opt.Split):
		s.split()
	case chance(s.rand, 0.5): // who crashes from now on starts with it
		for _, p := range s.todo {
			p.config = s.goal
		}
	}
	s.proceed(s.stats.Lists)
}

// concerns reports whether a node needs the goal. A client finds the members by itself.
func (s *changes) concerns(p *process) bool {
	return slices.Contains(slices.Concat(s.goal.list, p.config.list, p.runs.list), p.name) || p.config.ttl != s.goal.ttl || s.opt.TreeOnly
}

// plan puts those that join first, and those that leave last.
func (s *changes) plan() {
	turn := func(p *process) int {
		switch {
		case !slices.Contains(s.goal.list, p.name):
			return 2
		case slices.Contains(s.before, p.name):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(s.todo, func(p, q *process) int { return turn(p) - turn(q) })
}

// kill has those that are to leave die, now and then, if a majority is left.
func (s *changes) kill() {
	if leave := without(s.before, s.goal.list); 2*len(leave) < len(s.before) && chance(s.rand, s.opt.Change.Dead) {
		for _, name := range leave {
			s.died = s.now
			s.switchOff(s.byName[name])
		}
	}
}

// switchOff ends a machine. If its name comes back, it is a new one.
func (s *changes) switchOff(p *process) {
	s.stop(p, "IS SWITCHED OFF")
	p.down, p.state, p.saved, p.config, p.runs = true, node.PersistentState{}, nil, s.goal, s.goal
}

func (s *changes) split() {
	side := s.injector.group()
	s.injector.partitionFor(upTo(s.rand, 6*s.opt.TTL), func(from, to *process) bool { return slices.Contains(side, from) != slices.Contains(side, to) })
	for _, p := range side {
		s.after(upTo(s.rand, s.opt.TTL/4), func() { s.bring(p) })
	}
}

// tips reports whether one more member with the goal makes a majority of it.
func (s *changes) tips() bool {
	have := slices.DeleteFunc(slices.Clone(s.goal.list), func(name string) bool { return !s.byName[name].runs.equal(s.goal) })
	return len(have)+1 == quorum.Majority(len(s.goal.list))
}

// divide brings the goal to one more node. At once or later it cuts those that have it off from those that
// have not. Some clients are on both sides.
func (s *changes) divide(change uint64, last *process) {
	cut := func() {
		if s.quiet {
			return
		}
		side, lasts := make([]int, len(s.procs)), upTo(s.rand, 4*s.opt.TTL)
		for i, p := range s.procs {
			switch {
			case p == last:
				side[i] = 1
			case !slices.Contains(p.runs.list, p.name):
				side[i] = pick(s.rand, -1, 0, 1)
			case p.runs.equal(s.goal):
				side[i] = 1
			default:
				side[i] = -1
			}
		}
		s.injector.partitionFor(lasts, func(from, to *process) bool { return side[from.index]*side[to.index] < 0 })
		s.after(lasts, func() { s.proceed(change) })
	}
	if chance(s.rand, 0.5) {
		s.after(upTo(s.rand, 3*s.opt.TTL), cut)
	} else {
		cut()
	}
	s.bring(last)
}

// proceed brings the list of that change to the next node after a while, and so on.
func (s *changes) proceed(change uint64) {
	opt := &s.opt.Change
	gap := around(s.rand, opt.Gap)
	if chance(s.rand, opt.Burst) {
		gap = 0
	}
	s.after(gap, func() {
		if s.quiet || change != s.stats.Lists || len(s.todo) == 0 {
			return
		}
		switch p := s.todo[0]; {
		case !opt.Orderly, s.ready() && slices.Contains(s.goal.list, p.name):
			p.down, s.todo = false, s.todo[1:]
			if s.tips() && chance(s.rand, opt.Divide) {
				s.divide(change, p)
				return
			}
			s.bring(p)
		case s.settled():
			s.todo = s.todo[1:]
			p.sayGoodbye()
			s.switchOff(p)
		}
		s.proceed(change)
	})
}

// ready reports whether all machines that are on have been out of quarantine for long enough to be heard.
func (s *changes) ready() bool {
	wait := s.opt.TTL*node.Duration(1_000_000+s.opt.Drift)/node.Duration(1_000_000-s.opt.Drift) + s.opt.TTL/2
	return !slices.ContainsFunc(s.procs, func(p *process) bool { return !p.down && (p.core == nil || p.stopping || s.now < p.began.add(wait)) })
}

// settled reports whether all members of the goal are ready, and name nothing else.
func (s *changes) settled() bool {
	return s.ready() && !slices.ContainsFunc(s.goal.list, func(name string) bool {
		p := s.byName[name]
		return p.core == nil || !p.runs.equal(s.goal) || len(p.core.Named(mutant.Key{}).Names) > 1
	})
}

// bring has a node run with the goal.
func (s *changes) bring(p *process) { s.give(p, s.goal, chance(s.rand, s.opt.Change.Reload)) }

// give has a node run with other settings: without a restart, if it is to and can.
func (s *changes) give(p *process, c settings, reload bool) {
	s.noteLists()
	p.config = c
	if reload && p.core != nil && !p.paused && c.ttl == p.runs.ttl {
		s.spec.useSettings(c)
		now := p.now()
		if p.core.SetMembers(now, c.list, nil) == nil {
			s.trace("%s RELOADS with %v", p.name, c.list)
			p.runs = c
			p.saveState()
		}
		p.collect(now)
	}
	if !p.runs.equal(c) {
		if s.restartsCleanly(p) {
			return
		}
		if s.opt.Change.Orderly || chance(s.rand, 0.5) {
			p.sayGoodbye()
		}
		s.stop(p, fmt.Sprint("RESTARTS with ", c.list))
	}
	s.start(p)
}

// restartsCleanly begins that, most of the time, for a node that can go on with its next settings; and
// now and then for one that cannot.
func (s *changes) restartsCleanly(p *process) bool {
	can := slices.Contains(p.runs.list, p.name) == slices.Contains(p.config.list, p.name)
	away := s.opt.Restart.Away
	return away > 0 && !s.quiet && can != s.restarter.mishap() && s.restarter.restart(p, upTo(s.rand, away))
}

// finish brings the last list to all who need it, when the faults end.
func (s *changes) finish() {
	if s.opt.Change.Every == 0 {
		return
	}
	s.goal.ttl = s.opt.TTL
	for _, p := range s.procs {
		if p.down = false; s.concerns(p) || p.runs.ttl != s.goal.ttl {
			s.bring(p)
		}
	}
}

// sayGoodbye shuts the core down, if it can act.
func (p *process) sayGoodbye() {
	if now := p.now(); p.core != nil && !p.paused {
		p.closing = true
		p.core.Shutdown(now)
		p.collect(now)
	}
}

// saveState has a member with a disk write down what its next process should know.
func (p *process) saveState() {
	if p.sim.opt.Change.Records && slices.Contains(p.runs.list, p.name) {
		p.state = p.core.PersistentState()
	}
}

// places returns the members of each list that is in use, or still named, or if asked in a record.
func (s *changes) places(recorded bool) []quorum.Set {
	lists := [][]string{s.goal.list}
	for _, u := range s.inUse {
		lists = append(lists, u.names)
	}
	for _, p := range s.procs {
		if recorded {
			lists = append(lists, p.state.Lists.Names...)
		}
		if p.core != nil && slices.Contains(p.runs.list, p.name) {
			lists = append(lists, p.core.Named(mutant.Key{}).Names...)
		}
	}
	var sets []quorum.Set
	for _, list := range lists {
		var set quorum.Set
		for _, name := range list {
			set = set.With(s.byName[name].place)
		}
		if !slices.Contains(sets, set) {
			sets = append(sets, set)
		}
	}
	return sets
}
