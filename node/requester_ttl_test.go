package node

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

const shortTTL = oneT / 10

// holdWith acquires a lock with the given options.
func (c *cluster) holdWith(name, lock string, opt CallOptions) CallID {
	c.tb.Helper()
	call := c.lockWith(name, lock, opt)
	c.run(10 * c.delay)
	c.mustAcquire(name, call)
	return call
}

// validityOf returns the time until the deadline of a lease, or zero if the call has none.
func (c *cluster) validityOf(name string, call CallID) Duration {
	until, held := c.nodes[name].Deadline(c.clock(name), call)
	if !held {
		return 0
	}
	return until.Sub(c.clock(name))
}

// isolate drops all messages from and to the named node for d.
func (c *cluster) isolate(name string, d Duration) {
	c.filter = func(m *Message) verdict {
		if m.From == name || m.To == name {
			return drop
		}
		return pass
	}
	c.run(d)
	c.filter = nil
}

func TestR72_LockOfADeadNodeExpiresAfterItsOwnTTL(t *testing.T) {
	for kind, opt := range map[string]CallOptions{"mutex": {}, "reader": {Shared: true}, "slot": {Limit: 3}} {
		for _, holder := range []string{"x", "c"} {
			t.Run(kind+" on "+holder, func(t *testing.T) {
				c := clusterWithClient(t, 3)
				opt.TTL = shortTTL
				c.holdWith(holder, lockL, opt)
				waiter := c.lock("b", lockL)
				c.run(3 * oneT)
				c.crash(holder)
				c.resume("a") // A checkpoint keeps the TTL of each grant.
				c.run(shortTTL)
				c.mustWait("b", waiter)
				c.run(shortTTL/10 + 4*c.delay)
				c.mustAcquire("b", waiter)
			})
		}
	}
}

func TestR72_OtherLeasesOfTheNodeKeepTheirTTLs(t *testing.T) {
	c := clusterWithClient(t, 3)
	short := c.holdWith("x", "short", CallOptions{TTL: shortTTL})
	middle := c.holdWith("x", "middle", CallOptions{TTL: 4 * shortTTL})
	long := c.holdWith("x", "long", CallOptions{LongHold: true})
	successor := c.lock("a", "short")
	c.isolate("x", 2*shortTTL)
	c.mustAcquire("a", successor)
	c.run(oneT)
	if c.validityOf("x", short) != 0 || c.validityOf("x", middle) == 0 {
		t.Error("the first partition must end the short lease, and no other")
	}
	c.isolate("x", 6*shortTTL)
	c.run(oneT)
	if c.validityOf("x", middle) != 0 || c.validityOf("x", long) == 0 {
		t.Error("the second partition must end the middle lease, and no other")
	}
}

// The holder must replace the grant of the crashed member before its short lease ends (R24).
func TestR72_ShortLeaseSurvivesTheCrashOfAnyMember(t *testing.T) {
	for members := 3; members <= testsize.Of(4, 9); members++ {
		for _, victim := range letters(members) {
			t.Run(fmt.Sprint(members, victim), func(t *testing.T) {
				c := clusterWithClient(t, members)
				call := c.holdWith("x", lockL, CallOptions{TTL: shortTTL})
				for _, name := range c.members {
					c.lock(name, lockL)
				}
				c.run(shortTTL / 4)
				c.crash(victim)
				c.run(2 * oneT)
				c.start(victim)
				c.run(2 * oneT)
				if !c.unlock("x", call) {
					t.Error("the lease was lost")
				}
			})
		}
	}
}

// The member has ended the grant, but its session continues, so no reply shows that.
func TestR72_GrantThatExpiredInTransitDoesNotCount(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{TTL: shortTTL})
	asked := s.now
	s.waitWith(shortTTL, "a", "b", "c")
	for _, name := range []string{"a", "b"} {
		s.answer(name, Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Echo: asked})
	}
	if s.waitWith(shortTTL/4, "a", "b", "c"); s.n.requester.table.holding != 0 {
		t.Fatal("the request holds the lock by grants that had expired when they arrived")
	}
	s.grant("a", 2)
	if s.grant("b", 2); !s.acquired(1) {
		t.Error("new grants do not count")
	}
}

