package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Init founds a new cluster whose voters are the peers. Call it once in the life of a cluster, on
// any one member. It blocks until this node knows a cluster, whether that is new or not, and then
// returns nil. [Node.Ready] may follow a moment later.
//
// A cluster is founded only if all peers run with the same Peers and with empty state directories,
// and have finished their startup wait. Concurrent calls, on one member or on several, found the
// same cluster. A client only waits for the cluster. Members without a state directory need no
// Init, and it returns at once.
//
// The node begins a founding only while a call runs, and never after the deadline of its ctx.
// A founding that has begun may complete later. If ctx ends first, the error matches ctx's error
// and says what is missing. It is a [NoQuorumError], or matches [ErrConfigMismatch] or
// [ErrOverloaded]. The only other error is [ErrClosed].
//
// Call Init only at a person's request, for example behind a flag for the first start. A program
// that always calls it founds a second cluster whenever all members have lost their state
// directories. That cluster has no values, and runs the jobs of [Mutex.DoOnce] again.
func (n *Node) Init(ctx context.Context) error {
	call := initCall{ctx: ctx, result: make(chan error, 1)}
	n.step(func(l *loop) {
		l.inits = append(l.inits, call)
		l.followInits()
	})
	select {
	case err := <-call.result:
		return err
	case <-ctx.Done():
		n.step((*loop).followInits)
	case <-n.stopped:
	}
	select {
	case err := <-call.result:
		return err
	default:
		return n.closedError()
	}
}

// initCall is a running call of [Node.Init].
type initCall struct {
	ctx    context.Context //nolint:containedctx // Each step checks whether the call has ended.
	result chan error
}

// contextError returns an error if the context of the call has ended. It reads the deadline itself,
// because the timer of a context is late after a pause of the process.
func (c initCall) contextError() error {
	if deadline, ok := c.ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return cmp.Or(contextError(c.ctx), context.DeadlineExceeded)
	}
	return contextError(c.ctx)
}

// followInits completes the calls of Init that are over. The core may found a cluster only while
// some call remains.
func (l *loop) followInits() {
	l.inits = slices.DeleteFunc(l.inits, l.completeInit)
	if founding := len(l.inits) > 0 && !l.node.cfg.isClient(); founding != l.founding {
		l.founding = founding
		l.core.SetFounding(l.now, founding)
	}
}

// completeInit delivers the result of a call that is over, and reports whether it was over.
func (l *loop) completeInit(c initCall) bool {
	switch cause := c.contextError(); {
	case l.node.isClosing():
		c.result <- ErrClosed
	case l.core.Configuration() != nil:
		c.result <- nil
	case cause != nil:
		c.result <- l.initError(cause)
	default:
		return false
	}
	return true
}

// initError explains why this node knows no cluster yet.
func (l *loop) initError(cause error) error {
	s := l.diagnosedStatus()
	s.Starting = false // The other members matter more than this node's own startup wait.
	err := cmp.Or(l.node.quorumError(&s), ErrNoQuorum)
	if tooFew, ok := errors.AsType[*NoQuorumError](err); ok {
		tooFew.cause = cause
		return tooFew
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// initAdvice returns the advice for an operator if this node finds no cluster and is not founding
// one. Otherwise it returns an empty string.
//
// The advice asks for Init only if all members answer without a cluster, because a silent member
// may know the cluster.
func (l *loop) initAdvice(s *node.Status) string {
	if s.Membership.Version > 0 || len(s.Membership.Conflicts) > 0 || l.founding {
		return ""
	}
	var silent []string
	for i := range s.Peers {
		switch p := &s.Peers[i]; {
		case p.Mismatch || l.node.isRefused(p.Name):
			return "" // The member may well belong to a cluster.
		case !p.Self && !p.Starting: // A member without a cluster answers that it is starting.
			silent = append(silent, p.Name)
		}
	}
	heardByClient := l.node.cfg.isClient() && len(silent) < len(s.Peers)
	switch {
	case len(silent) == 0:
		return `the cluster waits for "dmutex init": run it on one member if this is the first start; ` +
			`if the cluster has existed before, restore a backup or use "dmutex recover" instead`
	case s.Membership.NeedsFounding || heardByClient:
		return "this node needs " + commas(silent) + " to find its cluster; " +
			`only if the cluster is new, it waits for "dmutex init" once all members run`
	}
	return ""
}
