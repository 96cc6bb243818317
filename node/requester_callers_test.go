package node

import "testing"

// Once a Validate or an Inquire shows that other nodes wait, the holder makes at most 8 more local
// handoffs within T/4. Then it releases the lock, and the remaining callers get a new request with
// a new timestamp.
func TestR25_AtMostEightHandoffsOnceOthersWait(t *testing.T) {
	for _, which := range []MessageType{MsgValidate, MsgInquire} {
		s := newHolder(t)
		for call := CallID(2); call <= 40; call++ {
			s.lock(call, CallOptions{})
		}
		unlock := func(call CallID) []Message {
			t.Helper()
			if !s.n.Unlock(s.now, call) {
				t.Fatalf("call %d does not hold", call)
			}
			return s.take()
		}
		for call := CallID(1); call <= 20; call++ { // No other node is waiting yet.
			if out := unlock(call); len(out) > 0 || !s.acquired(call+1) {
				t.Fatalf("want a local handoff to call %d, got %v", call+1, shows(out))
			}
		}
		s.answer("a", Message{Type: which, Lock: lockL, ID: s.id(), Number: 11})
		for call := CallID(21); call <= 28; call++ {
			if out := unlock(call); len(out) > 0 || !s.acquired(call+1) {
				t.Fatalf("%v: want handoff %d to call %d, got %v", which, call-20, call+1, shows(out))
			}
		}
		first, time := s.id(), s.n.requester.table.locals[lockL].req.time
		out := unlock(29)
		if m := s.one(out, "a", MsgRelease); m.ID != first || s.acquired(30) {
			t.Errorf("%v: want Release after 8 handoffs, got %v", which, shows(out))
		}
		if m := s.one(out, "a", MsgRequest); m.RequestTime <= time || m.ID == first {
			t.Errorf("%v: want the others to ask anew, with a new timestamp and id, got %+v", which, m)
		}
	}
}

// A member that grants the head of its queue does not report the other waiters at once. A request
// that had to wait therefore assumes that others still wait.
func TestR25_RequestThatWaitedIsLimitedFromTheStart(t *testing.T) {
	for _, test := range []struct {
		hold Duration
		want int // The number of local handoffs.
	}{{0, 8}, {oneT/4 - 1, 8}, {oneT / 4, 0}} {
		s := newClient(t, 3, nil)
		for call := CallID(1); call <= 20; call++ {
			s.lock(call, CallOptions{LongHold: true})
		}
		s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: true, Ahead: 1})
		s.waitWith(oneT/2, "a", "b", "c") // The wait does not count toward the limit.
		for _, name := range letters(3) {
			s.grant(name, 1)
		}
		s.waitWith(test.hold, "a", "b", "c")
		handoffs := -1
		for call := CallID(1); s.acquired(call); call++ {
			handoffs++
			s.n.Unlock(s.now, call)
			s.take()
		}
		if handoffs != test.want {
			t.Errorf("after a first lease of %d ns: %d local handoffs, want %d", test.hold, handoffs, test.want)
		}
	}
}

func TestR25_RestoredLeaseIsLimited(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.start("x")
	c.start("y")
	c.run(oneT)
	holder := c.lockWith("x", lockL, CallOptions{Resumable: true})
	c.run(10 * Millisecond)
	waiter := c.lock("y", lockL)
	c.run(10 * Millisecond)
	c.resume("x")
	c.nodes["x"].Claim(c.clock("x"), holder)
	c.collect("x")
	leases := 0
	for ; c.event("y", EventAcquired, waiter) == nil && leases < 100; leases++ {
		next := c.lock("x", lockL)
		c.unlock("x", holder)
		c.run(5 * Millisecond)
		holder = next
	}
	if leases != 1+maxLocalHandoffs {
		t.Errorf("x served %d leases before the waiter, want %d", leases, 1+maxLocalHandoffs)
	}
}

