package node

import "testing"

// stall pauses a node for d. Messages to the node are delivered after the pause.
func stall(c *cluster, name string, d Duration) {
	n := c.nodes[name]
	c.filter = func(m *Message) verdict {
		if m.To == name {
			return hold
		}
		return pass
	}
	delete(c.nodes, name)
	c.run(d)
	c.nodes[name], c.filter = n, nil
	for _, m := range c.held {
		c.fly(m)
	}
	c.held = nil
}

// until runs the cluster until the call has the given event, and returns the elapsed time.
func until(c *cluster, name string, which EventType, call CallID) Duration {
	from := c.now
	for c.event(name, which, call) == nil && c.now.Sub(from) < 20*oneT {
		c.run(Millisecond)
	}
	return c.now.Sub(from)
}

// A member's stall must not inflate its round-trip estimate. Otherwise its next failure would be
// detected late.
func TestR26_TryLockAfterAMemberStalled(t *testing.T) {
	c := readyCluster(t, 3, nil)
	stall(c, "b", 10*oneT)
	c.run(oneT / 2)
	c.filter = func(*Message) verdict { return drop } // a is partitioned.
	call := c.lockWith("a", lockL, CallOptions{Try: true})
	if took := until(c, "a", EventFailed, call); took > oneT/4 {
		t.Errorf("TryLock took %d ms; the round trip is 2 ms, T/24 is 42 ms", took/Millisecond)
	}
}

// After a short stall, a node has not read its replies yet. If it considered its members down, it
// would request majority votes, which makes every lock more expensive.
func TestR33_ShortStallOfAClientTakesNoVotes(t *testing.T) {
	c := readyCluster(t, 7, nil)
	c.lock("a", lockL)
	x := c.start("x")
	c.run(100 * Millisecond)
	c.lock("x", lockL) // This call waits.
	c.run(oneT / 2)
	// Wait until x has KeepAlives in flight.
	for kept := x.requester.heartbeat.lastKeepAlive; x.requester.heartbeat.lastKeepAlive == kept; {
		c.run(Millisecond / 10)
	}
	stall(c, "x", 60*Millisecond) // The reply timeout is 42 ms.
	c.reset()
	c.run(3 * oneT)
	without := 0
	for i := range c.sent {
		if m := &c.sent[i]; m.Type == MsgKeepAliveAck && m.Vote != VoteTree {
			without++
		}
	}
	if without > 0 {
		t.Errorf("%d answers without a vote for the tree within 3 T", without)
	}
}

// After a long stall, a probe shows that the members are still up.
func TestR22_LockAfterALongStall(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.run(oneT / 10) // Let all messages arrive.
	stall(c, "a", 60*oneT+oneT/2)
	if took := until(c, "a", EventAcquired, c.lock("a", lockL)); took > oneT/8 {
		t.Errorf("a free lock took %d ms, all members being up (T = 1000 ms)", took/Millisecond)
	}
}

// A TryLock waits for the members that are being dialed. A stall says nothing about the time that a
// dial takes, so it must not prolong that wait.
func TestR26_TryLockAwaitsDialsAfterAStall(t *testing.T) {
	const roundTrip = 2 * Millisecond
	const stall = oneT / 4
	s := newDistantClient(t, 2, 2, 2)
	s.wait(stall)
	for _, name := range letters(3) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now.Add(-stall)})
		s.n.Hint(s.now, Hint{HintDialing, name})
	}
	dial := s.n.env.timing.retry + dialRoundTrips*roundTrip
	s.wait(dial - 1)
	if !s.n.env.awaitsDials() {
		t.Error("the members had too little time to connect")
	}
	s.wait(1)
	if s.n.env.awaitsDials() {
		t.Errorf("a TryLock still waits for the dials after %v", dial)
	}
}
