package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
	"github.com/treequorum/dmutex/node"
)

// firstActionRetry is the first pause before an action is repeated. The pause doubles up to an
// eighth of the pace, which stays well below the members' rate limit.
const firstActionRetry = 100 * time.Millisecond

// ForceUnlock ends a lease on any node of the cluster. The holder's node ends the lease with
// [LossForced] and releases the lock. The holder's program still has to stop by itself, as after
// any loss. Until it does, it can write to a resource that does not check fencing tokens.
//
// The leaseID selects the lease; take it from an inspection. If that lease has already ended, its
// successor is not affected. If leaseID is empty, ForceUnlock inspects the lock and ends the lease
// that it finds. If it finds several readers or several holders of a semaphore, it ends none of
// them and returns [ErrInvalidUse]. The who argument identifies the operator and the motive in 1 to
// 128 bytes, and is passed to the holder.
//
// A client can end only the leases of its own node, and gets [ErrNotPermitted] for any other lease.
//
// ForceUnlock blocks until the holder's node has confirmed, or until ctx ends. Repeating a recent
// successful call with the same leaseID succeeds again, so it is safe to retry.
//
// ForceUnlock returns [ErrNotHeld] if the lock is free or the lease has ended. It returns
// [ErrHolderSilent] if the holder's node does not answer, which includes the time in which that
// node restarts. The lease of a dead or partitioned node ends by itself when the members have not
// heard from it for its TTL × (1 + MaxClockDrift). The other errors are
// [ErrInvalidName], [ErrOverloaded] and [ErrClosed].
func (n *Node) ForceUnlock(ctx context.Context, lock, leaseID, who string) (wire.Forced, error) {
	lease, err := n.selectLease(ctx, lock, leaseID, who)
	if err != nil {
		return wire.Forced{}, err
	}
	forced := wire.Forced{Lock: lock, Node: lease.Node, RequestID: lease.RequestID(), LeaseID: lease.String()}
	forced.Host, err = n.actOnLease(ctx, lease, &node.Action{Kind: node.ActionForce, Lock: lock, Operator: who})
	n.events.emit(Event{
		Kind: EventForced, Message: "requested a forced unlock",
		Lock: lock, RequestID: forced.RequestID, LeaseID: forced.LeaseID, Node: forced.Node, Host: forced.Host,
		By: who, Err: err,
	})
	if err != nil {
		return wire.Forced{}, err
	}
	return forced, nil
}

// RequestStepDown asks the holder of a lease, on any node of the cluster, to finish its work and
// unlock. The holder learns of it from [Lease.StepDownRequested], and keeps the lock until it
// unlocks. The arguments lock, leaseID and who are those of [Node.ForceUnlock].
//
// If successor is not empty, it is the host of a waiter, as in [status.Caller]. That waiter
// first moves to the front of the queue, and then acquires the lock before any other caller. If it
// stops waiting or its node fails, the usual order applies. It keeps its new place even if the
// holder never unlocks. Both the holder and the waiter must be exclusive callers. A client
// cannot choose a successor, and gets [ErrNotPermitted].
//
// RequestStepDown blocks until the holder's node has confirmed the request, or until ctx ends. Use
// [Node.Watch] to wait for the next holder. It is safe to repeat the call with the same leaseID.
//
// If no caller waits on the successor's host, or if its node does not answer, RequestStepDown
// returns [ErrNoSuccessor] without asking the holder. Its other errors are those of ForceUnlock.
func (n *Node) RequestStepDown(ctx context.Context, lock, leaseID, who, successor string) error {
	if n.cfg.Client && successor != "" {
		return n.notPermitted("choose the next holder of a lock")
	}
	lease, err := n.selectLease(ctx, lock, leaseID, who)
	if err == nil && successor != "" {
		err = n.promote(ctx, lock, lease, successor)
	}
	if err != nil {
		return err
	}
	_, err = n.actOnLease(ctx, lease, &node.Action{Kind: node.ActionStepDown, Lock: lock, Operator: who, Successor: successor})
	return err
}

