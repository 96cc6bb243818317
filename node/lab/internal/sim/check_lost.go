package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// checkLost checks that no lease expires on a healthy cluster, or during an orderly membership
// change or restart.
func (s *callers) checkLost(c *call, e *node.Event) {
	if e.Loss != node.LossExpired && e.Loss != node.LossPartitioned {
		return // checkLoss covers the other reasons.
	}
	orderlyRun := s.opt.Change.Orderly || s.opt.Restart.Orderly
	orderly := orderlyRun && !s.quiet
	outlastsShortTTL := s.opt.Change.Orderly || c.who.began > c.acquired
	switch {
	case !orderly && s.opt.hasFaults() && c.acquired < s.healthySince() && s.excuse(excuseLossInFaults):
	case orderly && c.ttl != 0 && outlastsShortTTL && s.excuse(excuseShortLease):
	default:
		s.report(&Violation{
			Kind: "lost",
			Text: fmt.Sprintf(
				"%s call %d has lost %s although no fault explains that: %v", c.who.name, c.id, c.lock, e.Loss),
		})
	}
}

// healthySince returns when the cluster had recovered from its last fault, or never if a fault
// persists.
func (s *callers) healthySince() moment {
	if !s.quiet || s.repair.active || s.half || s.pairsRun() {
		return never
	}
	return max(s.quietAt, s.pairEnded, s.repairedAt).add(settledAfter * s.opt.TTL)
}
