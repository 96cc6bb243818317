package client

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file serves a caller that has an agent on its own host, but had to turn to a remote agent.

const (
	// localPause is the time between two attempts to reach the local agent.
	localPause = 250 * time.Millisecond
	// maxLocalPause limits the pause of a waiter whose local agent is ready, but keeps failing.
	maxLocalPause = time.Minute
)

// errLocalIsReady interrupts an acquire call at a remote agent.
var errLocalIsReady = errors.New("dmutex: the local agent is ready")

// moveTo makes an agent the receiver of the next acquire call.
func (a *acquisition) moveTo(to agent) {
	if local := slices.Contains(a.client.agents.locals(), to); local != a.local {
		a.local = local
		a.secret, a.otherSecret = a.otherSecret, a.secret
	}
	a.agent = to
	a.promoted = false
	a.wasted = 0
	a.movedAt = time.Now()
}

// sendOrMoveToLocal is like send. If the request waits at a remote agent and a local agent becomes
// ready, sendOrMoveToLocal moves the request there, and returns errLocalIsReady.
func (a *acquisition) sendOrMoveToLocal(
	ctx context.Context,
	request wire.AcquireRequest,
	response *wire.LeaseResponse,
) error {
	if a.local || a.pinned || a.promoted || request.WaitMS == 0 || !a.client.agents.hasSeveral() {
		return a.send(ctx, request, response)
	}
	polling, interrupt := context.WithCancelCause(ctx)
	ready := make(chan agent, 1)
	go func() {
		ready <- a.awaitLocal(polling)
		interrupt(errLocalIsReady)
	}()
	err := a.send(polling, request, response)
	interrupt(nil)
	local := <-ready
	if !errors.Is(err, errLocalIsReady) {
		return err
	}
	a.withdraw(ctx, a.agent, a.secret) // This releases the lock if the remote agent has just acquired it.
	a.secret = rand.Text()
	a.moveTo(local)
	a.failed = nil
	a.returnPause = min(2*max(a.returnPause, localPause), maxLocalPause)
	return err
}

// awaitLocal returns a local agent that is ready, or zero when ctx is done.
func (a *acquisition) awaitLocal(ctx context.Context) agent {
	backoff := time.Until(a.movedAt.Add(a.returnPause))
	for pause := max(backoff, localPause); async.Sleep(ctx, pause); pause = localPause {
		if ready, _ := a.client.firstReady(ctx, a.client.agents.locals()); ready != (agent{}) {
			return ready
		}
	}
	return agent{}
}