// selectLease validates the arguments of an operator, and returns the lease that they select.
func (n *Node) selectLease(ctx context.Context, lock, leaseID, who string) (ident.Lease, error) {
	err := errors.Join(checkName("lock name", lock, MaxLockNameBytes), checkName("who", who, MaxLabelBytes))
	if err == nil && leaseID == "" {
		leaseID, err = n.currentLease(ctx, lock)
	}
	if err != nil {
		return ident.Lease{}, err
	}
	lease, ok := ident.ParseLease(leaseID)
	if !ok {
		return ident.Lease{}, fmt.Errorf("%w: %q is not a lease ID: copy the ID from the list of the lock's holders",
			ErrInvalidName, leaseID)
	}
	if n.cfg.Client && lease.Node != n.cfg.Name { // The members would drop the action.
		return ident.Lease{}, n.notPermitted(fmt.Sprintf("end a lease of %q", lease.Node))
	}
	return lease, nil
}

// notPermitted returns the error for an action that this node may not perform as a client.
func (n *Node) notPermitted(action string) error {
	return fmt.Errorf(`%w: %q is a client, and only a member may %s: run "dmutex unlock" on a member's agent`,
		ErrNotPermitted, n.cfg.Name, action)
}

// currentLease returns the ID of the lease that holds a lock.
func (n *Node) currentLease(ctx context.Context, name string) (string, error) {
	lock, err := n.InspectLock(ctx, name)
	switch {
	case err != nil && !errors.Is(err, ErrNoQuorum):
		return "", err
	case len(lock.Holders) > 1:
		return "", fmt.Errorf("%w: lock %q has %d holders: "+
			"inspect the lock, and give the ID of the lease that you mean, such as %s",
			ErrInvalidUse, name, len(lock.Holders), lock.Holders[0].LeaseID)
	case len(lock.Holders) == 1:
		return lock.Holders[0].LeaseID, nil
	case !lock.Available:
		return "", fmt.Errorf("%w: no answer from %s, and no other member knows the holder of %q",
			ErrHolderSilent, commas(lock.Missing), name)
	}
	return "", fmt.Errorf("%w: nobody holds %q", ErrNotHeld, name)
}

// promote moves the first waiter on a host to the front of the queue, provided that the lease still
// holds the lock.
func (n *Node) promote(ctx context.Context, name string, lease ident.Lease, host string) error {
	if err := checkName("successor", host, MaxLabelBytes); err != nil {
		return err
	}
	lock, err := n.InspectLock(ctx, name)
	if err != nil {
		return err
	}
	if err := checkExclusiveHolder(&lock, lease); err != nil {
		return err
	}
	waiters := slices.DeleteFunc(slices.Clone(lock.Waiters), func(w status.Waiter) bool { return !w.Exclusive() })
	if i := slices.IndexFunc(waiters, func(w status.Waiter) bool { return w.Host == host }); i >= 0 {
		return n.promoteAt(ctx, name, &waiters[i], host)
	}
	// An inspection shows only the first callers of each node, so the nodes themselves must be asked.
	onePerNode := slices.CompactFunc(slices.Clone(waiters), func(a, b status.Waiter) bool { return a.Node == b.Node })
	for _, w := range onePerNode {
		limited, cancel := context.WithTimeout(ctx, n.ttl.get()/2)
		err := n.promoteAt(limited, name, &w, host)
		cancel()
		if !errors.Is(err, ErrNoSuccessor) || ctx.Err() != nil {
			return err
		}
	}
	return noCandidate(name, host, waiters)
}

// promoteAt promotes a caller on a host that waits through the same request as the waiter w.
func (n *Node) promoteAt(ctx context.Context, lock string, w *status.Waiter, host string) error {
	request, _ := ident.ParseLease(w.RequestID + ".0") // The inspection has formatted this ID.
	reply, err := n.act(ctx, &node.Action{
		Kind: node.ActionPromote, Lock: lock, Node: request.Node, ID: request.Request, Successor: host,
	})
	switch {
	case errors.Is(err, errUnanswered):
		return fmt.Errorf("%w: the node %[4]s has not confirmed that %[2]s is next for %[3]q: "+
			"check that this node runs and reaches the members: %[5]w", ErrNoSuccessor, host, lock, w.Node, contextError(ctx))
	case err == nil && !reply.Done:
		return fmt.Errorf("%w: the candidate on %s has just stopped waiting for %q", ErrNoSuccessor, host, lock)
	}
	return err
}

// noCandidate returns the error for a host on which no caller waits.
func noCandidate(lock, host string, waiters []status.Waiter) error {
	if len(waiters) == 0 {
		return fmt.Errorf("%w: no candidate waits for %q: start one on %s first", ErrNoSuccessor, lock, host)
	}
	var hosts []string
	for _, w := range waiters {
		hosts = append(hosts, w.Host)
	}
	slices.Sort(hosts)
	return fmt.Errorf("%w: no candidate on %s waits for %q: start one there, or choose one of %s",
		ErrNoSuccessor, host, lock, commas(slices.Compact(hosts)))
}

