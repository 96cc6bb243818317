package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/status"
)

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
// ForceUnlock blocks until the holder's node has confirmed, or until ctx ends. Repeating a recent
// successful call with the same leaseID succeeds again, so it is safe to retry.
//
// ForceUnlock returns [ErrNotHeld] if the lock is free or the lease has ended. It returns
// [ErrHolderSilent] if the holder's node does not answer, which includes the time in which that
// node restarts. The lease of a dead or partitioned node ends by itself,
// LeaseTTL × (1 + MaxClockDrift) after the members last heard from it. The other errors are
// [ErrInvalidName] and [ErrClosed].
func (n *Node) ForceUnlock(ctx context.Context, lock, leaseID, who string) (status.Forced, error) {
	err := errors.Join(checkName("lock name", lock, MaxLockNameBytes), checkName("who", who, MaxLabelBytes))
	if err == nil && leaseID == "" {
		leaseID, err = n.currentLease(ctx, lock)
	}
	if err != nil {
		return status.Forced{}, err
	}
	lease, ok := ident.ParseLease(leaseID)
	if !ok {
		return status.Forced{}, fmt.Errorf("%w: %q is not a lease ID: copy the ID from the list of the lock's holders",
			ErrInvalidName, leaseID)
	}
	forced := status.Forced{Lock: lock, Node: lease.Node, RequestID: lease.RequestID(), LeaseID: lease.String()}
	forced.Host, err = n.force(ctx, lock, lease, who)
	n.events.emit(Event{
		Kind: EventForced, Message: "requested a forced unlock",
		Lock: lock, RequestID: forced.RequestID, LeaseID: forced.LeaseID, Node: forced.Node, Host: forced.Host,
		By: who, Err: err,
	})
	if err != nil {
		return status.Forced{}, err
	}
	return forced, nil
}

// currentLease returns the ID of the lease that holds a lock.
func (n *Node) currentLease(ctx context.Context, name string) (string, error) {
	lock, err := n.InspectLock(ctx, name)
	switch {
	case err != nil && !errors.Is(err, ErrNoQuorum):
		return "", err
	case len(lock.Holders) > 1:
		return "", fmt.Errorf("%w: lock %q has %d holders: "+
			"inspect the lock, and give the ID of the lease to end, such as %s",
			ErrInvalidUse, name, len(lock.Holders), lock.Holders[0].LeaseID)
	case len(lock.Holders) == 1:
		return lock.Holders[0].LeaseID, nil
	case !lock.Available:
		return "", fmt.Errorf("%w: no answer from %s, and no other member knows the holder of %q",
			ErrHolderSilent, commas(lock.Missing), name)
	}
	return "", fmt.Errorf("%w: nobody holds %q", ErrNotHeld, name)
}

// force repeats the request to end a lease until the holder's node answers. It returns the
// holder's host.
func (n *Node) force(ctx context.Context, lock string, lease ident.Lease, who string) (string, error) {
	round := n.rounds.open(ctx, n.rounds.forces, n.stopped, int(n.voters.Load())+4)
	switch {
	case round == nil && ctx.Err() != nil:
		return "", n.holderSilent(ctx, lock)
	case round == nil:
		return "", n.closedError()
	}
	defer n.rounds.close(round)
	// The retries stay well below the members' rate limit for forced unlocks.
	retry := time.NewTicker(max(n.cfg.LeaseTTL/8, 100*time.Millisecond))
	defer retry.Stop()
	for {
		restarted := false
		if !n.step(func(l *loop) {
			restarted = l.core.Replaced(lease.Node, lease.Request.Incarnation)
			if !restarted {
				l.core.Force(l.now, round.number, lock, lease.Node, lease.Request, lease.Call, who)
			}
		}) {
			return "", n.closedError()
		}
		if restarted {
			return "", fmt.Errorf("%w: %q has restarted since, so its earlier leases have ended or will expire",
				ErrNotHeld, lease.Node)
		}
		select {
		case e := <-round.answers:
			if !e.Ended {
				return "", fmt.Errorf("%w: that lease of %q on %q has already ended", ErrNotHeld, lock, e.Peer)
			}
			return cmp.Or(e.Host, lease.Node), nil
		case <-retry.C:
		case <-ctx.Done():
			return "", n.holderSilent(ctx, lock)
		case <-n.stopped:
			return "", n.closedError()
		}
	}
}

func (n *Node) holderSilent(ctx context.Context, lock string) error {
	return fmt.Errorf("%w: if it is restarting, try again; if it is dead or partitioned, "+
		"its lease of %q ends by itself %v after the members last heard from it: %w",
		ErrHolderSilent, lock, n.cfg.startupWait(), contextError(ctx))
}
