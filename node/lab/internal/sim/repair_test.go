package sim

import "testing"

// The repair helps a cluster only if the cluster cannot help itself, and it counts each ending.
func TestRepairEndings(t *testing.T) {
	for name, tt := range map[string]struct {
		harm   func(*script)
		ending Ending
		kind   string
	}{
		"one directory is lost":    {func(s *script) { s.wipe(0, "a") }, endedByItself, ""},
		"two directories are lost": {func(s *script) { s.wipe(0, "ab") }, endedRecovered, ""},
		"all directories are lost": {func(s *script) { s.wipe(900, "abc") }, endedClusterLost, ""},
		"init runs on empty hosts": {func(s *script) {
			s.wipe(-1000, "abc")
			s.runInit(-1000, 1000, "a")
		}, endedSecondCluster, ""},
		"the majority stalls": {func(s *script) {
			s.wipe(0, "a")
			s.isolate(0, 30_000, "b")
		}, 0, "converged"},
	} {
		t.Run(name, func(t *testing.T) {
			sc := &Scenario{length: 30, plays: func(s *script) {
				tt.harm(s)
				s.at(1000, func() { s.repair.begin(func() { s.finished = true }) })
			}}
			r := Run(sc.Options(false), 0)
			wantKind(t, r.Violation, tt.kind)
			if tt.kind == "" && r.Stats.Endings[tt.ending] != 1 {
				t.Errorf("want the ending %q, got %s", tt.ending, r.Stats.EndingCounts())
			}
		})
	}
}
