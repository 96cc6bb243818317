package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// leftover checks that no grant, queue or request remains after all calls have ended and the
// sessions of dead nodes have expired.
func leftover(name string, s node.Status) *Violation {
	if s.Locks == 0 && s.Requests == 0 {
		return nil
	}
	return &Violation{Kind: "leftover", Text: fmt.Sprintf("%s keeps %d locks and %d requests though all calls are over",
		name, s.Locks, s.Requests)}
}

// checkLeftover checks all running nodes. If beforeProbe is set, a member may still have state for
// a request whose Release was lost.
func (s *sim) checkLeftover(beforeProbe bool) {
	for _, p := range s.procs {
		if p.core == nil {
			continue
		}
		status := p.core.Status(p.now())
		if beforeProbe && status.Locks > 0 && s.excuse(excuseStaleGrant) {
			status.Locks = 0
		}
		s.report(leftover(p.name, status))
	}
}
