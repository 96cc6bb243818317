package sim

import "slices"

// target picks the victim of a fault. It favors holders, waiters and the top of the tree.
func (s *injector) target() *process {
	switch s.rand.IntN(5) {
	case 0:
		if p := s.someCaller(true); p != nil {
			return p
		}
	case 1:
		return s.root()
	case 2:
		return s.nearRoot()
	case 3:
		if p := s.someCaller(false); p != nil {
			return p
		}
	}
	return s.procs[s.rand.IntN(len(s.procs))]
}

// aMember picks a member. It favors the root and the root's children.
func (s *injector) aMember() *process {
	switch s.rand.IntN(3) {
	case 0:
		return s.root()
	case 1:
		return s.nearRoot()
	}
	return pick(s.rand, s.voters...)
}

// someCaller picks the process of a call that holds or waits. It returns nil if there is none.
func (s *injector) someCaller(holds bool) *process {
	var found []*process
	for _, p := range s.procs {
		for i := range p.slots {
			if c := p.slots[i].call; c != nil && c.holds == holds {
				found = append(found, p)
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	return found[s.rand.IntN(len(found))]
}

func (s *injector) root() *process { return s.voters[s.tree(s.someLock()).Root()] }

func (s *injector) nearRoot() *process {
	t := s.tree(s.someLock())
	left, right := t.Children(t.Root())
	if left >= 0 && chance(s.rand, 0.5) {
		return s.voters[left]
	}
	if right >= 0 {
		return s.voters[right]
	}
	return s.voters[t.Root()]
}

// group picks a random subset of the processes. It is never empty, and it leaves out at least one
// process if there are several.
func (s *injector) group() []*process {
	all := slices.Clone(s.procs)
	s.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:1+s.rand.IntN(max(len(all)-1, 1))]
}

// path picks the members of a path of a tree, and some of the clients.
func (s *injector) path() []*process {
	var path []*process
	t := s.tree(s.someLock())
	for v := t.Root(); v >= 0; {
		path = append(path, s.voters[v])
		left, right := t.Children(v)
		v = right
		if left >= 0 && chance(s.rand, 0.5) {
			v = left
		}
	}
	for _, p := range without(s.procs, s.voters) {
		if chance(s.rand, 0.5) {
			path = append(path, p)
		}
	}
	return path
}
