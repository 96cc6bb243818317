package node

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
)

// slotCall is a call of a semaphore.
type slotCall struct {
	node string
	id   CallID
}

// askSlot starts a call of the semaphore S, and waits until the call has a slot or a place in line.
func (c *cluster) askSlot(name string, limit int) slotCall {
	c.tb.Helper()
	call := c.lockWith(name, lockS, CallOptions{Limit: limit, Resumable: true, ReportWait: true})
	c.run(oneT / 50)
	return slotCall{name, call}
}

// slotsOf returns the slot of each call, or zero for a call that has not acquired one.
func (c *cluster) slotsOf(calls []slotCall) []int {
	slots := make([]int, len(calls))
	for i, call := range calls {
		if e := c.event(call.node, EventAcquired, call.id); e != nil {
			slots[i] = parseName(e.Lock).Slot()
		}
	}
	return slots
}

// fullSemaphore returns a cluster and calls of a semaphore with three slots, of which the first
// three hold a slot each.
func fullSemaphore(t *testing.T, waiters ...string) (*cluster, []slotCall) {
	t.Helper()
	c := readyCluster(t, 3, nil)
	c.start("x")
	c.start("y")
	var calls []slotCall
	for _, name := range append([]string{"a", "a", "b"}, waiters...) {
		calls = append(calls, c.askSlot(name, 3))
	}
	want := append(make([]int, len(waiters)), 1, 2, 3)
	if got := c.slotsOf(calls); !slices.Equal(slices.Sorted(slices.Values(got)), want) || slices.Contains(got[:3], 0) {
		t.Fatalf("got the slots %v, want one slot for each of the first three calls", got)
	}
	return c, calls
}

// The order is that of the calls, even if a node has several of them.
func TestR59_WaitersGetWhicheverSlotIsReleasedInOrder(t *testing.T) {
	c, calls := fullSemaphore(t, "c", "a", "x", "b", "b", "y", "b", "y")
	c.run(oneT) // The calls leave the queues of their first slots.
	for i := range len(calls) - 3 {
		c.unlock(calls[i].node, calls[i].id)
		c.run(oneT / 50)
		if got := c.slotsOf(calls); got[i+3] != got[i] || slices.Max(append(got[i+4:], 0)) != 0 {
			t.Fatalf("after %d releases the slots are %v, want call %d alone to get slot %d", i+1, got, i+3, got[i])
		}
	}
	for _, call := range calls[len(calls)-3:] {
		c.unlock(call.node, call.id)
	}
	c.run(oneT / 50)
	for name, n := range c.nodes {
		if len(n.member.locks)+len(n.requester.table.locals) > 0 {
			t.Errorf("node %s still has the locks %q and the requests %q", name, sortedKeys(n.member.locks), sortedKeys(n.requester.table.locals))
		}
	}
}

func TestR59_FreeSlotCostsAsMuchAsAMutex(t *testing.T) {
	c := readyCluster(t, 3, nil)
	var took [2]Duration
	var messages [2]int
	for i, limit := range []int{0, MaxSlots} {
		c.reset()
		call := c.lockWith("a", lockS, CallOptions{Limit: limit})
		took[i] = until(c, "a", EventAcquired, call)
		c.unlock("a", call)
		c.run(oneT / 50)
		messages[i], _ = c.count()
	}
	if took[0] != took[1] || messages[0] != messages[1] {
		t.Errorf("a mutex and a slot take %v ns and %v messages, want equal numbers", took, messages)
	}
}

func TestR59_FreeSlotTakesOneRoundTrip(t *testing.T) {
	for _, limit := range []int{1, MaxSlots} {
		c := readyCluster(t, 3, nil)
		c.start("x")
		c.share("b", lockS)
		if limit > 1 {
			c.askSlot("c", limit)
		}
		c.run(oneT)
		if took := until(c, "x", EventAcquired, c.lockWith("x", lockS, CallOptions{Limit: limit})); took != 2*c.delay {
			t.Errorf("limit %d: a free slot beside other holders took %d ns, want %d", limit, took, 2*c.delay)
		}
	}
}

