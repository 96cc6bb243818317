package nodetest

import (
	"testing"

	"github.com/treequorum/dmutex/node"
)

// play runs what plays writes down, for so many T, with the sound core.
func play(length node.Duration, plays func(*script)) *sim {
	sc := &Scene{length: length, plays: plays}
	s := newSim(sc.Options(false), 0)
	s.run()
	return s
}

// TestScenes plays each scene with the sound core, and with the fault that it shows.
func TestScenes(t *testing.T) {
	for _, sc := range Scenes() {
		t.Run(sc.Name, func(t *testing.T) {
			if r := Run(sc.Options(false), 2000); r.Violation != nil {
				t.Errorf("the sound core: %s", r.Report())
			}
			if sc.fault == 0 {
				return
			}
			r := Run(sc.Options(true), 2000)
			wantKind(t, r.Violation, sc.kind)
			if t.Failed() {
				t.Log(r.Report())
			}
		})
	}
}
