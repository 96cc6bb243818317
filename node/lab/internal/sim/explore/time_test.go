package explore

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// act is a kind of choice.
type act uint8

const (
	actDeliver act = iota
	actLock
	actUnlock
	actWake
	actSleepUntil // Sleep until just before a session or a startup wait ends.
	actSleepPast
	actOversleep // A holder sleeps until just after its own deadline.
	actRestart
	actCut
	actHeal
	actLose
	actDouble
	actCancel
	actReload
)

// choice is something that can happen in a cluster.
type choice struct {
	act act
	who int
	m   *node.Message
}

// choices returns everything that can happen next. The order is deterministic, so that a path can
// be replayed.
func (w *cluster) choices() []choice {
	cs := w.messageChoices(make([]choice, 0, 16))
	for i := range w.nodes {
		switch p := &w.places[i]; {
		case p.want == holding:
			cs = append(cs, choice{act: actUnlock, who: i})
		case p.want == waiting && w.left.Cancels > 0:
			cs = append(cs, choice{act: actCancel, who: i})
		case p.want == idle && p.left > 0:
			cs = append(cs, choice{act: actLock, who: i})
		}
	}
	if w.left.Wakes > 0 {
		cs = append(cs, choice{act: actWake})
	}
	if w.left.Sleeps > 0 {
		for i := -1; i < w.nodes; i++ {
			if w.sc.Sleepers != nil && !slices.Contains(w.sc.Sleepers, i) {
				continue
			}
			cs = append(cs, choice{act: actSleepUntil, who: i}, choice{act: actSleepPast, who: i})
			if i >= 0 && w.places[i].want == holding && w.places[i].deadline > w.now {
				cs = append(cs, choice{act: actOversleep, who: i})
			}
		}
	}
	for i := range w.nodes {
		if w.sc.Victims != nil && !slices.Contains(w.sc.Victims, i) {
			continue
		}
		if w.left.Reloads > 0 && !w.places[i].reloaded {
			cs = append(cs, choice{act: actReload, who: i})
		}
		if w.left.Restarts > 0 {
			cs = append(cs, choice{act: actRestart, who: i})
		}
		if w.left.Cuts > 0 && w.cut < 0 {
			cs = append(cs, choice{act: actCut, who: i})
		}
	}
	if w.cut >= 0 {
		cs = append(cs, choice{act: actHeal})
	}
	return cs
}

func (w *cluster) messageChoices(cs []choice) []choice {
	for i, m := range w.flight {
		if slices.ContainsFunc(w.flight[:i], func(o *node.Message) bool { return *o == *m }) {
			continue
		}
		cs = append(cs, choice{act: actDeliver, m: m})
		if w.left.Lost > 0 {
			cs = append(cs, choice{act: actLose, m: m})
		}
		if w.left.Doubled > 0 {
			cs = append(cs, choice{act: actDouble, m: m})
		}
	}
	return cs
}

// do applies a choice.
func (w *cluster) do(c choice) {
	if w.log != nil {
		w.tell("%v  %s", moment(w.now), w.name(c))
	}
	switch p := &w.places[max(c.who, 0)]; c.act {
	case actDeliver:
		w.takeOut(c.m)
		w.deliver(c.m)
	case actLose:
		w.left.Lost--
		w.takeOut(c.m)
	case actDouble:
		w.left.Doubled--
		w.deliver(c.m)
	case actLock:
		w.lock(c.who)
	case actUnlock:
		w.unlock(c.who)
	case actCancel:
		w.left.Cancels--
		w.call(c.who, func(core *node.Core) { core.Cancel(w.now, p.call) })
	case actWake:
		w.left.Wakes--
		w.now = max(w.now, w.nextWake())
		w.tick()
	case actSleepUntil, actSleepPast:
		w.left.Sleeps--
		w.sleep(c.who, c.act == actSleepPast)
	case actOversleep:
		w.left.Sleeps--
		w.rush, w.asleep = true, c.who
		w.runUntil(p.deadline)
		w.rush, w.asleep = false, -1
	case actRestart:
		w.left.Restarts--
		w.start(c.who)
		w.check()
	case actReload:
		w.left.Reloads--
		w.reload(c.who)
	case actCut:
		w.left.Cuts--
		w.cut = c.who
	case actHeal:
		w.cut = -1
	}
	w.settle()
}

func (w *cluster) takeOut(m *node.Message) {
	i := slices.Index(w.flight, m)
	w.flight = slices.Delete(w.flight, i, i+1)
}

