package sim

import "github.com/treequorum/dmutex/quorum"

// healHalf applies the fault that persists after the others have ended.
func (s *injector) healHalf() {
	n := len(s.voters)
	s.half = n >= 3 && !s.pairsRun() // A duplicate process is a persistent fault already.
	if s.pairsRun() {
		return
	}
	switch s.opt.Half {
	case HealAll:
		s.half = false
	case KeepDown:
		s.keepDown()
	case KeepSlow:
		s.keepSlow()
	case KeepHalf, KeepDeaf, KeepMute:
		if s.half {
			s.keepPartitioned(n)
		}
	}
}

// keepDown keeps so many members down that just a majority is left, which is enough for a
// lock (R34).
func (s *injector) keepDown() {
	up := s.aMajority()
	for i, p := range s.voters {
		if !up.Has(i) {
			s.stayDown(p.running())
		}
	}
}

// stayDown stops a process until the last faults end.
func (s *injector) stayDown(p *process) {
	s.stop(p, "STAYS DOWN")
	p.down = true
}

// aMajority picks a majority of the members that often contains no tree quorum.
func (s *injector) aMajority() quorum.Set {
	n := len(s.voters)
	up := quorum.All(n)
	t := s.tree(s.someLock())
	for v := t.Root(); up.Len() > quorum.Majority(n); {
		up = up.Without(v)
		left, right := t.Children(v)
		switch {
		case right < 0 || chance(s.rand, 0.2):
			v = s.rand.IntN(n)
		case left >= 0 && chance(s.rand, 0.5):
			v = left
		default:
			v = right
		}
	}
	return up
}

// keepPartitioned keeps one node partially partitioned.
func (s *injector) keepPartitioned(n int) {
	v := s.target()
	some := make([]bool, len(s.procs))
	for range 1 + s.rand.IntN((n-1)/2) {
		some[s.voters[s.rand.IntN(n)].running().index] = true
	}
	some[v.index] = false
	s.trace("%s STAYS PARTITIONED (kind %d, members %v)", v.name, s.opt.Half, some)
	for _, p := range s.procs {
		if p == v {
			continue
		}
		in := some[p.index]  // The link to v is blocked.
		out := some[p.index] // The link from v is blocked.
		switch s.opt.Half {
		case KeepHalf:
			in = !in
			out = !out
		case KeepDeaf:
			out = false
		default:
			in = false
		}
		if in {
			s.net.partitions[p.index][v.index]++
		}
		if out {
			s.net.partitions[v.index][p.index]++
		}
	}
}

// lacksMajority reports whether the persistent fault leaves p without good links to a majority of
// the current voters. These can differ from the voters for which the fault was chosen, because a
// voter may still be removed in favor of a duplicate that has just been switched off (M5).
func (s *sim) lacksMajority(p *process) bool {
	if !s.half {
		return false
	}
	reached := 0
	for _, voter := range s.voters {
		if v := voter.running(); !v.down && s.net.isGood(p, v) && s.net.isGood(v, p) {
			reached++
		}
	}
	return reached < quorum.Majority(len(s.voters))
}
