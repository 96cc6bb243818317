//go:build slow

package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// If a second process starts under the name of a running one, one of the two is stopped. The other
// nodes keep getting the lock, whichever of the two their messages reach.
func TestOtherNodesAreServedBesideADuplicate(t *testing.T) {
	for way := range endOfRoutings {
		for _, who := range []int{leafA, root, firstClient} {
			r := play(6, func(s *script) {
				p := s.procs[who]
				s.at(100, func() {
					s.startDuplicate(p)
					p.pair.routing = way
					s.keepPairsAwake()
				})
				// Half of the messages to that member are lost, so a lock may take longer.
				if way == byChance && who != firstClient {
					s.lock(200, secondClient)
					return
				}
				others := []int{leafC, secondClient}
				for i := range 20 {
					at, other := node.Duration(200+250*i), others[i%2]
					s.lock(at, other)
					s.at(at+200, func() {
						if s.made[other].acquired == 0 {
							t.Errorf("%s twice, way %d: %s waits for T/5", p.name, way, s.procs[other].name)
						}
						s.sim.callers.unlock(s.made[other])
					})
				}
			})
			if r.violation != nil || r.stats.Replaced != 1 || r.pairsRun() {
				t.Errorf("%d twice, way %d: %v; %d were told, both run: %v", who, way, r.violation, r.stats.Replaced, r.pairsRun())
			}
		}
	}
}

// Two holders are attributed to a duplicate member only if no other member has granted both.
func TestOverlapIsAttributedToADuplicateMember(t *testing.T) {
	r := play(2, func(s *script) {
		s.lock(100, firstClient)
		s.unlock(900, firstClient)
		s.at(500, func() {
			c := s.made[firstClient].claim
			if s.doubtful(c, c) {
				t.Error("without a pair: want no doubt")
			}
			s.startDuplicate(s.procs[secondClient])
			if s.doubtful(c, c) {
				t.Error("a pair of clients: want no doubt")
			}
			s.startDuplicate(s.procs[leafA])
			if s.doubtful(c, c) {
				t.Error("all members granted it: want no doubt")
			}
			none := &claim{counts: func() quorum.Set { return quorum.Set{} }}
			if !s.doubtful(c, none) {
				t.Error("no other member has granted both: want doubt")
			}
		})
	})
	wantKind(t, r.violation, "")
}

// The checker detects a duplicate that keeps running.
func TestSurvivingDuplicateIsDetected(t *testing.T) {
	s := play(0, func(*script) {})
	s.startDuplicate(s.procs[root])
	s.now = s.now.add(replacedWithin * s.opt.TTL)
	s.checkPairs()
	wantKind(t, s.violation, "")
	s.now++
	s.checkPairs()
	wantKind(t, s.violation, "replaced")
}

// If two members both run twice, each needs the other's report. The time limit of one therefore
// starts when the other has a single process again.
func TestDuplicateMembersAreResolvedInTurn(t *testing.T) {
	s := play(0, func(*script) {})
	s.startDuplicate(s.procs[root])
	s.startDuplicate(s.procs[root+1])
	s.now = s.now.add(2 * replacedWithin * s.opt.TTL)
	s.checkPairs()
	wantKind(t, s.violation, "")
	s.pairEnds(s.procs[root+1])
	s.now = s.now.add(replacedWithin * s.opt.TTL)
	s.checkPairs()
	wantKind(t, s.violation, "")
	s.now++
	s.checkPairs()
	wantKind(t, s.violation, "replaced")
}
