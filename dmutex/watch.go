package dmutex

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/treequorum/dmutex/dmutex/internal/inspect"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// Watch yields the holders of the named lock: first the present ones, and then again after each
// change. It does not acquire the lock. Use it for leader election, in which each candidate calls
// [Node.Do] with its address as the label ([WithLabel]), and the followers watch:
//
//	for holders, err := range node.Watch(ctx, "leader") {
//		if err != nil || len(holders) == 0 {
//			log.Print("no leader is known")
//			continue
//		}
//		log.Print("the leader is at ", holders[0].Label)
//	}
//
// The holders are nobody, one exclusive holder, the readers of a [Shared] lock, or the holders of a
// [Semaphore]'s slots. The list has at most 128 entries. Their Token and Granted are not set, and
// Confirmed is false. The caller owns each slice.
//
// The result is a hint. Only a [Lease] gives the right to act. A connected node learns of a new
// holder about one round trip after that holder has acquired the lock. A holder that has crashed or
// is partitioned is shown until its lease has expired at the members, which takes 3.3 seconds by
// default. Short leases may be skipped. A slow loop does not delay other callers, and continues
// with the latest state.
//
// The loop blocks between changes, and ends without an error when ctx ends. If fewer than a
// majority of the members answer, Watch yields one [NoQuorumError], and yields the holders again
// when a majority is back. Any other error is the last element: [ErrInvalidName], [ErrClosed], or
// [ErrOverloaded] if the node already watches 256 other names. The holders are nil with any error.
//
// All loops on one node that watch the same name share one watch, so further loops cause no further
// messages. A watched lock is not cached.
func (n *Node) Watch(ctx context.Context, name string) iter.Seq2[[]status.Holder, error] {
	return func(yield func([]status.Holder, error) bool) {
		changes, err := make(watcher, 1), checkName("lock name", name, MaxLockNameBytes)
		if err == nil && !n.step(func(l *loop) { err = l.watch(name, changes) }) {
			err = n.closedError()
		}
		if err != nil {
			yield(nil, err)
			return
		}
		defer n.step(func(l *loop) { l.unwatch(name, changes) })
		for {
			select {
			case state := <-changes:
				if ctx.Err() != nil || !yield(state.result(n.now())) {
					return
				}
			case <-n.stopped:
				yield(nil, n.closedError())
				return
			case <-ctx.Done():
				return
			}
		}
	}
}

// watch is the core's one watch of a lock, which all loops over [Node.Watch] share.
type watch struct {
	latest   *watchState // nil until the core has reported a state
	watchers map[watcher]bool
}

// watcher holds the latest state that one loop over [Node.Watch] has not received yet.
type watcher chan *watchState

// put replaces the state that the watcher holds. It never blocks, because calls of put never
// overlap.
func (w watcher) put(state *watchState) {
	select {
	case <-w:
	default:
	}
	w <- state
}

// watchState is what the core has reported about a watched lock. It is immutable.
type watchState struct {
	at       node.Instant // when the core reported the state
	holders  []node.WaitReport
	noQuorum *NoQuorumError
}

// result returns a copy of the state for one caller, with the holders' times as of now.
func (s *watchState) result(now node.Instant) ([]status.Holder, error) {
	if s.noQuorum != nil {
		err := *s.noQuorum
		err.Missing, err.Starting = slices.Clone(err.Missing), slices.Clone(err.Starting)
		return nil, &err
	}
	holders := make([]status.Holder, len(s.holders))
	for i, w := range s.holders {
		holders[i] = inspect.Watched(w)
		holders[i].Since += status.Duration(now.Sub(s.at))
	}
	return holders, nil
}

// watch adds a watcher of a lock, and passes it the present state if that is known.
func (l *loop) watch(name string, w watcher) error {
	if l.watches[name] == nil {
		if !l.core.Watch(l.now, name) {
			return fmt.Errorf("%w: cannot watch lock %q, because this node already watches %d locks: watch fewer names",
				ErrOverloaded, name, node.MaxWatches)
		}
		l.watches[name] = &watch{watchers: make(map[watcher]bool)}
	}
	existing := l.watches[name]
	existing.watchers[w] = true
	if existing.latest != nil {
		w.put(existing.latest)
	}
	return nil
}

// unwatch removes a watcher, and ends the core's watch with the last one.
func (l *loop) unwatch(name string, w watcher) {
	watchers := l.watches[name].watchers
	if delete(watchers, w); len(watchers) == 0 {
		delete(l.watches, name)
		l.core.Unwatch(l.now, name)
	}
}

// holdersChanged passes the new state of a lock to its watchers.
func (l *loop) holdersChanged(e *node.Event) {
	existing := l.watches[e.Lock]
	if existing == nil {
		return
	}
	existing.latest = &watchState{at: l.now, holders: e.Holders}
	if e.Failure != "" {
		existing.latest.noQuorum = l.node.noQuorum(e, l.membershipStatus(), nil)
	}
	for w := range existing.watchers {
		w.put(existing.latest)
	}
}
