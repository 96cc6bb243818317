package node

import "testing"

// stall has a node stand still for d; what was sent to it waits in its sockets.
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

// until runs until the call has that event, and says how long it took.
func until(c *cluster, name string, which EventType, call CallID) Duration {
	from := c.now
	for c.event(name, which, call) == nil && c.now.Sub(from) < 20*oneT {
		c.run(Millisecond)
	}
	return c.now.Sub(from)
}

// The time in which a member stood still is no round trip: others go on noticing at once
// when it does not answer.
func TestR26_TryLockAfterAMemberStoodStill(t *testing.T) {
	c := readyCluster(t, 3, nil)
	stall(c, "b", 10*oneT)
	c.run(oneT / 2)
	c.filter = func(*Message) verdict { return drop } // a is cut off
	call := c.lockWith("a", "L", CallOptions{Try: true})
	if took := until(c, "a", EventFailed, call); took > oneT/4 {
		t.Errorf("TryLock took %d ms; the round trip is 2 ms, T/24 is 42 ms", took/Millisecond)
	}
}

// One that stood still for a moment has not read the answers yet. If it took its members for
// dead, it would ask them for votes for the majority, and every lock would cost more.
func TestR33_ShortStallOfAClientTakesNoVotes(t *testing.T) {
	c := readyCluster(t, 7, nil)
	c.lock("a", "L")
	x := c.start("x")
	c.run(100 * Millisecond)
	c.lock("x", "L") // waits
	c.run(oneT / 2)
	for kept := x.heartbeat.lastKeepAlive; x.heartbeat.lastKeepAlive == kept; { // its KeepAlives are on their way
		c.run(Millisecond / 10)
	}
	stall(c, "x", 60*Millisecond) // T/24 is 42 ms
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

// After a long stall a probe shows that the members are there.
func TestR22_LockAfterALongStall(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.run(oneT / 10) // nothing is under way
	stall(c, "a", 60*oneT+oneT/2)
	if took := until(c, "a", EventAcquired, c.lock("a", "L")); took > oneT/8 {
		t.Errorf("a free lock took %d ms, all members being up (T = 1000 ms)", took/Millisecond)
	}
}
