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
