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
	return &Violation{
		Kind: "leftover",
		Text: fmt.Sprintf("%s keeps %d locks and %d requests though all calls are over",
			name, s.Locks, s.Requests),
	}
}

// checkLeftover checks all running nodes.
func (s *sim) checkLeftover() {
	for _, p := range s.procs {
		if p.core != nil {
			s.report(leftover(p.name, p.core.Status(p.now())))
		}
	}
}
