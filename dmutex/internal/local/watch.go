package local

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/backend"
	"github.com/treequorum/dmutex/dmutex/internal/diagnose"
	"github.com/treequorum/dmutex/dmutex/internal/inspect"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node"
)

// Watch implements backend.Backend.
func (n *Node) Watch(ctx context.Context, name string) iter.Seq2[[]status.Holder, error] {
	return func(yield func([]status.Holder, error) bool) {
		changes, read, err := n.addWatcher(ctx, name)
		if err != nil {
			if ctx.Err() == nil {
				yield(nil, err)
			}
			return
		}
		defer read.leave(false)
		defer n.step(func(l *loop) {
			l.keepSpareWatch(name)
			l.unwatch(name, changes)
		})
		for {
			select {
			case state := <-changes:
				read.leave(state.isKnown())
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

// AwaitHolders implements [proxy.Target.AwaitHolders].
func (n *Node) AwaitHolders(
	ctx context.Context,
	name string,
	wait time.Duration,
	done func([]status.Holder) bool,
) ([]status.Holder, error) {
	changes, read, err := n.addWatcher(ctx, name)
	if err != nil {
		return nil, err
	}
	defer read.leave(false)
	defer n.step(func(l *loop) {
		l.linger(name)
		l.unwatch(name, changes)
	})
	began := time.Now()
	state := changes.take()
	for {
		var timeout <-chan time.Time // It is nil while the holders are unknown.
		if state != nil {
			read.leave(state.isKnown())
			holders, err := state.result(n.now())
			remaining := wait - time.Since(began)
			if err != nil || done(holders) || remaining <= 0 {
				return holders, err
			}
			timeout = time.After(remaining)
		}
		select {
		case state = <-changes:
		case <-timeout:
		case <-n.stopped:
			return nil, n.closedError()
		case <-ctx.Done():
			return nil, backend.CanceledError(ctx, "the holders of lock %q have not changed", name)
		}
	}
}

// addWatcher waits for admission, and returns a new watcher of a lock. The caller must remove it with
// [loop.unwatch]. The read must leave when the watcher has its first state, or is removed.
func (n *Node) addWatcher(ctx context.Context, name string) (watcher, *admittedRead, error) {
	if err := backend.CheckLockName(name); err != nil {
		return nil, nil, err
	}
	read, err := n.admitWatch(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	w := make(watcher, 1)
	running := n.step(func(l *loop) {
		shares := l.watches[name] != nil // Another watcher may have been admitted meanwhile.
		if err = l.watch(name, w); shares || err != nil {
			l.admission.Remove(&read.call)
		}
	})
	if !running {
		err = n.closedError()
	}
	return w, read, err
}

// watch is the core's one watch of a lock, which all watchers of the lock share.
type watch struct {
	reported *watchState // the core's latest report, or nil
	latest   *watchState // that report as corrected by this node's own leases, or nil
	watchers map[watcher]bool
	spare    bool        // It ends early if the watch of another lock needs its place.
	linger   *time.Timer // While it is set, the watch continues even without watchers.
}

// watcher holds the latest state that one caller has not received yet.
type watcher chan *watchState

// take removes and returns the state that the watcher holds, or nil if it holds none.
func (w watcher) take() *watchState {
	select {
	case state := <-w:
		return state
	default:
		return nil
	}
}

// put replaces the state that the watcher holds. It never blocks, because calls of put never
// overlap.
func (w watcher) put(state *watchState) {
	w.take()
	w <- state
}

// watchedHolder is one holder of a watched lock.
type watchedHolder struct {
	report node.WaitReport
	at     node.Instant // the time to which Since refers
	own    *localLease  // the lease if this node holds it, or nil
}

// is reports whether both describe the same lease.
func (h *watchedHolder) is(other *watchedHolder) bool {
	return h.own == other.own && h.report.SameCaller(&other.report)
}

// watchState is the state of a watched lock. It is immutable.
type watchState struct {
	holders  []*watchedHolder
	noQuorum *Error
	busy     []string // the busy members, if the holders are unknown because of them
}

// isKnown reports whether the state has holders, as opposed to an error.
func (s *watchState) isKnown() bool { return s != nil && s.noQuorum == nil && s.busy == nil }

func (s *watchState) lacksQuorum() bool { return s != nil && s.noQuorum != nil }

// result returns a copy of the state for one caller, with the holders' times as of now. It must not
// be called in a step.
func (s *watchState) result(now node.Instant) ([]status.Holder, error) {
	if s.busy != nil {
		return nil, diagnose.MembersBusy(s.busy)
	}
	if s.noQuorum != nil {
		err := *s.noQuorum
		err.Missing = slices.Clone(err.Missing)
		err.Starting = slices.Clone(err.Starting)
		return nil, &err
	}
	holders := make([]status.Holder, 0, len(s.holders))
	for _, h := range s.holders {
		if h.own != nil && !h.own.IsHeld() { // The loop may not have noticed yet, as after a pause.
			continue
		}
		holder := inspect.Watched(h.report)
		holder.Since += status.Duration(now.Sub(h.at))
		holders = append(holders, holder)
	}
	return holders, nil
}

// watch adds a watcher of a lock, and passes it the present state if that is known.
func (l *loop) watch(name string, w watcher) error {
	if l.watches[name] == nil {
		if len(l.watches) == node.MaxWatches {
			l.endSpareWatch()
		}
		if !l.core.Watch(l.now, name) {
			return status.CodeOverloaded.Errorf(
				"overloaded: cannot watch lock %q, because this node already watches %d locks: watch fewer names",
				name, node.MaxWatches)
		}
		l.watches[name] = &watch{watchers: make(map[watcher]bool)}
	}
	watched := l.watches[name]
	watched.watchers[w] = true
	if watched.latest != nil {
		w.put(watched.latest)
	}
	return nil
}

// unwatch removes a watcher of a lock.
func (l *loop) unwatch(name string, w watcher) {
	delete(l.watches[name].watchers, w)
	l.endUnusedWatch(name)
}

// linger keeps the watch of a lock for [proxy.WatchLinger] from now, even without watchers.
func (l *loop) linger(name string) {
	watched := l.watches[name]
	watched.spare = false
	if watched.linger != nil {
		watched.linger.Stop()
	}
	var timer *time.Timer
	timer = time.AfterFunc(proxy.WatchLinger, func() {
		l.owner.step(func(l *loop) {
			if watched.linger == timer { // A timer may fire just before it is replaced.
				watched.linger = nil
				watched.spare = false
				l.endUnusedWatch(name)
			}
		})
	})
	watched.linger = timer
}

// keepSpareWatch lets the watch of a lock linger during a backlog. If it ended, a reply to it that is still
// on its way could reach the next watch of that lock. Admission would then measure a short answer, and miss
// the queue.
func (l *loop) keepSpareWatch(name string) {
	if watched := l.watches[name]; l.inBacklog() && watched.linger == nil {
		l.linger(name)
		watched.spare = true
	}
}

// endSpareWatch ends one spare watch that has no watcher, if there is one.
func (l *loop) endSpareWatch() {
	for name, watched := range l.watches {
		if watched.spare && len(watched.watchers) == 0 {
			watched.linger = nil
			l.endUnusedWatch(name)
			return
		}
	}
}

// endUnusedWatch ends the core's watch of a lock, unless it has a watcher or lingers.
func (l *loop) endUnusedWatch(name string) {
	if watched := l.watches[name]; len(watched.watchers) == 0 && watched.linger == nil {
		delete(l.watches, name)
		l.core.Unwatch(l.now, name)
	}
}

// holdersChanged records the core's new report about a lock.
func (l *loop) holdersChanged(e *node.Event) {
	watched := l.watches[e.Lock]
	if watched == nil {
		return
	}
	watched.reported = &watchState{busy: e.Wait.Busy}
	for _, h := range e.Holders {
		watched.reported.holders = append(watched.reported.holders, &watchedHolder{report: h, at: l.now})
	}
	if e.Failure == node.FailNoQuorum {
		watched.reported.noQuorum = noQuorum(l.viewOfFlush(), e)
	}
	l.reviseWatch(e.Lock)
}

// reviseWatch schedules a lock for [loop.notifyWatchers], if the lock is watched.
func (l *loop) reviseWatch(name string) {
	if l.watches[name] != nil && !slices.Contains(l.revisedWatches, name) {
		l.revisedWatches = append(l.revisedWatches, name)
	}
}

// notifyWatchers passes the states that have changed in this step to their watchers.
func (l *loop) notifyWatchers() {
	for _, name := range l.revisedWatches {
		watched := l.watches[name]
		if watched == nil || watched.reported == nil {
			continue
		}
		state := l.withOwnLeases(name, watched.reported)
		bothKnown := state.isKnown() && watched.latest.isKnown()
		sameHolders := bothKnown && slices.EqualFunc(state.holders, watched.latest.holders, (*watchedHolder).is)
		if sameHolders || state == watched.latest {
			continue
		}
		isSameOutage := state.lacksQuorum() && watched.latest.lacksQuorum()
		watched.latest = state
		if isSameOutage { // Only a new watcher learns which members are missing now.
			continue
		}
		for w := range watched.watchers {
			w.put(state)
		}
	}
	l.revisedWatches = l.revisedWatches[:0]
}

// withOwnLeases corrects a report by what this node knows about itself. The members report a lease
// until its Release arrives, and that of a crashed process until it expires. They also learn late
// that a request has passed to the next local caller.
func (l *loop) withOwnLeases(name string, reported *watchState) *watchState {
	if !reported.isKnown() {
		return reported
	}
	state := new(watchState)
	held := l.core.OwnLeases(name)
	for _, h := range reported.holders {
		own, holds := held[h.report.ID]
		switch lease := l.leases[own.Call]; {
		case h.report.Node != l.owner.cfg.Name:
			state.holders = append(state.holders, h)
		case holds && lease != nil && !lease.HasEnded():
			state.holders = append(state.holders, &watchedHolder{report: own.WaitReport, at: l.now, own: lease})
		}
	}
	return state
}
