package node

import (
	"fmt"
	"testing"
)

// take makes a node lock and unlock repeatedly, and returns the number of messages that were sent.
func (c *cluster) take(name, lock string, times int, opt CallOptions) int {
	c.tb.Helper()
	c.reset()
	for range times {
		call := c.lockWith(name, lock, opt)
		for range 4 {
			if c.event(name, EventAcquired, call) == nil {
				c.run(c.delay)
			}
		}
		if !c.unlock(name, call) {
			c.tb.Fatalf("%s did not have the lock within two round trips", name)
		}
	}
	total, _ := c.count()
	return total
}

// cachingCluster returns a cluster of three in which a has just cached the lock L.
func cachingCluster(t *testing.T) *cluster {
	t.Helper()
	c := durableCluster(t, 3)
	if got := c.take("a", lockL, 8, CallOptions{}); got != 8*3-1 {
		t.Fatalf("8 locks took %d messages, want 3 each but for the last Release", got)
	}
	return c
}

func TestR51_CachedLockNeedsNoMessage(t *testing.T) {
	c := cachingCluster(t)
	for i := range 100 {
		c.run(oneT/24 - 1)
		if got := c.take("a", lockL, 1, CallOptions{Try: i%2 == 0}); got != 0 {
			t.Fatalf("lock %d took %d messages, want none", i, got)
		}
	}
	if list := c.nodes["a"].Report(c.clock("a"), lockL, "").List; list[0].State != 0 {
		t.Errorf("its node reports a request: %+v", list[0])
	}
	c.run(oneT / 24)
	if total, by := c.count(); total != 1 || by[MsgRelease] != 1 {
		t.Errorf("after T/24: %v, want a Release", by)
	}
	if got := c.take("a", lockL, 5, CallOptions{}); got != 2 {
		t.Errorf("the next burst took %d messages, want Request and Grant", got)
	}
}

func TestR51_EachCallerGetsAHigherToken(t *testing.T) {
	c := cachingCluster(t)
	var last uint64
	for range 3 {
		call := c.lock("a", lockL)
		token := c.token("a", call, 2*c.delay)
		if c.unlock("a", call); token <= last || c.nodes["a"].requester.table.cached != 1 {
			t.Fatalf("token %d after %d, %d kept", token, last, c.nodes["a"].requester.table.cached)
		}
		last = token
	}
}

func TestR51_GrantsMustStillCount(t *testing.T) {
	s := newHolder(t)
	s.n.requester.cache.streaks[streakKey(lockL)] = DefaultLimits().CacheAfter
	s.n.Unlock(s.now, 1)
	s.none(s.take(), "b", MsgRelease)
	s.sessions["b"] = 2
	s.ack("b")
	out := s.lock(2, CallOptions{})
	if s.acquired(2) || s.one(out, "b", MsgRelease).ID == s.one(out, "b", MsgRequest).ID {
		t.Error("want the lock asked for anew: the session of a grant is over")
	}
}

func TestR51_LongHoldsAlwaysAsk(t *testing.T) {
	c := readyCluster(t, 2, nil) // With two members, a holder has already contacted all of them.
	c.take("a", lockL, 8, CallOptions{})
	if got := c.take("a", lockL, 20, CallOptions{LongHold: true}); got != 1+20*3 {
		t.Errorf("%d messages, want a Release and 3 a lock", got)
	}
}

func TestR51_Limits(t *testing.T) {
	c := readyCluster(t, 1, nil)
	for i := range 1100 {
		c.take("a", fmt.Sprint("once", i), 1, CallOptions{})
	}
	for i := range 70 {
		c.take("a", fmt.Sprint("often", i), 8, CallOptions{})
	}
	if n := c.nodes["a"]; n.requester.table.cached != 64 || len(n.requester.cache.streaks) > 1024 {
		t.Errorf("%d locks kept and %d counted, want 64 and at most 1024", n.requester.table.cached, len(n.requester.cache.streaks))
	}
}

