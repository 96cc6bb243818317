package node

import (
	"testing"
)

// holdMany returns a client that holds the given number of locks at the root b and the leaf a. The
// client has sent its first Requests for them to the leaf c, which has not answered yet.
func holdMany(t *testing.T, locks int, change func(*Config)) (s *solo, toC []Message) {
	t.Helper()
	s = newClient(t, 3, change)
	s.ack("a", "b", "c")
	for i := range locks {
		toC = append(toC, holdOneMore(s, CallID(i+1))...)
	}
	return s, toC
}

// holdOneMore acquires a new lock from a and b, and returns the Requests that were sent to c.
func holdOneMore(s *solo, call CallID) (toC []Message) {
	lock := unrotated(call, 3)
	s.n.Lock(s.now, call, lock, CallOptions{LongHold: true})
	toC = to(s.take(), "c", MsgRequest)
	for _, name := range []string{"a", "b"} {
		out := s.answer(name, Message{Type: MsgGrant, Lock: lock, ID: s.n.requester.table.locals[lock].req.id, Number: uint64(call)})
		toC = append(toC, to(out, "c", MsgRequest)...)
	}
	return toC
}

func TestR55_EachAnswerAdmitsOneMoreRequest(t *testing.T) {
	const locks = minWindow + 10
	s, sent := holdMany(t, locks, nil)
	if len(sent) != minWindow {
		t.Fatalf("%d Requests went to c before its first answer, want %d", len(sent), minWindow)
	}
	for i := 0; i < len(sent); i++ {
		m := sent[i]
		more := to(s.answer("c", Message{Type: MsgGrant, Lock: m.Lock, ID: m.ID, Number: 1}), "c", MsgRequest)
		if want := min(1, locks-len(sent)); len(more) != want {
			t.Fatalf("answer %d admitted %d Requests, want %d", i+1, len(more), want)
		}
		sent = append(sent, more...)
	}
}

func TestR55_RequestsToASilentMemberWaitUntilItAnswersAKeepAlive(t *testing.T) {
	s, _ := holdMany(t, minWindow+10, nil)
	if got := to(s.waitWith(oneT/2, "a", "b"), "c", MsgRequest); len(got) != 0 {
		t.Errorf("%d Requests were repeated to the silent member, want 0", len(got))
	}
	if got := to(s.answer("c", Message{Type: MsgKeepAliveAck}), "c", MsgRequest); len(got) != minWindow {
		t.Errorf("%d Requests went to c after its answer, want %d", len(got), minWindow)
	}
}

func TestR55_BacklogIsBounded(t *testing.T) {
	const calls = 4
	s, _ := holdMany(t, 0, func(c *Config) { c.Limits.Calls = calls })
	for call := CallID(1); call <= minWindow+100; call++ {
		holdOneMore(s, call)
		s.n.Unlock(s.now, call)
	}
	if got := len(s.n.env.peer("c").window.backlog); got == 0 || got > 2*calls {
		t.Errorf("the backlog has %d entries, want 1 to %d", got, 2*calls)
	}
}

func TestR55_WindowRecoversFromLostRequestsWhileOthersAreAnswered(t *testing.T) {
	s, sent := holdMany(t, 3*minWindow, nil)
	last := sent[0] // All other Requests are lost.
	for range 2 {
		s.waitWith(oneT/16, "a", "b")
		last = s.one(s.answer("c", Message{Type: MsgGrant, Lock: last.Lock, ID: last.ID, Number: 1}), "c", MsgRequest)
		sent = to(s.answer("c", Message{Type: MsgKeepAliveAck, Echo: s.now - 1}), "c", MsgRequest)
	}
	if want := minWindow - 1; len(sent) != want {
		t.Errorf("the second KeepAliveAck admitted %d Requests, want %d", len(sent), want)
	}
}

func TestR55_WindowGrowsWithTheShortestRoundTrip(t *testing.T) {
	for trip, want := range map[Duration]int{Millisecond: 64, 100 * Millisecond: 100, 300 * Millisecond: 256} {
		s := newClient(t, 3, nil)
		s.n.env.peer("c").window = window{} // Discard the round trip of the first KeepAlive.
		for _, sample := range []Duration{trip, 2 * trip} {
			sent := s.now + 1
			s.now = sent.Add(sample)
			s.answer("c", Message{Type: MsgKeepAliveAck, Echo: sent})
		}
		if got := s.n.env.peer("c").window.size(); got != want {
			t.Errorf("the window for a round trip of %v has size %d, want %d", trip, got, want)
		}
	}
}