func TestR25_HandoffsEndAfterAQuarterOfTheTTL(t *testing.T) {
	for _, test := range []struct {
		wait Duration
		want bool
	}{{oneT/4 - 1, true}, {oneT / 4, false}} {
		s := newHolder(t)
		s.lock(2, CallOptions{})
		s.answer("a", Message{Type: MsgValidate, Lock: lockL, ID: s.id(), Number: 11})
		s.waitWith(test.wait, "a", "b", "c")
		s.n.Unlock(s.now, 1)
		s.take()
		if s.acquired(2) != test.want {
			t.Errorf("%d after others were known to wait: want a local handoff %v", test.wait, test.want)
		}
	}
}

// TryLock sends the same Requests as Lock, but waits for at most two round trips plus T/24.
func TestR26_TryLockTakesTwoRoundTripsAtMost(t *testing.T) {
	s := newClient(t, 3, nil)
	const roundTrip = 20 * Millisecond
	s.wait(roundTrip)
	for _, name := range []string{"a", "b"} {
		s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now.Add(-roundTrip)})
	}
	s.n.Hint(s.now, Hint{HintRefused, "c"})
	s.lock(1, CallOptions{Try: true})
	const most = 2*roundTrip + 41_666_666
	s.waitWith(most-1, "a")
	if _, ok := s.failed(1); ok {
		t.Error("failed before its time is over")
	}
	s.waitWith(1, "a")
	if failure, ok := s.failed(1); !ok || failure != FailNoQuorum {
		t.Errorf("want the call failed for want of a quorum, got %v, %v", failure, ok)
	}
	if len(s.n.requester.table.requests) != 0 {
		t.Error("want the request given up")
	}
}

// A TryLock is busy if a local caller holds the lock, if a member reports a holder, or if the
// request is still queued when the time is up.
func TestR26_TryLockIsBusy(t *testing.T) {
	queued := func(s *solo, holds bool) {
		s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: holds, Since: 5, Ahead: 1})
	}
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{Try: true})
	queued(s, true)
	s.waitWith(10*Millisecond-1, "a", "b", "c")
	if _, ok := s.failed(1); ok {
		t.Error("failed though a Release may be on its way")
	}
	s.waitWith(1, "a", "b", "c")
	e := findEvent(s.events, EventFailed, 1)
	if e == nil || e.Failure != FailBusy || e.Wait.Owner != "y" || !e.Wait.OwnerHolds || e.Wait.Since != 5+10*Millisecond {
		t.Errorf("want busy by y after 10 ms, got %+v", e)
	}
	s.one(s.out, "b", MsgRelease)

	s = newClient(t, 3, nil)
	s.lock(1, CallOptions{Try: true})
	queued(s, false)
	if _, ok := s.failed(1); ok {
		t.Error("failed though nobody is known to hold, and there is time")
	}
	s.waitWith(oneT/4, "a", "b", "c")
	if failure, ok := s.failed(1); !ok || failure != FailBusy {
		t.Errorf("want busy when the time is over, got %v, %v", failure, ok)
	}

	s = newHolder(t)
	s.lock(2, CallOptions{Try: true})
	if failure, ok := s.failed(2); !ok || failure != FailBusy || len(s.out) > 0 {
		t.Errorf("want busy at once while a local caller holds, got %v, %v, %v", failure, ok, shows(s.out))
	}
}

// If the holder's Release arrives within the grace period, the TryLock has its full time to collect
// the other grants.
func TestR26_TryLockGoesOnAfterARelease(t *testing.T) {
	s := newClient(t, 3, nil)
	s.ack("a", "b", "c")
	s.lock(1, CallOptions{Try: true})
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: true, Ahead: 1})
	s.grant("a", 1)
	s.wait(20 * Millisecond)
	if failure, failed := s.failed(1); failed {
		t.Fatalf("failed with %v, though nobody holds the lock any more", failure)
	}
	if s.grant("b", 1); !s.acquired(1) {
		t.Error("want the lock")
	}
}

