package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// leftover checks that no grant, queue, request or second list remains after all calls have ended
// and the sessions of dead nodes have expired.
func leftover(name string, s node.Status) *Violation {
	if len(s.Lists) > 1 {
		return &Violation{Kind: "leftover", Text: fmt.Sprintf("%s knows several lists though all members have one: %+v", name, s.Lists)}
	}
	if s.Locks == 0 && s.Requests == 0 {
		return nil
	}
	return &Violation{Kind: "leftover", Text: fmt.Sprintf("%s keeps %d locks and %d requests though all calls are over",
		name, s.Locks, s.Requests)}
}

func (s *sim) checkLeftover() { s.report(s.findLeftover()) }

// findLeftover describes the first node that still has a grant, a queue, a request or a second
// member list. It returns nil if there is none.
func (s *sim) findLeftover() *Violation {
	for _, p := range s.procs {
		if p.core == nil {
			continue
		}
		if v := leftover(p.name, p.core.Status(p.now())); v != nil {
			return v
		}
	}
	return nil
}