func (w *cluster) lock(i int) {
	p := &w.places[i]
	w.calls++
	p.left--
	p.call, p.want = w.calls, waiting
	w.call(i, func(c *node.Core) {
		c.Lock(w.now, p.call, lockName, node.CallOptions{Shared: w.reads(i), Limit: w.limit(i), Token: slices.Contains(w.sc.Early, i)})
		if at := c.Request(w.now, w.requestName(i)).Time; at != 0 {
			k, _ := slices.BinarySearch(w.times, at)
			w.times = slices.Insert(w.times, k, at)
		}
	})
}

func (w *cluster) unlock(i int) {
	p := &w.places[i]
	p.want = idle
	w.call(i, func(c *node.Core) { c.Unlock(w.now, p.call) })
}

// nextWake returns when the first node that is not paused is due.
func (w *cluster) nextWake() node.Instant {
	next := node.Instant(math.MaxInt64)
	for i := range w.nodes {
		if i != w.asleep {
			next = min(next, w.places[i].core.NextTick())
		}
	}
	return next
}

// tick ticks all nodes that are not paused, which a driver may do at any time. The order does not
// matter, because no message is delivered in between.
func (w *cluster) tick() {
	for i := range w.nodes {
		if i != w.asleep {
			w.call(i, func(c *node.Core) { c.Tick(w.now) })
		}
	}
}

// runUntil advances the time with a perfect network.
func (w *cluster) runUntil(end node.Instant) {
	for w.violation == nil {
		at := w.nextWake()
		if at > end {
			break
		}
		w.now = max(w.now, at)
		w.tick()
		w.settle()
	}
	w.now = max(w.now, end)
}

// sleep pauses a node until a running member ends a session or its startup wait, or for 2T if no
// member does. New messages between the other nodes arrive at once, and messages already in flight
// stay in flight.
func (w *cluster) sleep(who int, past bool) {
	w.rush, w.asleep = true, who
	defer func() { w.rush, w.asleep = false, -1 }()
	for limit := w.now.Add(2 * ttl); w.violation == nil; {
		end, at := w.nextEnd(), w.nextWake()
		if min(end, at) > limit {
			return
		}
		if end <= at && !past {
			w.now = max(w.now, end-1)
			return
		}
		w.now = max(w.now, at)
		w.tick()
		w.settle()
		if end <= at {
			return
		}
	}
}

func (w *cluster) nextEnd() node.Instant {
	next := node.Instant(math.MaxInt64)
	for i := range w.nodes {
		if i != w.asleep {
			next = min(next, nextExpiry(w.places[i].core))
		}
	}
	return next
}

// nextExpiry returns when a member will next end a session or its startup wait, if it receives no
// further message. Like the hash, it reads the private state of the core.
func nextExpiry(core *node.Core) node.Instant {
	n := reflect.ValueOf(core).Elem()
	member := n.FieldByName("member")
	end := int64(math.MaxInt64)
	if member.FieldByName("starting").Bool() {
		end = member.FieldByName("startup").FieldByName("at").Int()
	}
	timeout := n.FieldByName("env").FieldByName("timing").FieldByName("sessionTimeout").Int()
	for _, s := range member.FieldByName("sessions").FieldByName("byKey").Seq2() {
		if !s.Elem().FieldByName("goodbye").Bool() {
			end = min(end, s.Elem().FieldByName("lastHeard").Int()+timeout)
		}
	}
	return node.Instant(end)
}

// endBound is the time within which all waiters must be served after the faults end.
const endBound = 12 * ttl

// checkLiveness ends all faults, delivers the messages in flight, and advances the time until every
// waiter has acquired and released the lock.
func (w *cluster) checkLiveness() *Violation {
	w.tell("%v  faults end, time goes on", moment(w.now))
	w.cut, w.rush, w.over = -1, true, true
	w.prompt, w.flight = w.flight, nil
	w.settle()
	for end := w.now.Add(endBound); w.violation == nil; {
		over := true
		for i := range w.nodes {
			if w.places[i].want == holding {
				w.tell("    %s gives the lock back", w.names[i])
				w.unlock(i)
				w.settle()
			}
		}
		for i := range w.nodes {
			if w.places[i].want != idle {
				over = false
			}
		}
		if over {
			return w.violation
		}
		if at := w.nextWake(); at > end {
			w.fail(Stuck, "%s", w.stuck())
			return w.violation
		}
		w.now = max(w.now, w.nextWake())
		w.tick()
		w.settle()
	}
	return w.violation
}

func (w *cluster) stuck() string {
	var who []string
	for i := range w.nodes {
		if w.places[i].want != idle {
			who = append(who, w.names[i])
		}
	}
	return fmt.Sprintf("nothing failed for %d T, and still waiting: %s", int64(endBound/ttl), strings.Join(who, ", "))
}
