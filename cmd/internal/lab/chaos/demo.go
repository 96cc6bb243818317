package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/x/async"
)

// DemoLock is the name of the lock for which the workers of [Demo] compete.
const DemoLock = "demo"

// DemoOptions configures [Demo]. For and TTL have the same meaning as in [Options].
type DemoOptions struct {
	For time.Duration
	TTL time.Duration
}

// EventKind says what an [Event] reports.
type EventKind int

// The kinds of events.
const (
	Started   EventKind = iota // All members can grant the lock, and the workers start.
	Requested                  // The node's worker calls Acquire. The call fails if the node is dead.
	Acquired                   // The node's worker has acquired the lock.
	Granted                    // The node has reported the members that granted its lease.
	Released                   // The node's worker has stopped working under its lease.
	Killed                     // The node is about to be killed.
	Restarted                  // The node responds again.
)

// Event is something that [Demo] has observed.
type Event struct {
	Kind EventKind
	// At is the time since the start of the fault phase.
	At time.Duration
	// Node is the node that the event concerns. It is empty for Started.
	Node string
	// Members lists the members that granted the lease. It is only set for Granted.
	Members []string
	// Tree is the quorum tree of the lock in preorder. It is only set for Started.
	Tree []status.TreeMember
}

// Validate checks that the options suit a cluster of the given size.
func (o *DemoOptions) Validate(nodes int) error {
	// The node that is killed first must be able to grant locks again before the second node is
	// killed.
	shortest := 6 * o.TTL
	longest := 10 * time.Minute
	err := validateSize(nodes)
	if o.For < shortest || o.For > longest {
		err = errors.Join(err, fmt.Errorf("a demo of %v is not supported: choose %v to %v", o.For, shortest, longest))
	}
	return err
}

// Demo is a preset of [Run] for people to watch. One worker on each node competes for [DemoLock].
// Demo first kills and restarts the holder's node, and then the root of the lock's quorum tree. It
// passes the events of the fault phase to observe, one at a time, and the workers wait for each
// call.
//
// The verdict covers mutual exclusion, fencing tokens and recovery. Demo never pauses or measures a
// process and injects no network faults, so it works on every operating system.
func Demo(ctx context.Context, target Target, o DemoOptions, observe func(Event)) (*Report, error) {
	nodes := target.Nodes()
	if err := o.Validate(len(nodes)); err != nil {
		return nil, err
	}
	plan := &Plan{
		TTL:   o.TTL,
		For:   o.For,
		Nodes: nodes,
		Faults: []Fault{
			{Kind: Kill, At: o.For / 5, For: o.For / 6, Nodes: nodes[0:1], Prefer: preferHolder},
			{Kind: Kill, At: o.For * 2 / 3, For: o.For / 6, Nodes: nodes[1:2], Prefer: preferRoot},
		},
	}
	r := newRun(target, Options{For: o.For, TTL: o.TTL, Workers: 1, Locks: 1}, plan, []string{DemoLock})
	// The leases stay below a third of the lease TTL, after which a holder would collect the grants
	// of all members instead of one path.
	r.faultPhase = turns{run: r, length: o.TTL * 3 / 10, observe: observe}
	return r.execute(ctx)
}

// turns is the pacing of [Demo]: the workers hold the lock one after the other, for equal times.
type turns struct {
	run     *run
	length  time.Duration // How long each worker holds the lock.
	observe func(Event)   // It may be nil.
}

// startTime waits for the members, because a request that meets a member in its startup wait
// spreads beyond one path of the tree.
func (t turns) startTime(ctx context.Context) (time.Duration, error) {
	err := t.run.target.AwaitMembers(ctx, DemoLock)
	return t.run.target.Now(), err
}

// awaitFirstTurn makes the first workers line up in order during the first lease.
func (t turns) awaitFirstTurn(ctx context.Context, w *worker) {
	inOrder := t.length * time.Duration(w.number) / time.Duration(len(t.run.workers))
	async.Sleep(ctx, max(inOrder, t.untilTurn(w, w.number)))
}

func (turns) cancels(*worker) bool { return false }

func (t turns) workTime(*worker) time.Duration { return t.length }

func (t turns) restTime(w *worker) time.Duration {
	return max(t.length/2, t.untilTurn(w, len(t.run.workers)-1))
}

// untilTurn chooses when a worker requests the lock, if the given number of leases precede its
// turn. The worker waits for one or two of them. After a longer wait, its node would ask a majority
// of the members instead of one path. The pause ends with the faults at the latest.
func (t turns) untilTurn(w *worker, leases int) time.Duration {
	pause := t.length*time.Duration(leases) - w.between(t.length, 2*t.length)
	return min(pause, t.run.For-t.run.elapsed())
}

func (t turns) notify(e Event) {
	if t.observe == nil {
		return
	}
	t.run.locked(func() {
		e.At = t.run.elapsed()
		t.observe(e)
	})
}

// notifyOfGrants asks the node which members have granted its lease. If the node does not answer,
// for example because it was killed, there is no event.
func (t turns) notifyOfGrants(ctx context.Context, node, lock string) {
	if t.observe == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, t.length)
	defer cancel()
	if members, err := t.run.target.Grants(ctx, node, lock); err == nil {
		t.run.notify(Event{Kind: Granted, Node: node, Members: members})
	}
}
