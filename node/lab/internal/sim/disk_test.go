package sim

import (
	"maps"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// A torn write leaves the old state, the new state, or a new state that a reboot loses. On a full
// disk it always leaves the old state.
func TestTornWriteOutcomes(t *testing.T) {
	type outcome struct{ beforeReboot, afterReboot uint64 }
	for full, want := range map[bool]map[outcome]bool{
		false: {{1, 1}: true, {2, 2}: true, {2, 1}: true},
		true:  {{1, 1}: true},
	} {
		p, got := newSim(scenarioNamed("handoff").Options(false), 0).procs[0], make(map[outcome]bool)
		for range 50 {
			p.disk = disk{state: node.PersistentState{Ceiling: 1}, writing: &node.PersistentState{Ceiling: 2}, full: full}
			p.tearWrite()
			before := p.disk.read().Ceiling
			p.setClock(1)
			got[outcome{before, p.disk.open().Ceiling}] = true
		}
		if !maps.Equal(got, want) {
			t.Errorf("full %v: got the ceilings %v, want %v", full, got, want)
		}
	}
}

// A clone that keeps the directory ID is outside the guarantee, and the simulator sees the harm.
func TestUndetectedCloneGivesTwoHolders(t *testing.T) {
	clone := func(d *disk) disk { return disk{state: d.read()} }
	o := (&Scenario{length: 4, plays: func(s *script) { copyRunsBeside(s, clone) }}).Options(false)
	o.NoSpec = true
	wantKind(t, Run(o, 0).Violation, "exclusion")
}
