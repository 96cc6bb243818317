package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// served checks liveness. After the faults, every waiter must get its lock within a bound, and
// every holder must get its token and finish its updates of values.
type served struct {
	waiting  map[node.CallID]*call
	isExempt func(*process) bool // Reports whether a process is still partitioned or slow.
	excuse   func(Excuse) bool
	bound    node.Duration
	ttl      node.Duration
	since    moment  // When the faults ended, or never.
	longest  float64 // The longest wait since the faults ended, in lease TTLs.
}

func (s *served) waits(c *call) { s.waiting[c.id] = c }

// mayWait reports whether a call may last for as long as the faults do. A TryLock must end even at
// a node that reaches no quorum.
func (s *served) mayWait(c *call) bool {
	tries := c.try && !c.holds
	return s.isExempt(c.who) && !tries
}

// acquired records how long a call waited.
func (s *served) acquired(c *call) {
	if s.since != never && !s.isExempt(c.who) {
		s.longest = max(s.longest, float64(c.acquired.sub(max(c.started, s.since)))/float64(s.ttl))
	}
}

func (s *served) ends(c *call) { delete(s.waiting, c.id) }

// over reports whether all calls that must be served have ended.
func (s *served) over() bool {
	for _, c := range s.waiting {
		if !s.mayWait(c) {
			return false
		}
	}
	return len(s.waiting) == 0 || s.excuse(excusePartitionedWaiter)
}

// check reports the call with the lowest ID that has exceeded the bound. Choosing by ID keeps the
// report deterministic.
func (s *served) check(now moment) *Violation {
	var worst *call
	for _, c := range s.waiting {
		late := now.sub(max(c.started, s.since)) > s.bound
		if !late {
			continue
		}
		if s.mayWait(c) && s.excuse(excusePartitionedWaiter) {
			continue
		}
		if worst == nil || c.id < worst.id {
			worst = c
		}
	}
	if worst == nil {
		return nil
	}
	state := "waits"
	if worst.holds {
		state = fmt.Sprintf("holds since %s and wants a token (%v, has %d) and %d updates of values",
			seconds(node.Duration(worst.acquired)), worst.wantsToken, worst.token, len(worst.updates))
	}
	return &Violation{
		Kind: "served",
		At:   node.Duration(now),
		Text: fmt.Sprintf("%s call %d for %s, of %s, still %s",
			worst.who.name, worst.id, worst.lock, seconds(node.Duration(worst.started)), state),
	}
}

// checkMismatch checks that only a waiting call is warned of another limit, that it is warned only
// once by each process, and that both callers have a limit and the limits differ.
func (s *callers) checkMismatch(p *process, e *node.Event) {
	c := s.calls[e.Call]
	if c == nil || c.holds || c.warned || c.limit == 0 || e.Wait.Limit == 0 || c.limit == e.Wait.Limit {
		s.fail("%s reports without a reason: %s", p.name, describeEvent(e, p.now()))
		return
	}
	c.warned = true
}

// checkFailure checks that a call fails only if its caller cancels it, if its node closes, or with
// an excuse.
func (s *callers) checkFailure(c *call, e *node.Event) {
	switch {
	case c.canceled, e.Failure == node.FailClosed && c.who.closing:
	case c.try && e.Failure != node.FailClosed && s.excuse(excuseFailedTry):
	case e.Failure == node.FailMismatch && s.mismatched && s.now < s.healthySince() && s.excuse(excuseMismatch):
	case e.Failure == node.FailOverloaded && s.callsMayFillALimit(c) && s.excuse(excuseOverloaded):
	default:
		s.report(&Violation{
			Kind: "served",
			Text: fmt.Sprintf(
				"%s call %d for %s fails instead of waiting: %v", c.who.name, c.id, c.lock, e.Failure),
		})
	}
}

// callsMayFillALimit reports whether other calls can explain that c fails as overloaded. The limit
// of a node needs other calls of that node. A queue or a table is shared by all nodes, and a call
// stays in it until its Release has arrived or its session has ended.
func (s *callers) callsMayFillALimit(c *call) bool {
	limits := &s.opt.Limits
	shared := limits.Queue+limits.Locks > 0
	for _, other := range s.calls {
		own := limits.Calls > 0 && other.who == c.who
		competes := own || shared
		if other != c && competes {
			return true
		}
	}
	return shared && s.now.sub(s.lastEnded) < settleTime*s.opt.TTL
}
