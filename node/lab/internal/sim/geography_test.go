package sim

import (
	"fmt"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// Only unequal delays make requesters bypass members (R64), and only callers that announce their
// token get it early (R67).
func TestSitesAndAnnouncementsTakeEffect(t *testing.T) {
	for _, enabled := range []bool{false, true} {
		o := Options{
			Seed: 1, Members: 5, Clients: 2, Directories: true, Locks: 3, TTL: node.Second, Faulty: 8 * node.Second,
			Net:   NetOptions{Delay: node.Millisecond},
			Calls: CallOptions{Slots: 1, Think: node.Second / 2, Hold: node.Second / 8, Token: 1},
		}
		if enabled {
			o.Announce, o.Geography = 1, GeographyOptions{Sites: 5, Distance: node.Second / 20, Irregular: true}
		}
		s := newSim(o, 0)
		s.run()
		wantKind(t, s.violation, "")
		stats := s.stats
		bypassed, early := countDetours(s), stats.EarlyTokens
		if (bypassed > 0) != enabled || (2*early > stats.Tokens) != enabled || stats.SpecTokens != stats.Tokens {
			t.Errorf("enabled %v: %d quorums bypass a member; of %d tokens, %d were early and %d were checked",
				enabled, bypassed, stats.Tokens, early, stats.SpecTokens)
		}
	}
}

// countDetours counts the quorums, over all nodes and trees, that bypass the root of their tree.
func countDetours(s *sim) int {
	detours := 0
	for _, p := range s.procs {
		for i := range 20 { // So many names have every rotation.
			tree, names := p.core.Tree(fmt.Sprint("lock", i))
			if !slices.Contains(p.core.Availability(fmt.Sprint("lock", i), names).Quorum, names[tree.Root()]) {
				detours++
			}
		}
	}
	return detours
}