func TestR59_CallThatLosesTheTurnStillGetsASlot(t *testing.T) {
	c, calls := fullSemaphore(t, "c")
	turn := c.nodes["c"].requester.semaphores.waiting[calls[3].id].turn.local.req.id
	c.nodes["c"].Act(c.clock("c"), 1, &Action{Kind: ActionForce, Lock: lockS, Node: "c", ID: turn, Lease: 0, Operator: "operator"})
	c.collect("c")
	c.unlock("b", calls[2].id)
	c.run(oneT / 50)
	c.mustAcquire("c", calls[3].id)
	if e := c.event("c", EventLost, calls[3].id); e != nil {
		t.Errorf("the caller was notified of the loss of the turn: %+v", e)
	}
}

func TestR59_CallEndsWithOneEvent(t *testing.T) {
	for want, end := range map[FailureReason]func(*Core, Instant, CallID){
		FailBusy:   func(n *Core, now Instant, call CallID) { n.Cancel(now, call) },
		FailClosed: func(n *Core, now Instant, _ CallID) { n.Shutdown(now) },
	} {
		c, calls := fullSemaphore(t, "c")
		c.events["c"] = nil
		end(c.nodes["c"], c.clock("c"), calls[3].id)
		c.collect("c")
		if got := c.events["c"]; len(got) != 1 || got[0].Failure != want || got[0].Lock != lockS || len(c.nodes["c"].requester.table.locals) > 0 {
			t.Errorf("got the events %+v, want one failure of S with the reason %q, and no request", got, want)
		}
	}
}

func TestR59_OtherLimitIsReportedOnce(t *testing.T) {
	c, calls := fullSemaphore(t, "c")
	calls = append(calls, c.askSlot("b", 2), c.askSlot("c", 0))
	c.run(2 * oneT)
	for i, want := range []int{0, 0, 0, 0, 1, 0} {
		got := 0
		for _, e := range c.events[calls[i].node] {
			if e.Type == EventLimitMismatch && e.Call == calls[i].id && e.Wait.Limit == 3 {
				got++
			}
		}
		if got != want {
			t.Errorf("call %d got %d warnings, want %d", i, got, want)
		}
	}
}

func TestR59_OtherLimitIsReportedForAnySlot(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for _, limit := range []int{1, 3, 3} {
		c.askSlot("a", limit)
		c.run(oneT / 10)
	}
	for i := range 10 { // The calls begin at different slots.
		id := c.lockWith("b", lockS, CallOptions{Limit: 3, Try: true})
		c.run(oneT / 4)
		if !slices.ContainsFunc(c.events["b"], func(e Event) bool { return e.Type == EventLimitMismatch && e.Call == id }) {
			t.Errorf("call %d was not warned of the call that holds slot 1 with another limit", i)
		}
	}
	id := c.askSlot("c", 3).id
	c.run(oneT / 4)
	if !slices.ContainsFunc(c.events["c"], func(e Event) bool { return e.Type == EventLimitMismatch && e.Call == id }) {
		t.Error("the waiting call was not warned")
	}
}

func TestR50_WaiterOfASemaphoreKeepsItsPlace(t *testing.T) {
	c, calls := fullSemaphore(t, "a", "c", "b")
	c.run(oneT)
	if !c.resume("c").Claim(c.clock("c"), calls[4].id) {
		t.Fatal("the waiting call has not survived")
	}
	c.collect("c")
	for _, call := range calls[:2] {
		c.run(oneT / 50)
		c.unlock(call.node, call.id)
	}
	c.run(oneT / 50)
	c.mustAcquire("c", calls[4].id)
	c.mustWait("b", calls[5].id)
}

func TestR60_ConcurrentTriesFillAllSlots(t *testing.T) {
	for _, limit := range []int{3, 20} {
		c := readyCluster(t, 3, nil)
		var calls []slotCall
		for i := range 24 {
			name := c.names[i%3]
			calls = append(calls, slotCall{name, c.lockWith(name, lockS, CallOptions{Limit: limit, Try: true})})
		}
		c.run(oneT / 4)
		acquired := 0
		for i, slot := range c.slotsOf(calls) {
			if e := c.event(calls[i].node, EventFailed, calls[i].id); slot != 0 {
				acquired++
			} else if e == nil || e.Failure != FailBusy {
				t.Errorf("limit %d: call %d ended with %+v, want it to find the semaphore busy", limit, i, e)
			}
		}
		if acquired != limit {
			t.Errorf("%d of 24 calls acquired a slot, want %d", acquired, limit)
		}
	}
}