// A TryLock behind another local caller fails as busy when that caller acquires the lock.
func TestR26_TryLockBehindALocalCaller(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.lock(2, CallOptions{Try: true})
	s.grant("a", 1)
	s.grant("b", 1)
	if failure, ok := s.failed(2); !ok || failure != FailBusy || !s.acquired(1) {
		t.Errorf("want call 2 busy as call 1 has the lock, got %v, %v", failure, ok)
	}
	s = newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.lock(2, CallOptions{Try: true})
	s.waitWith(oneT, "a", "b", "c")
	if failure, ok := s.failed(2); !ok || failure != FailBusy {
		t.Errorf("want call 2 busy, as call 1 stands before it, got %v, %v", failure, ok)
	}
	if _, ok := s.failed(1); ok {
		t.Error("want call 1 to wait on")
	}
}

// If the caller that started a request cancels, the next local caller inherits the request.
func TestLocalCallerInheritsTheRequest(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{Label: "one"})
	id := s.id()
	s.lock(2, CallOptions{Label: "two"})
	if !s.n.Cancel(s.now, 1) || s.n.Cancel(s.now, 1) {
		t.Error("want call 1 canceled once")
	}
	if out := s.take(); len(out) > 0 || s.id() != id {
		t.Errorf("want the request kept, got %v", shows(out))
	}
	s.grant("a", 1)
	s.grant("b", 1)
	if !s.acquired(2) || s.acquired(1) {
		t.Error("want the lock for call 2")
	}
	if s.n.Cancel(s.now, 2) || s.n.Cancel(s.now, 9) {
		t.Error("want no Cancel of a lease or of nothing")
	}
	if s.n.Unlock(s.now, 9) {
		t.Error("want no Unlock of nothing")
	}
}

// A failure distinguishes a busy lock from a missing quorum, and names the holder or the
// unreachable members.
func TestCanceledCallReportsWhyItWaited(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{ReportWait: true})
	s.answer("b", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: true, Ahead: 2})
	if e := findEvent(s.events, EventWaiting, 1); e == nil || e.Wait.Owner != "y" || e.Wait.Ahead != 2 {
		t.Errorf("want to be told of y, got %+v", e)
	}
	before := len(s.events)
	s.answer("b", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: true, Ahead: 2, Since: 9})
	if len(s.events) != before {
		t.Error("told again though nothing changed but the time")
	}
	s.n.Hint(s.now, Hint{HintRefused, "c"})
	s.take()
	s.n.Cancel(s.now, 1)
	s.take()
	e := findEvent(s.events, EventFailed, 1)
	if e == nil || e.Failure != FailBusy || e.Wait.Owner != "y" || len(e.Wait.Unreachable) != 1 || e.Wait.Unreachable[0] != "c" {
		t.Errorf("want busy by y, c missing, got %+v", e)
	}
}

// A TryLock ends on time even if no message arrives.
func TestR26_TryLockEndsByItself(t *testing.T) {
	s := newClient(t, 3, nil)
	s.waitWith(oneT/4, "a", "b", "c")
	s.lock(1, CallOptions{Try: true})
	// The members are up with a round trip of zero, but their replies to the Request are lost.
	s.ack("a", "b", "c")
	s.waitWith(41_666_666, "a", "b", "c")
	if failure, ok := s.failed(1); !ok || failure != FailNoQuorum {
		t.Errorf("want the call failed after T/24, got %v, %v", failure, ok)
	}
}

// Members are notified of each local handoff, so a waiter learns which caller holds the lock and
// for how long.
func TestQueuedNamesTheCallerThatHolds(t *testing.T) {
	c := readyCluster(t, 3, nil)
	busy := func(label string, atLeast, atMost Duration) {
		t.Helper()
		try := c.lockWith("b", lockL, CallOptions{Label: "curious", Try: true})
		c.run(oneT / 8)
		e := c.event("b", EventFailed, try)
		if e == nil || e.Failure != FailBusy {
			t.Fatalf("want busy, got %+v", e)
		}
		if info := e.Wait; info.Owner != "a" || info.Label != label || info.Since < atLeast || info.Since > atMost {
			t.Errorf("want %q of a for %d to %d, got %q of %s for %d", label, atLeast, atMost, info.Label, info.Owner, info.Since)
		}
	}
	first := c.lockWith("a", lockL, CallOptions{Label: "first"})
	c.run(oneT / 8)
	c.mustAcquire("a", first)
	second := c.lockWith("a", lockL, CallOptions{Label: "second"})
	c.run(oneT)
	busy("first", oneT, oneT+oneT/4)
	c.unlock("a", first)
	c.mustAcquire("a", second)
	if c.event("a", EventAcquired, first).ID != c.event("a", EventAcquired, second).ID {
		t.Fatal("the lock was asked for anew: this test is of handoffs")
	}
	c.run(oneT / 8)
	busy("second", 0, oneT/4)
	c.run(oneT) // Members that were contacted later know the caller too.
	busy("second", oneT, oneT+oneT/2)
}

