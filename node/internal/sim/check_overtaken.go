package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// overtaking is the promise that nobody is overtaken without end. It is judged in the
// busy time, when faults have been over for settledAfter T and callers go on: while a
// message can be lost, or a session end, a request can lose its place.
//
// A node waits for a lock with one request, which has a timestamp. It is known once so
// many members have it, granted or queued, that those without it are neither a quorum of
// the tree nor a majority: whoever gets the lock after that needs a member that knows it.
// From then on
//
//   - no later request is the next to get the lock. A member grants the lowest timestamp,
//     and takes a grant back from a later request that does not hold (R2, R6, R18). One
//     that had the grants before the Inquire came is let pass: that is what slack is for;
//   - each other node gets the lock with at most two earlier requests: the one that it has
//     made already, and one more, made before it heard of the timestamp of the waiting
//     one (a wall clock may be decades behind). The grant for that one tells it (R31);
//   - each request gives the lock to at most 9 callers of its node once its node knows that
//     others wait: 8 hand-overs, and the caller to whom it was handed just before (R25). It
//     knows by the first Validate, which a member sends each T/4.
//
// So each other node gets the lock at most 18 times while one waits, and as often as it can
// in the slack at the begin of each turn, when its node need not know yet.
type overtaking struct {
	since   moment // judged from then on; never: not at all
	slack   node.Duration
	waiting map[atLock]*waiter
	turns   map[atLock]turn
}

const (
	settledAfter    = 5 // T after the faults: quarantines are over, nobody asks for votes for the majority
	earlierRequests = 2
	callersATurn    = 9
)

// atLock is a node and a lock.
type atLock struct {
	who  int
	lock string
}

// turn is one request that has the lock, from its first caller on.
type turn struct {
	time  node.Timestamp
	began moment
}

// waiter is one request that waits.
type waiter struct {
	time    node.Timestamp
	known   moment         // since when enough members have it; never: not yet
	earlier map[int]int    // requests that stood before it, by node
	callers map[moment]int // that had the lock when their node knew, by the begin of the turn
}

func newOvertaking(o Options) overtaking {
	return overtaking{
		since: never, waiting: make(map[atLock]*waiter), turns: make(map[atLock]turn),
		// T/4 until the first Validate and T/8 until who holds long is told of it, on a clock
		// that is slow by 20 %, and the way of some messages.
		slack: o.TTL/2 + 4*(o.Net.Delay+o.Net.Jitter),
	}
}

// takes notes that a caller of a node has the lock by a request of that timestamp.
func (o *overtaking) takes(now moment, who int, lock string, time node.Timestamp) turn {
	at := atLock{who, lock}
	delete(o.waiting, at)
	if o.turns[at].time != time {
		o.turns[at] = turn{time, now}
	}
	return o.turns[at]
}

// waits returns the request of that timestamp with which a node waits.
func (o *overtaking) waits(who int, lock string, time node.Timestamp) *waiter {
	at := atLock{who, lock}
	w := o.waiting[at]
	if w == nil || w.time != time {
		w = &waiter{time: time, known: never, earlier: make(map[int]int), callers: make(map[moment]int)}
		o.waiting[at] = w
	}
	return w
}

// passed judges that a caller of another node has the lock while w waits, and says what is
// wrong.
func (w *waiter) passed(now moment, who int, t turn, slack node.Duration) string {
	switch {
	case t.began < now: // handed over
	case t.time > w.time && now > w.known.add(slack):
		return "a later request has the lock"
	case t.time < w.time:
		if w.earlier[who]++; w.earlier[who] > earlierRequests {
			return fmt.Sprintf("the same node has the lock by request %d that is earlier", w.earlier[who])
		}
	}
	if now > max(w.known, t.began).add(slack) {
		if w.callers[t.began]++; w.callers[t.began] > callersATurn {
			return fmt.Sprintf("it is handed to caller %d of one node", w.callers[t.began])
		}
	}
	return ""
}

// watchOvertaking is called when a call has its lock.
func (s *sim) watchOvertaking(c *call) {
	o := &s.overtaking
	if s.opt.Busy == 0 || s.healed {
		return
	}
	_, time := c.who.core.ValidGrants(mutant.Key{}, c.who.now(), c.lock)
	t := o.takes(s.now, c.who.index, c.lock, time)
	if o.since != never && s.pairsRun() {
		o.since = s.now.add(settledAfter * s.opt.TTL)
	}
	if s.now < o.since {
		clear(o.waiting)
		return
	}
	for _, p := range s.procs {
		if p == c.who {
			continue
		}
		time := p.waitsWith(c.lock)
		if time == 0 {
			delete(o.waiting, atLock{p.index, c.lock})
			continue
		}
		w := o.waits(p.index, c.lock, time)
		if w.known == never {
			if s.knownToEnough(p.name, c.lock, time) {
				w.known = s.now
			}
			continue
		}
		if text := w.passed(s.now, c.who.index, t, o.slack); text != "" {
			s.report(&Violation{Kind: "overtaken", Text: fmt.Sprintf("%s waits for %s since %s, when all who matter knew it, and %s: call %d of %s",
				p.name, c.lock, seconds(node.Duration(w.known)), text, c.id, c.who.name)})
		}
	}
}

// waitsWith returns the timestamp of the request with which the process waits for a lock,
// zero when it does not wait.
func (p *process) waitsWith(lock string) node.Timestamp {
	waits := false
	for i := range p.slots {
		if c := p.slots[i].call; c != nil && c.lock == lock {
			if c.holds {
				return 0
			}
			waits = true
		}
	}
	if !waits || p.core == nil {
		return 0
	}
	_, time := p.core.ValidGrants(mutant.Key{}, p.now(), lock)
	return time
}

// knownToEnough reports whether the members that do not have a request are neither a
// quorum of the tree nor a majority.
func (s *sim) knownToEnough(name, lock string, time node.Timestamp) bool {
	var without quorum.Set
	for i, p := range s.procs[:s.opt.Members] {
		if p = p.running(); p.core == nil || !p.core.HasRequest(mutant.Key{}, lock, name, time) {
			without = without.With(i)
		}
	}
	return !s.tree(lock).Contains(without) && without.Len() < quorum.Majority(s.opt.Members)
}