// requested returns the number of locks for which a Request has been sent since the last reset.
func (c *cluster) requested(which func(*Message) bool) int {
	locks := make(map[string]bool)
	for i := range c.sent {
		if m := &c.sent[i]; m.Type == MsgRequest && which(m) {
			locks[m.Lock] = true
		}
	}
	return len(locks)
}

func TestR60_TryDoublesTheSlotsInEachRoundTrip(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for range 10 {
		c.askSlot("a", 10)
	}
	c.reset()
	c.lockWith("c", lockS, CallOptions{Limit: 10, Try: true})
	for _, want := range []int{1, 3, 7, 10} {
		if got := c.requested(func(m *Message) bool { return m.From == "c" }); got != want {
			t.Errorf("%d slots were requested, want %d", got, want)
		}
		c.run(2 * c.delay)
	}
}

// A long hold takes a further round trip, in which the call must not keep other slots from others.
func TestR59_CallHoldsOnlyOneSlot(t *testing.T) {
	c := readyCluster(t, 7, nil)
	holders := []slotCall{c.askSlot("a", 2), c.askSlot("a", 2)}
	call := c.lockWith("c", lockS, CallOptions{Limit: 2, LongHold: true})
	c.run(oneT / 50)
	c.reset()
	for _, h := range holders {
		c.unlock(h.node, h.id)
	}
	c.run(oneT / 50)
	c.mustAcquire("c", call)
	if got := c.requested(func(m *Message) bool { return m.Holding }); got != 1 {
		t.Errorf("the call has held %d slots, want 1", got)
	}
}

// overloadedCalls counts the calls that have failed as overloaded.
func overloadedCalls(events []Event) int {
	return len(slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return e.Failure != FailOverloaded }))
}

func TestR60_BurstOfTriesIsLimited(t *testing.T) {
	const limit, tries = 101, 120
	c := readyCluster(t, 1, nil)
	for range limit {
		c.lockWith("a", lockS, CallOptions{Limit: limit})
	}
	for range tries {
		c.lockWith("a", lockS, CallOptions{Limit: limit, Try: true})
	}
	if got, want := overloadedCalls(c.events["a"]), tries-maxTriedSlots/(limit-1); got != want {
		t.Errorf("%d calls failed as overloaded, want %d", got, want)
	}
}

func TestR32_RequestsForSlotsAreLimited(t *testing.T) {
	s := newClient(t, 3, func(cfg *Config) { cfg.Limits.Calls = 10 })
	for call := range CallID(3) {
		s.n.Lock(s.now, call+1, fmt.Sprint(call), CallOptions{Limit: 5})
		// The first slot is taken, and the turn is free.
		for _, reply := range []MessageType{MsgQueued, MsgGrant} {
			waiting := s.n.requester.semaphores.waiting[call+1]
			r := cmp.Or(waiting.turn, waiting.current()).local.req
			name, id := r.local.name, r.id
			for _, member := range []string{"a", "b"} {
				s.answer(member, Message{Type: reply, Lock: name, ID: id, Number: 1})
			}
		}
	}
	if got := overloadedCalls(s.events); got != 1 {
		t.Errorf("%d calls failed as overloaded, want only the third, which finds 12 requests", got)
	}
}

// The call has a request for its first slot and one for the turn, of which only the latter is saved.
func TestR50_NewWaiterOfASemaphoreSurvivesARestart(t *testing.T) {
	c, calls := fullSemaphore(t, "a", "c")
	if !c.resume("c").Claim(c.clock("c"), calls[4].id) {
		t.Fatal("the waiting call has not survived")
	}
	c.collect("c")
	for _, call := range calls[:2] {
		c.unlock(call.node, call.id)
	}
	c.mustAcquireWithin("c", calls[4].id, oneT/8)
}

// No request of the node's next caller will supersede the turn.
func TestR59_StoppingNodeReleasesTheTurn(t *testing.T) {
	c, calls := fullSemaphore(t, "x", "x", "y")
	c.run(oneT)
	c.nodes["x"].Checkpoint(c.clock("x"))
	c.nodes["x"].Suspend()
	c.collect("x")
	c.crash("x")
	c.unlock(calls[0].node, calls[0].id)
	c.mustAcquireWithin("y", calls[5].id, oneT/50)
}

// askFirst is like askSlot, for a call that requests the given slot first.
func (c *cluster) askFirst(name string, slot, limit int) CallID {
	if c.nodes[name] == nil {
		c.start(name)
	}
	for int(mix(c.nodes[name].env.inc.Random, uint64(c.calls+1))%uint64(limit))+1 != slot {
		c.calls++
	}
	return c.askSlot(name, limit).id
}

