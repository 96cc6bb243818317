package sim

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// holderLog checks that the members' logs of holders are true (R70):
//
//   - Each line names a lease that a caller has held, with the lock and the token of that lease.
//   - No member logs the end of a lease while its holder still relies on it.
type holderLog struct {
	*sim
	latest map[node.RequestID]*call // The latest lease of each request.
}

// check checks one line of a member's log.
func (s *holderLog) check(p *process, e *node.Event) {
	s.stats.HolderLines++
	holder := &e.Holders[0]
	c := s.latest[holder.ID]
	problem := ""
	switch {
	case c == nil || c.held != e.Lock || c.who.name != holder.Node:
		problem = "which has never held that lock"
	case e.Token != 0 && e.Token != cmp.Or(c.token, e.Token):
		problem = fmt.Sprintf("with the token %d instead of %d", e.Token, c.token)
	case e.Type == node.EventLeaseEnded && s.reliesOnLease(c):
		problem = fmt.Sprintf("as ended (%s), but call %d still holds it", e.Outcome.Reason, c.id)
	default:
		return
	}
	s.report(&Violation{
		Kind: "holder log",
		Text: fmt.Sprintf(
			"%s logs %s#%d as a holder of %s, %s", p.name, holder.Node, holder.ID.Counter, e.Lock, problem),
	})
}

func (s *holderLog) reliesOnLease(c *call) bool {
	return slices.Contains(s.exclusion.claims[c.claim.lock], c.claim) && c.claim.live(s.now)
}
