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

func (s *sim) checkLeftover() {
	for _, p := range s.procs {
		if p.core == nil {
			continue
		}
		if v := leftover(p.name, p.core.Status(p.now())); v != nil {
			s.report(v)
			return
		}
	}
}

// countLeftover counts the nodes that still have a grant, a queue, a request or a second member
// list.
func (s *sim) countLeftover() uint64 {
	count := uint64(0)
	for _, p := range s.procs {
		if p.core != nil && leftover(p.name, p.core.Status(p.now())) != nil {
			count++
		}
	}
	return count
}