// The first call of x acquires its first slot, and leaves its request for the turn to the second.
func TestR59_CallInheritsNoEarlierPlace(t *testing.T) {
	c := readyCluster(t, 3, nil)
	holders := []CallID{c.askFirst("a", 1, 3), c.askFirst("a", 2, 3), c.askFirst("z", 3, 3)}
	c.askFirst("z", 1, 3)
	first, other, second := c.askFirst("x", 3, 3), c.askFirst("y", 1, 3), c.askFirst("x", 1, 3)
	c.unlock("z", holders[2])
	c.mustAcquireWithin("x", first, oneT/50)
	for _, holder := range holders[:2] {
		c.run(oneT)
		c.unlock("a", holder)
	}
	c.mustAcquireWithin("y", other, oneT/50)
	c.mustWait("x", second)
}

// The first call of x gets the turn, and joins the request of the second call for slot 2.
func TestR59_CallInheritsNoLaterPlace(t *testing.T) {
	c := readyCluster(t, 3, nil)
	holders := []CallID{c.askFirst("a", 1, 2), c.askFirst("a", 2, 2)}
	c.askFirst("z", 1, 2)
	first := c.askFirst("x", 1, 2)
	c.lock("b", lockS)
	c.run(2 * oneT)
	c.askFirst("x", 2, 2)
	for _, holder := range holders {
		c.unlock("a", holder)
		c.run(2 * oneT)
	}
	c.mustAcquire("x", first)
}

func TestR59_NewWaiterReportsItsPlaceAmongAllWaiters(t *testing.T) {
	c, _ := fullSemaphore(t, "a", "c", "x", "y")
	c.run(2 * oneT)
	if got := c.event("b", EventWaiting, c.askSlot("b", 3).id).Wait.Ahead; got != 4 {
		t.Errorf("%d are ahead, want 4", got)
	}
}

func TestR32_FirstSlotsLeaveRoomForOtherCalls(t *testing.T) {
	c := readyCluster(t, 3, func(cfg *Config) { cfg.Limits.Calls = 20 })
	for _, name := range []string{"w0", "w1", "w2", "x"} {
		c.start(name)
	}
	for i := range 14 {
		c.holdWith(c.members[i%3], fmt.Sprint(i), CallOptions{})
		for _, name := range []string{fmt.Sprint("w", i%3), "x"} {
			c.lockWith(name, fmt.Sprint(i), CallOptions{Limit: 2})
			c.run(oneT / 100)
		}
	}
	c.holdWith("x", "free", CallOptions{})
}

func TestR50_WaitersOfASemaphoreKeepTheirOrderInARestart(t *testing.T) {
	c, calls := fullSemaphore(t, "x", "c", "y", "c", "c")
	c.run(2 * oneT)
	last := calls[len(calls)-1].id
	c.nodes["c"].requester.semaphores.waiting[last].time++ // Messages advance the logical clock between calls.
	began := c.nodes["c"].requester.semaphores.waiting[last].time
	resumed := c.resume("c")
	if got := resumed.requester.semaphores.waiting[last].time; got != began {
		t.Errorf("the last call has the timestamp %d, want %d", got, began)
	}
	for _, call := range calls {
		if call.node == "c" && !resumed.Claim(c.clock("c"), call.id) {
			t.Fatal("a waiting call has not survived")
		}
	}
	c.collect("c")
	c.run(2 * oneT)
	for i, next := range calls[3:] {
		c.unlock(calls[i].node, calls[i].id)
		c.mustAcquireWithin(next.node, next.id, oneT/2)
	}
}

// The request of the node's next caller does not go to a member that is down.
func TestR59_TurnIsReleasedAtAMemberThatSeemsToBeDown(t *testing.T) {
	for _, member := range letters(3) {
		c, calls := fullSemaphore(t, "x", "y", "x")
		c.run(oneT / 4)
		c.nodes["x"].Hint(c.clock("x"), Hint{HintRefused, member})
		c.collect("x")
		c.end("x", calls[3].id)
		c.run(oneT / 50)
		if c.nodes["y"].requester.table.locals[LockName{Lock: lockS, Role: RoleTurn}.Encode()].lease == nil {
			t.Errorf("while %s seems to be down, the next node does not get the turn", member)
		}
	}
}
