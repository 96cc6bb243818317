package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node/membership"
)

// configurationOf returns a configuration in which member i has the directory directories[i].
func configurationOf(cluster, version uint64, directories ...uint64) *membership.Configuration {
	c := &membership.Configuration{Cluster: cluster, Version: version}
	for i, name := range (Options{Members: len(directories)}).Names() {
		c.Voters = append(c.Voters, membership.Voter{Name: name, Directory: directories[i]})
	}
	return c
}

func TestHistorySeesConflictingConfigurations(t *testing.T) {
	for name, tt := range map[string]struct {
		next *membership.Configuration
		kind string
	}{
		"the same configuration":       {configurationOf(1, 1, 1, 2, 3), ""},
		"one voter less":               {configurationOf(1, 2, 1, 2), ""},
		"a cluster of empty hosts":     {configurationOf(2, 1, 4, 5, 6), ""},
		"other voters in one version":  {configurationOf(1, 1, 1, 2), "configurations"},
		"two voters less":              {configurationOf(1, 2, 1), "configurations"},
		"a swapped directory":          {configurationOf(1, 2, 1, 2, 4), "configurations"},
		"a cluster without a proposal": {configurationOf(3, 1, 4, 5, 6), "configurations"},
		"a directory in two clusters":  {configurationOf(2, 1, 4, 5, 3), "configurations"},
	} {
		t.Run(name, func(t *testing.T) {
			o := scenarioNamed("handoff").Options(false)
			o.NoSpec = true
			s := newSim(o, 0)
			s.history.proposed = map[uint64]bool{1: true, 2: true}
			s.history.observe(s.procs[0], configurationOf(1, 1, 1, 2, 3))
			s.history.observe(s.procs[1], tt.next)
			wantKind(t, s.violation, tt.kind)
		})
	}
}

func TestHistorySeesADirectoryForgetItsCluster(t *testing.T) {
	s := newSim(scenarioNamed("handoff").Options(false), 0)
	s.procs[0].written.Membership.Configuration = configurationOf(1, 1, 1, 2, 3)
	s.history.observeWrite(s.procs[0], &membership.State{Directory: 4})
	wantKind(t, s.violation, "configurations")
}
