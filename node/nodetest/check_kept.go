package nodetest

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// judgeLoss is the promise that an orderly change of the members takes no lock from a node that
// goes on running.
func (s *sim) judgeLoss(c *call, e *node.Event) {
	if s.opt.Change.Orderly && !s.calm && e.Loss != node.LossClosed {
		s.report(&Violation{Kind: "kept", Text: fmt.Sprintf("%s call %d has lost %s in an orderly change: %v", c.who.name, c.id, c.lock, e.Loss)})
	}
}