// checkExclusiveHolder returns an error unless the lease holds the lock exclusively, as far as the
// inspection shows.
func checkExclusiveHolder(lock *status.Lock, lease ident.Lease) error {
	i := slices.IndexFunc(lock.Holders, func(h status.Holder) bool {
		numbered := h.Confirmed && lease.Call != 0
		sameNumber := !numbered || h.LeaseID == lease.String()
		return h.RequestID == lease.RequestID() && sameNumber
	})
	switch {
	case i < 0:
		return leaseEnded(lock.Name, lease)
	case !lock.Holders[i].Exclusive():
		return fmt.Errorf("%w: %q is held as a shared lock or a semaphore, which has no single successor: omit the successor",
			ErrInvalidUse, lock.Name)
	}
	return nil
}

// actOnLease addresses an action to a lease, and performs it. It returns the holder's host.
func (n *Node) actOnLease(ctx context.Context, lease ident.Lease, a *node.Action) (string, error) {
	a.Node = lease.Node
	a.ID = lease.Request
	a.Lease = lease.Call
	reply, err := n.act(ctx, a)
	switch {
	case errors.Is(err, errUnanswered):
		return "", fmt.Errorf("%w: if it is restarting, try again; if it is dead or partitioned, "+
			"its lease of %q ends by itself %v after the members last heard from it: %w",
			ErrHolderSilent, a.Lock, n.cfg.startupWait(), contextError(ctx))
	case err != nil:
		return "", err
	case reply.Type == node.EventReplaced:
		return "", fmt.Errorf("%w: %q has restarted since, so its earlier leases have ended or will expire",
			ErrNotHeld, lease.Node)
	case !reply.Done:
		return "", leaseEnded(a.Lock, lease)
	}
	return cmp.Or(reply.Host, lease.Node), nil
}

func leaseEnded(lock string, lease ident.Lease) error {
	return fmt.Errorf("%w: that lease of %q on %q has already ended", ErrNotHeld, lock, lease.Node)
}

// errUnanswered means that the context ended before the node of an action had replied.
var errUnanswered = errors.New("dmutex: no reply")

// act repeats an action until its node replies. If another process has taken that node's name, the
// result has the type EventReplaced.
func (n *Node) act(ctx context.Context, a *node.Action) (node.Event, error) {
	round := n.rounds.open(ctx, n.rounds.actions, n.stopped, int(n.voters.Load())+4)
	switch {
	case round == nil && ctx.Err() != nil:
		return node.Event{}, errUnanswered
	case round == nil:
		return node.Event{}, n.closedError()
	}
	defer n.rounds.close(round)
	for pause := firstActionRetry; ; pause = max(pause, min(2*pause, n.ttl.pace()/8)) {
		replaced := false
		if !n.step(func(l *loop) {
			a.Time = cmp.Or(a.Time, l.core.Timestamp(l.now))
			replaced = l.core.Replaced(a.Node, a.ID.Incarnation)
			if !replaced {
				l.core.Act(l.now, round.number, a)
			}
		}) {
			return node.Event{}, n.closedError()
		}
		if replaced {
			return node.Event{Type: node.EventReplaced}, nil
		}
		if reply, err := n.awaitReply(ctx, round, a.Node, pause); reply.Type != 0 || err != nil {
			return reply, err
		}
	}
}

// awaitReply waits for the reply of the named node. It returns the zero event after the timeout.
// Other nodes' replies are ignored, because a client can make a member forward a reply of its own.
// A busy member prolongs the wait.
func (n *Node) awaitReply(ctx context.Context, round *round, from string, timeout time.Duration) (node.Event, error) {
	expired := time.After(timeout)
	var busy []string
	for {
		select {
		case reply := <-round.answers:
			if reply.Type == node.EventActionReply && reply.Peer == from {
				return reply, nil
			}
			if reply.Type == node.EventBusy && !slices.Contains(busy, reply.Peer) {
				busy = append(busy, reply.Peer)
				expired = time.After(n.jittered(timeout))
			}
		case <-expired:
			return node.Event{}, nil
		case <-ctx.Done():
			if len(busy) > 0 {
				return node.Event{}, overloadError(slices.Sorted(slices.Values(busy)), contextError(ctx))
			}
			return node.Event{}, errUnanswered
		case <-n.stopped:
			return node.Event{}, n.closedError()
		}
	}
}
