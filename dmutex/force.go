package dmutex

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/node"
)

// ErrHolderSilent says that the node of a holder did not confirm that a hold ended.
var ErrHolderSilent = errors.New("dmutex: the holder's node does not answer")

// Forced reports a hold that was ended.
type Forced struct {
	Lock string
	Node string // whose hold it was
	ID   string // of the request, as Lease.ID there
	Hold string // which one
}

// ForceOption narrows what ForceUnlock does.
type ForceOption func(*forceOptions)

type forceOptions struct{ hold *string } // nil: whichever there is

// IfHold limits ForceUnlock to one hold, given by [Holder].Hold of an inspection. If that
// hold is already over, the next one is left alone. ForceUnlock then does not look up the
// holder first. An empty or malformed name is ErrInvalidName.
//
// The name ends in .0 when only members reported the holder (KnownFromMembers). It then
// stands for whichever hold the node has by that request, which callers of that node share.
// [Node.Inspect] knows no more than that of clients; [Node.InspectLock] asks them.
func IfHold(hold string) ForceOption { return func(o *forceOptions) { o.hold = &hold } }

// ForceUnlock has the holder of a lock end its hold: its lease is lost, reason
// LossForced, as soon as its node hears of it, and the lock goes to whoever waits. It
// takes no lock away: the holder's program must stop by itself, as after any loss, and
// until it has it may still write to a resource that does not check tokens. who says
// for people who wants it and why, 1 to 128 bytes; the holder is told.
//
// A hold that was ended by force recently counts as ended when it is named again: whoever
// got no answer may ask once more.
//
// While the holder's node restarts, and until its caller is back, there is no answer: nobody could tell the holder.
//
// Without IfHold it looks first who has the lock, and ends that hold and no other. It
// blocks until the holder's node has confirmed or ctx ends; four are under way at a node at
// a time, others wait. Errors: ErrNotHeld when nobody has the lock, or that hold is over;
// ErrHolderSilent, with ctx's error, when the holder's node did not answer: if it is gone or
// cut off, the hold ends by itself, at the latest LeaseTTL x (1 + MaxClockDrift) after its
// members last heard of it; ErrInvalidName and ErrClosed.
func (n *Node) ForceUnlock(ctx context.Context, name, who string, opts ...ForceOption) (Forced, error) {
	if err := errors.Join(checkText("lock name", name, MaxLockNameBytes), checkText("who", who, MaxLabelBytes)); err != nil {
		return Forced{}, err
	}
	var o forceOptions
	for _, opt := range opts {
		opt(&o)
	}
	if o.hold == nil {
		info, err := n.InspectLock(ctx, name)
		switch {
		case err != nil && !errors.Is(err, ErrNoQuorum):
			return Forced{}, err
		case info.Holder == nil && !info.Obtainable:
			return Forced{}, fmt.Errorf("%w: no answer from %v, and nobody else knows who has %q", ErrHolderSilent, info.Missing, name)
		case info.Holder == nil:
			return Forced{}, fmt.Errorf("%w: nobody has %q", ErrNotHeld, name)
		}
		o.hold = &info.Holder.Hold
	}
	h, err := parseHold(*o.hold)
	if err != nil {
		return Forced{}, err
	}
	forced, err := n.force(ctx, name, who, h)
	send(n.events, nil, n.events.to.Forced, func(at time.Time) ForcedEvent {
		return ForcedEvent{Time: at, Lock: name, ID: h.request(), Hold: h.String(), Node: forced.Node, Who: who, Err: err}
	})
	return forced, err
}

// force names the hold again and again until its node has answered.
func (n *Node) force(ctx context.Context, name, who string, h hold) (Forced, error) {
	round, answers, ok := n.rounds.open(ctx, n.rounds.forces, n.stopping, int(n.members.Load())+4)
	if !ok {
		if ctx.Err() != nil {
			return Forced{}, n.silent(ctx, name)
		}
		return Forced{}, n.closedError()
	}
	defer n.rounds.close(round, n.rounds.forces)
	again := time.NewTicker(max(n.cfg.LeaseTTL/8, 100*time.Millisecond)) // well below what a member answers
	defer again.Stop()
	for {
		replaced := false
		if !n.step(func(core *node.Node, now node.Instant) {
			if replaced = core.Replaced(h.node, h.id.Incarnation); !replaced {
				core.Force(now, round, name, h.node, h.id, h.lease, who)
			}
		}) {
			return Forced{}, n.closedError()
		}
		if replaced {
			return Forced{}, fmt.Errorf("%w: %q was started again since, and what it held before is over, or ends by itself", ErrNotHeld, h.node)
		}
		select {
		case e := <-answers:
			if !e.Ended {
				return Forced{}, fmt.Errorf("%w: that hold of %q by %q is over", ErrNotHeld, name, e.Peer)
			}
			return Forced{Lock: name, Node: e.Peer, ID: h.request(), Hold: h.String()}, nil
		case <-again.C:
		case <-ctx.Done():
			return Forced{}, n.silent(ctx, name)
		case <-n.stopping:
			return Forced{}, n.closedError()
		}
	}
}

func (n *Node) silent(ctx context.Context, name string) error {
	return fmt.Errorf("%w: if it is restarting, ask again; if it is gone or cut off, its hold of %q ends by itself %v after its members last heard of it: %w",
		ErrHolderSilent, name, n.cfg.quarantine(), contextError(ctx))
}

// requestName writes a request's id in its one form, the same on all nodes, in their logs,
// events and inspections: NODE.START.RANDOM.COUNTER, the last three hexadecimal. It is
// never used again.
func requestName(of string, id node.RequestID) string {
	if id.IsZero() {
		return ""
	}
	text := fmt.Sprintf("%x.%x.%x", id.Incarnation.Start, id.Incarnation.Random, id.Counter)
	if of != "" {
		text = of + "." + text
	}
	return text
}

// hold names one hold of a lock: the request, and the lease when its node told it.
type hold struct {
	node  string
	id    node.RequestID
	lease node.CallID
}

// String appends the lease to the request's id.
func (h hold) String() string {
	return fmt.Sprintf("%s.%x.%x.%x.%x", h.node, h.id.Incarnation.Start, h.id.Incarnation.Random, h.id.Counter, uint64(h.lease))
}

// request is the id of the request.
func (h hold) request() string { return requestName(h.node, h.id) }

// holdParts are the numbers at the end of a hold's name.
const holdParts = 4

// parseHold reads what String writes, from its end: a node's name may have dots.
func parseHold(s string) (hold, error) {
	fault := fmt.Errorf("%w: %q names no hold: give Holder.Hold of an inspection", ErrInvalidName, s)
	parts := strings.Split(s, ".")
	if len(s) > MaxNodeNameBytes+holdParts*17 || len(parts) <= holdParts { // with less, an id is meant
		return hold{}, fault
	}
	first := len(parts) - holdParts
	var n [holdParts]uint64
	for i, part := range parts[first:] {
		v, err := strconv.ParseUint(part, 16, 64)
		if err != nil {
			return hold{}, fault
		}
		n[i] = v
	}
	name := strings.Join(parts[:first], ".")
	if n[0] > math.MaxInt64 || name == "" {
		return hold{}, fault
	}
	return hold{
		name,
		node.RequestID{Incarnation: node.Incarnation{Start: int64(n[0]), Random: n[1]}, Counter: n[2]},
		node.CallID(n[3]),
	}, nil
}
