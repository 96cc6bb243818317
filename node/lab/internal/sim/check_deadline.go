package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// promise is the highest deadline that a node has reported for one lease.
type promise struct {
	call     node.CallID
	request  node.RequestID
	deadline node.Instant
}

// promises checks invariant I5 for one machine: a lease is neither lost nor released before the
// highest deadline that was reported for it. A promise outlives the process that made it, because
// the holder may outlive that process too.
type promises []promise

// checkPromises checks the output of one step of a core. The events come first, because the Release
// of a forced lease is in the same output as the event that ends its promise.
func (p *process) checkPromises(out *node.Output) {
	for i := range out.Events {
		switch e := &out.Events[i]; e.Type {
		case node.EventAcquired:
			p.promises = append(p.promises, promise{e.Call, e.ID, e.Deadline})
		case node.EventLost:
			p.checkLoss(e)
		default:
		}
	}
	if len(p.promises) == 0 {
		return
	}
	now := p.now()
	p.promises = slices.DeleteFunc(p.promises, func(x promise) bool { return x.deadline <= now })
	for i := range out.Messages {
		for _, x := range p.promises {
			if m := &out.Messages[i]; releases(m, x.request) {
				p.brokePromise(x, fmt.Sprintf("sends %v to %s", m.Type, m.To))
			}
		}
	}
}

// releases reports whether a message makes a member revoke its grant for a request.
func releases(m *node.Message, request node.RequestID) bool {
	switch m.Type {
	case node.MsgRelease:
		return m.ID == request
	case node.MsgValidateReply:
		return m.ID == request && m.State == node.StateEnded
	case node.MsgGoodbye:
		return m.FromIncarnation == request.Incarnation
	default:
		return false
	}
}

// reportedDeadline records a deadline that the core has reported for a lease.
func (p *process) reportedDeadline(call node.CallID, deadline node.Instant) {
	for i := range p.promises {
		if x := &p.promises[i]; x.call == call {
			x.deadline = max(x.deadline, deadline)
		}
	}
}

// checkLoss checks that a lease does not expire early.
func (p *process) checkLoss(e *node.Event) {
	switch e.Loss {
	case node.LossForced, node.LossClosed:
		// An operator ended the lease, or the holder closed its own node.
		if p.mayEndEarly(e) && p.sim.excuse(excuseEarlyEnd) {
			p.endPromise(e.Call)
		}
	case node.LossReplaced:
		// The node stops and notifies its holders at once (R30). The holders may still work until
		// their reported deadlines, so the node must not release the lock.
		if p.closing && p.sim.excuse(excuseDuplicateLoss) {
			return
		}
	case node.LossExpired, node.LossPartitioned:
	}
	for _, x := range p.promises {
		if x.call == e.Call && p.now() < x.deadline {
			p.brokePromise(x, "reports the lease as lost")
		}
	}
}

// endPromise stops checking that a lease lasts until its reported deadline. It is for leases that
// may legitimately end early.
func (p *process) endPromise(call node.CallID) {
	p.promises = slices.DeleteFunc(p.promises, func(x promise) bool { return x.call == call })
}

func (p *process) brokePromise(x promise, how string) {
	p.sim.report(&Violation{
		Kind: "deadline",
		Text: fmt.Sprintf(
			"%s %s at %d, but it promised call %d the deadline %d", p.name, how, p.now(), x.call, x.deadline),
	})
}