func TestR72_HolderReplacesAGrantThatHasTimedOut(t *testing.T) {
	c := clusterWithClient(t, 3)
	call := c.holdWith("x", lockL, CallOptions{TTL: shortTTL})
	for _, name := range c.members {
		c.isolate(name, 2*shortTTL)
		c.run(shortTTL / 4)
	}
	if !c.unlock("x", call) {
		t.Error("the lease was lost, although two members were always connected")
	}
}

func TestR72_EachLocalCallerGetsItsOwnTTL(t *testing.T) {
	c := clusterWithClient(t, 3)
	first := c.holdWith("a", lockL, CallOptions{})
	ttls := []Duration{oneT / 2, shortTTL, 0, shortTTL, shortTTL, 0}
	var calls []CallID
	for _, ttl := range ttls {
		calls = append(calls, c.lockWith("x", lockL, CallOptions{TTL: ttl, LongHold: true}))
	}
	c.run(shortTTL)
	later := c.lock("b", lockL)
	c.nodes["x"].Cancel(c.clock("x"), calls[0]) // The next caller inherits the place, but not the TTL.
	c.collect("x")
	c.run(shortTTL)
	c.unlock("a", first)
	c.run(10 * c.delay)
	c.mustAcquire("x", calls[1])
	c.nodes["b"].Cancel(c.clock("b"), later)
	c.collect("b")
	for i := 1; i < len(calls); i++ {
		c.run(10 * c.delay)
		want := newTiming(cmp.Or(ttls[i], oneT), testDrift).grantValidity
		if left := c.validityOf("x", calls[i]); left > want || left < want/2 {
			t.Errorf("call %d with the TTL %d has %d ns left", i, ttls[i], left)
		}
		c.unlock("x", calls[i])
	}
}

func TestR72_KeepAlivesFollowTheShortestRequest(t *testing.T) {
	c := clusterWithClient(t, 3)
	c.holdWith("x", "long", CallOptions{LongHold: true})
	rounds := func() int {
		c.reset()
		c.run(oneT)
		return c.sentBy("x") / len(c.members)
	}
	short := c.holdWith("x", "short", CallOptions{TTL: shortTTL})
	if got := rounds(); got < 155 || got > 165 {
		t.Errorf("with a short lease, the node sends %d rounds in one TTL, want 160", got)
	}
	c.unlock("x", short)
	if got := rounds(); got > 18 {
		t.Errorf("after the short lease, the node sends %d rounds in one TTL, want 16", got)
	}
}

func TestR72_TTLThatIsTooShortForTheLinksBlocksNobody(t *testing.T) {
	for _, delay := range []Duration{shortTTL * 43 / 100, shortTTL * 6 / 10} {
		c := clusterWithClient(t, 3)
		c.delay = delay
		c.run(oneT)
		c.lockWith("x", lockL, CallOptions{TTL: shortTTL})
		c.run(shortTTL)
		calls := map[string]CallID{"x": c.lock("x", lockL), "a": c.lock("a", lockL)}
		for end := c.now.Add(3 * oneT); c.now < end; c.run(shortTTL) {
			for name, call := range calls {
				c.unlock(name, call)
			}
		}
		for name, call := range calls {
			c.mustAcquire(name, call)
		}
		if vote := c.status("a").Peers[1].Vote; vote != VoteTree {
			t.Errorf("the members vote %v, although that cannot help", vote)
		}
	}
}

func TestR72_MembersLogTheExpiryOfAShortLease(t *testing.T) {
	c := clusterWithClient(t, 3)
	c.holdWith("x", lockL, CallOptions{TTL: shortTTL})
	c.run(LongLeaseAge + shortTTL)
	c.crash("x")
	c.run(2 * shortTTL)
	if e := c.lastLogged("a", EventLeaseEnded); e.Outcome.Reason != string(LossExpired) {
		t.Errorf("got %+v, want an expiry", e.Outcome)
	}
}