func TestR51_StopsRelease(t *testing.T) {
	for name, stop := range map[string]func(*Core, Instant){
		"Shutdown": (*Core).Shutdown, "Suspend": func(n *Core, now Instant) { suspend(n, now) },
	} {
		c := cachingCluster(t)
		stop(c.nodes["a"], c.clock("a"))
		if out := c.nodes["a"].TakeOutput().Messages; len(to(out, "b", MsgRelease)) != 1 {
			t.Errorf("%s sends %v, want a Release", name, shows(out))
		}
	}
}

// Such a lock costs three messages for each other member of the path, as it would without caching.
func TestR51_NodesThatLockOncePayNothing(t *testing.T) {
	c := readyCluster(t, 7, nil)
	for i := range 20 {
		c.start(fmt.Sprint("x", i))
	}
	c.run(oneT)
	for _, name := range c.names {
		want := 9
		if c.nodes[name].env.isVoter {
			want = 6
		}
		if got := c.take(name, lockL, 1, CallOptions{}); got != want {
			t.Errorf("%s: %d messages, want %d", name, got, want)
		}
		c.run(c.delay)
	}
}

func TestR52_CachedLockIsReleasedToAContender(t *testing.T) {
	for name, tc := range map[string]struct {
		lost  []MessageType
		after Duration
	}{
		"asked back":       {nil, 4 * Millisecond},
		"Validate is lost": {[]MessageType{MsgValidate}, oneT/24 + 2*Millisecond},
	} {
		for _, try := range []bool{false, true} {
			c := cachingCluster(t)
			c.filter = losing(tc.lost...)
			call := c.lockWith("c", lockL, CallOptions{Try: try})
			c.run(tc.after - 1)
			early := c.event("c", EventAcquired, call)
			if c.run(1); early != nil || c.event("c", EventAcquired, call) == nil {
				t.Errorf("%s, try %v: want the lock after exactly %d ns", name, try, tc.after)
			}
		}
	}
}

func TestR52_AnySignOfContentionEndsCaching(t *testing.T) {
	for _, word := range []MessageType{MsgQueued, MsgInquire, MsgValidate} {
		s := newHolder(t)
		s.n.requester.cache.streaks[streakKey(lockL)] = DefaultLimits().CacheAfter
		s.n.Unlock(s.now, 1)
		s.take()
		out := s.answer("a", Message{Type: word, Lock: lockL, ID: s.id(), Number: 11})
		if len(out) != 2 || s.one(out, "a", MsgRelease).ID != s.one(out, "b", MsgRelease).ID {
			t.Errorf("%v is answered by %v, want only Releases", word, shows(out))
		}
	}
}

func TestR52_StreakRestarts(t *testing.T) {
	for name, end := range map[string]func(*cluster){
		"kept in vain": func(*cluster) {},
		"asked back":   func(c *cluster) { c.take("c", lockL, 1, CallOptions{}) },
	} {
		c := cachingCluster(t)
		end(c)
		c.run(oneT)
		if got := c.take("a", lockL, 20, CallOptions{}); got != 8*3-1 {
			t.Errorf("%s: %d messages, want those of 8 locks but for the last Release", name, got)
		}
	}
}

// A jump of the agreed time reissues waiting requests (R31). A cached request has no queue position
// to lose, so it stays.
func TestR51_CachedLockSurvivesAWallClockJump(t *testing.T) {
	s := newHolder(t)
	s.n.requester.cache.streaks[streakKey(lockL)] = DefaultLimits().CacheAfter
	s.n.Unlock(s.now, 1)
	for _, name := range letters(3) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Wall: Timestamp(100 * oneT)})
	}
	if out := s.lock(2, CallOptions{}); !s.acquired(2) {
		t.Errorf("want the lock at once, got %v", shows(out))
	}
}
