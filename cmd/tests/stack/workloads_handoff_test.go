//go:build linux

package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// leaderLock is the lock for which candidates campaign.
const leaderLock = "leader"

// campaign leads until an operator asks it to step down, and then takes its time to clean up.
// Meanwhile, the caller acts as an operator too.
func campaign(c *caller) {
	var operator sync.WaitGroup
	defer operator.Wait()
	if c.oneIn(2) {
		other := *c
		other.random = c.fork()
		operator.Go(func() { handOff(&other) })
	}
	patience := c.patience
	c.patience = 4 * ttl
	h, lease := c.lock(leaderLock, c.options())
	c.patience = patience
	if h == nil {
		return
	}
	select {
	case <-lease.StepDownRequested():
	case <-lease.Context().Done():
	case <-time.After(c.between(ttl/2, 2*ttl)):
	}
	c.hold(h, lease, nil)
}

// handOffWithoutFaults lets all callers campaign in the healed cluster, in which each handoff must
// reach its successor.
func (sim *simulation) handOffWithoutFaults() {
	if !sim.enables("leaders") {
		return
	}
	sim.notef("PHASE handoffs without faults")
	sim.agents[0].askEarlierLease()
	end := time.Now().Add(2 * ttl)
	var callers sync.WaitGroup
	for _, c := range sim.callers {
		callers.Go(func() {
			c.start()
			defer c.client.Close()
			for time.Now().Before(end) {
				time.Sleep(c.between(10*time.Millisecond, time.Second))
				campaign(c)
			}
		})
	}
	callers.Wait()
}

// askEarlierLease lets a lock pass between two calls at one agent, whose leases then belong to one
// request. It asks the first lease to step down after it has ended.
func (a *agent) askEarlierLease() {
	const name = "passed on"
	c := a.newLocalCaller("regular")
	defer c.client.Close()
	opts := client.Options{MaxWait: ttl}
	first := c.mustLock(name, opts)
	if first == nil {
		return
	}
	h := c.adopt(first, opts)
	var holder sync.WaitGroup
	holder.Go(func() {
		time.Sleep(ttl / 10) // The second call joins the queue.
		c.unlock(h, first)
	})
	second := c.mustLock(name, opts)
	holder.Wait()
	if second == nil {
		return
	}
	defer c.unlock(c.adopt(second, opts), second)
	c.leases.noteStepDown(first.ID())
	if c.client.RequestStepDown(c.ctx, name, first.ID(), c.name, "") == nil {
		c.foundf("handoff: a lease that has ended is asked to step down", "%s", first.ID())
	}
}

// handOff asks the holder of a lock to step down, often in favor of a waiter. It sometimes names an
// earlier lease.
func handOff(c *caller) {
	time.Sleep(c.between(ttl/30, ttl))
	name := pick(c.random, leaderLock, leaderLock, leaderLock, c.hotName())
	c.patience = max(c.patience, ttl)
	_ = c.call("hands off "+name, func(ctx context.Context) error {
		lock, err := c.client.InspectLock(ctx, name)
		if len(lock.Holders) == 0 {
			return err
		}
		request := wire.StepDownRequest{LeaseID: lock.Holders[0].LeaseID}
		if h := c.leases.latest(name); h != nil && c.oneIn(4) {
			request.LeaseID = h.id
			time.Sleep(c.between(time.Millisecond, ttl/2))
		}
		exclusive := !lock.Holders[0].Shared
		if len(lock.Waiters) > 0 && exclusive && !c.oneIn(4) {
			request.Successor = pick(c.random, lock.Waiters...).Host
		}
		c.notef("%s asks %s to step down from %s for %q", c.name, request.LeaseID, name, request.Successor)
		c.leases.noteStepDown(request.LeaseID)
		defer c.handoffs.begin(name, c.name, request.Successor)()
		err = c.client.RequestStepDown(ctx, name, request.LeaseID, c.name, request.Successor)
		c.checkPermitted(err)
		if err == nil {
			c.checkDelivery(name, request.LeaseID)
		}
		return err
	})
}

// checkDelivery checks that a confirmed request reaches the caller that has the lease.
func (c *caller) checkDelivery(name, id string) {
	h := c.leases.latest(name)
	if h == nil || h.id != id || h.stepDown == nil {
		return
	}
	time.AfterFunc(ttl/3, func() {
		calm := c.nemesis.danger(h.caller.name, h.agent.name) == 0
		if calm && h.believes() && !async.IsClosed(h.killed) && !async.IsClosed(h.stepDown) {
			c.foundf("handoff: the holder does not learn of the request", "%s of %s", id, h.caller.name)
		}
	})
}

// handoffChecker checks that the chosen successor is the next holder. That is promised without
// faults, while the successor waits and no other operator interferes.
type handoffChecker struct {
	*simulation

	mu       sync.Mutex
	attempts []*handoffAttempt
}

// handoffAttempt is one call of RequestStepDown.
type handoffAttempt struct {
	lock, operator, successor string
	began                     time.Time
	ended                     time.Time // It is zero while the call is in progress.
	delivered                 bool      // The holder's node has the request.
	void                      bool      // Nothing is promised any more.
}

// begin records the start of a call, and returns the function that records its end.
func (k *handoffChecker) begin(lock, operator, successor string) (end func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	attempt := &handoffAttempt{lock: lock, operator: operator, successor: successor, began: time.Now()}
	for _, other := range k.attempts {
		if other.lock == lock {
			other.void = true
			inFlight := other.ended.IsZero() || time.Since(other.ended) < ttl/10
			attempt.void = attempt.void || inFlight
		}
	}
	k.attempts = append(k.attempts, attempt)
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		attempt.ended = time.Now()
	}
}

// observe receives the events of all nodes.
func (k *handoffChecker) observe(e status.Event) {
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.IndexFunc(k.attempts, func(a *handoffAttempt) bool { return a.lock == e.Lock && !a.void })
	if i < 0 {
		return
	}
	switch a := k.attempts[i]; {
	case e.Kind == status.EventStepDown:
		a.delivered = e.By == a.operator && a.successor != ""
	case e.Kind == status.EventFailed && e.Host == a.successor, e.Kind == status.EventLost:
		a.void = true
	case e.Kind == status.EventAcquired:
		a.void = true
		k.checkSuccessor(a, e.Host)
	}
}

func (k *handoffChecker) checkSuccessor(a *handoffAttempt, host string) {
	if !a.delivered || k.nemesis.dangerSince(a.began, append(k.nodesBesides(nil), a.successor)...) > 0 {
		return
	}
	k.notef("HANDOFF of %s to %s is complete", a.lock, host)
	if host != a.successor {
		k.foundf("handoff: another caller is next", "%s went to %s instead of %s", a.lock, host, a.successor)
	}
}

// noteStepDown records the ID in a call of RequestStepDown.
func (k *leaseChecker) noteStepDown(id string) {
	defer k.lock()()
	k.named["step down "+id] = true
}

// checkStepDown checks that a request to step down reaches only the lease that it names.
func (k *leaseChecker) checkStepDown(e status.Event) {
	isFirst := cmp.Or(k.first[e.RequestID], e.LeaseID) == e.LeaseID
	byRequest := isFirst && k.named[fmt.Sprint("step down ", e.RequestID, ".0")]
	if !k.named["step down "+e.LeaseID] && !byRequest {
		k.foundf("handoff: a request reaches a later lease", "%s by %s", e.LeaseID, e.By)
	}
}