func TestR55_BurstOfWaitersFillsOnlyTheWindowOfASpareMember(t *testing.T) {
	s, _ := holdMany(t, 0, nil)
	for call := range CallID(3 * minWindow) {
		s.n.Lock(s.now, call+1, unrotated(call, 3), CallOptions{LongHold: true, Try: call%2 == 0})
	}
	out := s.take()
	if needed, spare := len(to(out, "a", MsgRequest)), len(to(out, "c", MsgRequest)); needed != 3*minWindow || spare != minWindow {
		t.Errorf("%d Requests went to the quorum and %d to the spare member, want all and %d", needed, spare, minWindow)
	}
}

// A waiter's Request to its quorum is not counted. If its answer made permanent room, each such
// Request would add one to the Requests in flight, for as long as held locks wait for the member.
func TestR55_AnswerToAnUncountedRequestDoesNotEnlargeTheWindow(t *testing.T) {
	for _, answer := range []MessageType{MsgGrant, MsgQueued} {
		s, inFlight := holdMany(t, 3*minWindow, nil)
		lock := "x"
		var uncounted []Message
		for call := CallID(1000); len(uncounted) == 0; call++ { // Find a lock whose quorum includes c.
			lock += "x"
			s.n.Lock(s.now, call, lock, CallOptions{})
			uncounted = to(s.take(), "c", MsgRequest)
		}
		out := s.answer("c", Message{Type: answer, Lock: lock, ID: uncounted[0].ID, Number: 1, Owner: "y"})
		var next []Message
		for _, m := range append(inFlight, to(out, "c", MsgRequest)...) {
			out = s.answer("c", Message{Type: MsgGrant, Lock: m.Lock, ID: m.ID, Number: 1})
			next = append(next, to(out, "c", MsgRequest)...)
		}
		if len(next) != minWindow {
			t.Errorf("one round trip after %v, %d Requests are in flight, want %d", answer, len(next), minWindow)
		}
	}
}

// When a silent member returns, the held locks and the waiters all have Requests for it.
func TestR55_RoomInTheWindowGoesToHeldLocksBeforeWaiters(t *testing.T) {
	const held = 3 * minWindow
	s, _ := holdMany(t, held, nil)
	s.waitWith(oneT/2, "a", "b")
	for call := CallID(held + 1); call <= held+minWindow; call++ {
		s.n.Lock(s.now, call, unrotated(call, 3), CallOptions{LongHold: true})
	}
	s.take()
	sent := to(s.answer("c", Message{Type: MsgKeepAliveAck}), "c", MsgRequest)
	if len(sent) != minWindow {
		t.Fatalf("%d Requests went to c after its answer, want %d", len(sent), minWindow)
	}
	for _, m := range sent {
		if s.n.requester.table.locals[m.Lock].req.state != requestHolding {
			t.Fatalf("the Request of the waiter for %s overtook the Requests of the held locks", m.Lock)
		}
	}
}

func TestR55_RetriesToASpareMemberFillOnlyItsWindow(t *testing.T) {
	for _, isFull := range []bool{false, true} {
		s, _ := holdMany(t, 0, nil)
		for call := range CallID(2 * minWindow) {
			s.n.Lock(s.now, call+1, unrotated(call, 3), CallOptions{LongHold: true})
			for _, m := range s.take() {
				reply := Message{Type: MsgQueued, Lock: m.Lock, ID: m.ID, Owner: "y"}
				if isFull && m.To == "c" {
					reply = Message{Type: MsgNotReady, Lock: m.Lock, ID: m.ID, Reason: ReasonQueueFull}
				}
				s.answer(m.To, reply)
			}
		}
		s.waitWith(oneT/4-1, "a", "b", "c")
		if got := len(to(s.wait(1), "c", MsgRequest)); got != minWindow {
			t.Errorf("full %t: %d Requests were repeated to the spare member, want %d", isFull, got, minWindow)
		}
	}
}
