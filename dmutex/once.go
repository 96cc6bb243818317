package dmutex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/async"
)

// While somebody holds the lock NAME:done with the label "done", the work under the lock NAME is
// done: as a rule the node that did it. Only whoever holds NAME looks at it, and takes it. Who
// holds it by hand with that label says that the work is not to be done meanwhile.
const (
	DoneSuffix = ":done"
	DoneLabel  = "done"
)

// MaxOnceNameBytes is the longest name of a lock for [Node.DoOnce].
const MaxOnceNameBytes = MaxLockNameBytes - len(DoneSuffix)

// ErrNotMarked means that the work was not recorded as done, so another node may repeat it.
var ErrNotMarked = errors.New("dmutex: the work was not recorded as done, so another node may do it again")

// DoOnce is [Node.Do] for a schedule that several nodes follow, such as a nightly report that one
// of them is to write. It is not for work that can be needed again at any time, such as a
// failover: for that use Do, and look under the lock whether there is still work to do.
//
// It does not call f when one that was begun under this lock within w, on any node, has succeeded.
// Choose w a little shorter than the time between two runs. However short it is, f does not run
// again in the first 2 x LeaseTTL after its end. ran says whether f was called. When f fails, or
// its node dies, the next one in line does it again, so f must be safe to run again.
//
// The node that did the work remembers it, by the lock NAME:done, for w from the call of f. After
// the end of f it does so for at least w or a minute, whichever is shorter, and 2 x LeaseTTL, so
// that all who are in line find it. While that node lives and is connected, the work is done
// once, also across a restart with [Config].StateDir. When it stays closed, dies, stands still or
// is cut off, others remember it for LeaseTTL; whoever asks after that does it again. So a program
// that ends soon after should leave this to an agent (dmutex lock --once).
//
// The error is that of f, or of Do. ErrNotMarked means that f returned nil, but the work does not
// count as done. That happens if ctx ended before f returned, because f may have stopped early. It
// also happens if the lock was lost, or if no quorum recorded the result. The name has at most
// [MaxOnceNameBytes].
func (n *Node) DoOnce(ctx context.Context, name string, w time.Duration, f func(ctx context.Context) error, opts ...Option) (ran bool, err error) {
	if err := checkName("lock name", name, MaxOnceNameBytes); err != nil {
		return false, err
	}
	err = n.Do(ctx, name, func(held context.Context) error {
		lease, _ := LeaseFrom(held)
		if done, err := lease.wasDone(held); done || err != nil {
			return err
		}
		began := n.now()
		ran = true
		if err := f(held); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: the context ended before the function returned: %w", ErrNotMarked, contextError(ctx))
		}
		return lease.markDone(w, time.Duration(n.now().Sub(began)))
	}, opts...)
	return ran, err
}

// errDone ends the wait for a lock that says that the work is done.
var errDone = errors.New("done")

// wasDone reports whether the work under this lock is marked as done, see markDone. It
// takes about two round trips. When members do not answer, or somebody has the lock NAME:done
// for another reason, it waits until ctx or the lease ends, and returns an error then; the
// [OnWaiting] of the call that got the lease is told why.
func (l *Lease) wasDone(ctx context.Context) (bool, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer context.AfterFunc(l.Context(), func() { stop(l.endError()) })()
	mark := l.node.Mutex(l.name+DoneSuffix, WithLabel("looks whether it is done"), OnWaiting(func(w status.Waiting) {
		switch {
		case w.Label == DoneLabel:
			stop(errDone)
		case l.onWaiting != nil:
			l.onWaiting(w)
		}
	}))
	free, err := mark.Lock(ctx)
	if err == nil {
		_ = free.Unlock() // lost already is as good
	}
	if errors.Is(err, errDone) {
		return true, nil
	}
	return false, err
}

// markDone marks the work under this lock, which took so long, as done within w, see
// [Node.DoOnce], which does all of this. Call it before Unlock. It returns once that is
// sure, after a round trip as a rule, or with ErrNotMarked when the lease is lost before, or
// after 2 x LeaseTTL: then the node still marks it as soon as it can. What ended when the
// lock was lost already is not marked. A second call, also after a claim, only waits for the first.
func (l *Lease) markDone(w, took time.Duration) error {
	if !l.isHeld() {
		return fmt.Errorf("%w: %w", ErrNotMarked, l.endError())
	}
	var marked <-chan struct{}
	atLeast := 2*l.node.cfg.LeaseTTL + min(max(0, w), time.Minute)
	if !l.node.step(func(loop *loop) {
		marked = loop.mark(&marker{Lock: l.name + DoneSuffix, Hold: l.ID(), Since: loop.now, Until: loop.after(max(w-took, atLeast))})
	}) {
		return fmt.Errorf("%w: %w", ErrNotMarked, l.node.closedError())
	}
	timer := time.NewTimer(2 * l.node.cfg.LeaseTTL)
	defer timer.Stop()
	select {
	case <-marked:
		return nil
	case <-l.ended:
		return fmt.Errorf("%w: %w", ErrNotMarked, l.endError())
	case <-timer.C:
		return fmt.Errorf("%w: somebody else has the lock %q", ErrNotMarked, l.name+DoneSuffix)
	}
}

// marker holds the lock that says that some work is done.
type marker struct {
	Lock  string       `json:"lock"`
	Hold  string       `json:"hold"`  // under which the work was done
	Since node.Instant `json:"since"` // when it was done
	Until node.Instant `json:"until"`

	node   *Node
	marked func()        // others know it
	known  chan struct{} // closed by marked
}

// run holds the lock until its time is over, or somebody ends the hold by force. After a loss it
// takes it again. When another node did the work, too, it waits behind that: its time may end
// later.
func (m *marker) run() {
	mutex := m.node.Mutex(m.Lock, WithLabel(DoneLabel), withTicket(fmt.Sprint(m.Since, m.Until)), WithLongHold(), OnWaiting(func(w status.Waiting) {
		if w.Label == DoneLabel {
			m.marked()
		}
	}))
	for m.left() > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), m.left())
		lease, err := mutex.Lock(ctx)
		cancel()
		if err != nil { // it is overloaded, or closing
			if async.Wait(m.node.cfg.LeaseTTL/4, m.node.stopped) {
				return
			}
			continue
		}
		if lease.detach(m.Since, m.left()) == nil {
			m.marked()
		}
		<-lease.ended
		if lost, ok := errors.AsType[*LostError](lease.endError()); !ok || lost.Reason != LossExpired && lost.Reason != LossPartitioned {
			return
		}
	}
}

func (m *marker) left() time.Duration { return time.Duration(m.Until.Sub(m.node.now())) }