// A TryLock soon learns that the lock is held, however long the lease TTL is. The retries to a
// member that does not know the holder become less frequent.
func TestR26_TryLockRetriesWithBackoff(t *testing.T) {
	s := newClient(t, 3, func(c *Config) { c.LeaseTTL = 48 * Second })
	s.ack("a", "b", "c")
	s.lock(1, CallOptions{Try: true})
	s.grant("b", 1)
	for _, ms := range []Duration{10, 20, 40} {
		s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", RequestTime: 5, Ahead: 1})
		if early := s.wait(ms*Millisecond - 1); len(early) > 0 {
			t.Fatalf("want a pause of %d ms, got %v", ms, shows(early))
		}
		s.one(s.wait(1), "a", MsgRequest)
	}
}

// A TryLock repeats its Request to learn the current holder.
func TestR26_TryLockRetriesToLearnTheHolder(t *testing.T) {
	s := newClient(t, 3, nil)
	s.ack("a", "b", "c")
	first := s.one(s.lock(1, CallOptions{Try: true}), "a", MsgRequest)
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", RequestTime: 5, Ahead: 1})
	again := s.one(s.waitWith(10*Millisecond, "a", "b", "c"), "a", MsgRequest)
	if again.ID != first.ID {
		t.Errorf("want the same request again, got %+v", again)
	}
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "z", RequestTime: 4, OwnerHolds: true, Ahead: 1})
	s.waitWith(10*Millisecond, "a", "b", "c")
	if e := findEvent(s.events, EventFailed, 1); e == nil || e.Failure != FailBusy || e.Wait.Owner != "z" || !e.Wait.OwnerHolds {
		t.Errorf("want busy by z, which holds, got %+v", e)
	}
}

// A TryLock that had to yield is behind another request, so it fails as busy and not for lack of a
// quorum.
func TestR26_TryLockThatYieldedIsBusy(t *testing.T) {
	s := newClient(t, 3, nil)
	s.ack("a", "b", "c")
	s.lock(1, CallOptions{Try: true})
	s.grant("a", 1)
	s.answer("a", Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: 1, Contender: "y", RequestTime: 5})
	s.answer("b", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "z", RequestTime: 6, Ahead: 1})
	s.waitWith(oneT/24, "a", "b", "c")
	if e := findEvent(s.events, EventFailed, 1); e == nil || e.Failure != FailBusy || e.Wait.Owner != "y" || e.Wait.OwnerHolds {
		t.Errorf("want busy, with y first in line, got %+v", e)
	}
}

// A call can run out of time just after its node has replaced the request that was queued.
func TestR26_CallBehindAHolderFailsAsBusyUnderANewID(t *testing.T) {
	for _, holder := range []string{"x", "a"} {
		c := clusterWithClient(t, 3)
		first := c.holdWith(holder, lockL, CallOptions{LongHold: true})
		if holder != "x" {
			first = c.lock("x", lockL)
		}
		second := c.lockWith("x", lockL, CallOptions{TTL: oneT / 2})
		c.run(2 * oneT)
		c.end("x", first)
		c.end("x", second)
		if e := c.event("x", EventFailed, second); e == nil || e.Failure != FailBusy {
			t.Errorf("held by %s: got %+v, want that the lock was busy", holder, e)
		}
	}
}
