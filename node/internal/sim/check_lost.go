package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// checkOrderlyLoss checks that an orderly membership change or restart costs no running caller its
// lease. The exception is case 4 of PROTOCOL.md: a node dies with a grant that a new holder needs.
func (s *sim) checkOrderlyLoss(c *call, e *node.Event) {
	switch died := s.changes.died; {
	case !s.opt.Change.Orderly && !s.opt.Restart.Orderly || s.quiet || e.Loss == node.LossClosed:
	case died != 0 && died < c.acquired.add(s.opt.TTL/2) && c.acquired < died.add(s.opt.TTL*3/2):
		s.stats.LossesExcused++
	default:
		s.report(&Violation{Kind: "lost", Text: fmt.Sprintf("%s call %d has lost %s in an orderly change or restart: %v", c.who.name, c.id, c.lock, e.Loss)})
	}
}
