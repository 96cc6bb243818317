package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// A pair is two machines on each of which a process of one name may run. The protocol
// demands that at most one does at a time; FaultSecond breaks that. What is demanded then:
//
//   - whatever is demanded of all nodes, of the two of a client as well: they are
//     different requesters, and hold in turns like any others;
//   - once both are connected, one of the two is told that it was replaced, within replacedWithin
//     (R30), and the other nodes are served as ever. While other members run twice, whose words
//     are needed, it takes longer;
//   - two members of one name can give one consent to two nodes, which nobody can see. So
//     two holders are put down to them, and counted apart (Stats.HoldsDoubted), when both
//     ran recently, and no other member has granted both. The tokens of leases that began
//     as recently may fall, and are counted apart too.
type pair struct {
	machines [2]*process
	both     moment // since when both run; never: they do not
	doubted  moment // until when two holders are put down to them
	routing  routing
	senders  uint64 // by number of the sender: which of the two it reaches
}

const (
	replacedWithin = 5 // T
	// grantsDoubted is how long, in T, grants of one that ended may be counted by others.
	grantsDoubted = 2
)

// routing says which of two processes gets what is sent to their name.
type routing uint8

const (
	byIncarnation routing = iota // the one that it is meant for, as on one connection; when that is neither, any
	bySender                     // each sender always reaches the same one
	byChance
	endOfRoutings
)

// twin returns the other machine of this name, nil when there is none.
func (p *process) twin() *process {
	if p.pair == nil {
		return nil
	}
	if p.pair.machines[0] == p {
		return p.pair.machines[1]
	}
	return p.pair.machines[0]
}

// twinRuns reports whether another process runs under this name.
func (p *process) twinRuns() bool {
	t := p.twin()
	return t != nil && t.core != nil
}

// running returns the process that runs under this name, or p when none does.
func (p *process) running() *process {
	if p.core == nil && p.twinRuns() {
		return p.twin()
	}
	return p
}

// second starts a second process under the name of one that runs.
func (s *sim) second(p *process) {
	alone := s.opt.Members == 1 && p.place == 0 // nobody could say so: a client's word stops no member
	if p.core == nil || p.twinRuns() || alone {
		return
	}
	if p.pair == nil {
		p.pair = &pair{machines: [2]*process{p, s.newMachine(p.name, p.place)}, both: never}
		p.twin().pair = p.pair
		s.pairs = append(s.pairs, p.pair)
	}
	p.pair.routing, p.pair.senders = routing(s.rand.IntN(int(endOfRoutings))), s.rand.Uint64()
	s.trace("%s: A SECOND process of that name starts", p.name)
	p.pair.both, p.pair.doubted = s.now, never
	s.launch(p.twin())
}

// pairEnds notes that one of a pair has ended, and that the other one may be left.
func (s *sim) pairEnds(p *process) {
	if p.pair == nil || p.pair.both == never {
		return
	}
	if s.calm {
		s.stats.LongestPair = max(s.stats.LongestPair, float64(s.now.sub(s.pairSince(p.pair)))/float64(s.opt.TTL))
	}
	p.pair.both, p.pair.doubted = never, s.now.add(grantsDoubted*s.opt.TTL)
	if p.place < s.opt.Members {
		s.pairEnded = s.now
	}
	s.tokens.excuse()
}

// doubtedMembers returns the members of which two ran recently under one name.
func (s *sim) doubtedMembers() quorum.Set {
	var names quorum.Set
	for _, r := range s.pairs {
		if place := r.machines[0].place; place < s.opt.Members && s.now < r.doubted {
			names = names.With(place)
		}
	}
	return names
}

// pairSince is from when on a pair must not last.
func (s *sim) pairSince(r *pair) moment { return max(r.both, s.calmAt, s.pairEnded) }

// pairsRun reports whether there is any pair now.
func (s *sim) pairsRun() bool {
	for _, r := range s.pairs {
		if r.both != never {
			return true
		}
	}
	return false
}

// judgePairs looks, once all are connected, for a pair that goes on for too long. While other
// members run twice as well, half of their words get lost: the first of n has n times as long.
func (s *sim) judgePairs() {
	var twice node.Duration
	for _, r := range s.pairs {
		if r.both != never && r.machines[0].place < s.opt.Members {
			twice++
		}
	}
	for _, r := range s.pairs {
		if r.both != never && s.now.sub(s.pairSince(r)) > replacedWithin*s.opt.TTL*max(1, twice) {
			s.report(&Violation{Kind: "replaced", Text: fmt.Sprintf("two processes run under the name %s since %s, and none was told",
				r.machines[0].name, seconds(node.Duration(r.both)))})
		}
	}
}

// judgeReplaced looks whether a process that is told of another one has had one beside it:
// its own past is none.
func (s *sim) judgeReplaced(p *process) {
	if t := p.twin(); !p.superseded && (t == nil || t.core == nil && t.ended < p.born) {
		s.report(&Violation{Kind: "replaced", Text: fmt.Sprintf("%s is told of another process, and none has run since it started, %s",
			p.name, seconds(node.Duration(p.born)))})
	}
}

// reach returns who gets a message.
func (s *sim) reach(from *process, m *node.Message) *process {
	p := s.byName[m.To]
	if p == nil || p.pair == nil || p.core == nil || !p.twinRuns() {
		if p != nil {
			return p.running()
		}
		return nil
	}
	which := s.rand.IntN(2)
	way := p.pair.routing
	switch {
	case m.Type.FromMember(): // answers come on the connection that asked
		way = byIncarnation
	case s.calm: // both are connected
		way = byChance
	}
	switch way {
	case byIncarnation:
		for i, q := range p.pair.machines {
			if q.incarnation == m.ToIncarnation {
				which = i
			}
		}
	case bySender:
		which = int(p.pair.senders >> (from.index % 64) & 1)
	case byChance, endOfRoutings:
	}
	return p.pair.machines[which]
}

// doubtful reports whether two holders may be the doing of two members of one name: both
// ran recently, and no other member has granted both holders.
func (s *sim) doubtful(a, b *claim) bool {
	names := s.doubtedMembers()
	if names.Empty() || a.counts == nil || b.counts == nil {
		return false
	}
	x, y := a.counts(), b.counts()
	if !x.Minus(x.Minus(y)).Minus(names).Empty() {
		return false
	}
	s.stats.HoldsDoubted++
	return true
}

// counts returns the members whose grants a process counts for a lock now.
func (p *process) counts(lock string) quorum.Set {
	if p.core == nil {
		return quorum.Set{}
	}
	members, _ := p.core.ValidGrants(mutant.Key{}, p.now(), lock)
	return members
}
