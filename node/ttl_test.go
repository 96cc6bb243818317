package node

import (
	"fmt"
	"slices"
	"testing"
)

const shortTTL = oneT / 10

// withTTLs gives the named nodes other lease TTLs. Later changes of the map affect later starts.
func withTTLs(ttls map[string]Duration) func(*Config) {
	return func(cfg *Config) {
		if ttl, ok := ttls[cfg.Name]; ok {
			cfg.LeaseTTL = ttl
		}
	}
}

// clusterWithClient returns a ready cluster with the client x, which has the given TTL.
func clusterWithClient(t *testing.T, members int, ttl Duration) *cluster {
	t.Helper()
	c := readyCluster(t, members, withTTLs(map[string]Duration{"x": ttl}))
	c.start("x")
	return c
}

func (c *cluster) wantTTLs(name string, own, members Duration) {
	c.tb.Helper()
	if s := c.nodes[name].Status(c.clock(name)); s.LeaseTTL != own || s.MembersTTL != members {
		c.tb.Errorf("%s has the TTLs %d and %d, want %d and %d", name, s.LeaseTTL, s.MembersTTL, own, members)
	}
}

func TestR72_LockOfADeadClientExpiresAfterItsOwnTTL(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		c := clusterWithClient(t, 3, shortTTL)
		c.acquire("x", "L")
		waiter := c.lock("b", "L")
		c.run(3 * oneT)
		c.crash("x")
		if restarted { // A checkpoint keeps the TTL of each session.
			c.resume("a")
		}
		c.run(shortTTL)
		c.mustWait("b", waiter)
		c.run(shortTTL/10 + 4*c.delay)
		c.mustAcquire("b", waiter)
	}
}

func TestR72_ShortLeaseSurvivesTheCrashOfAnyMember(t *testing.T) {
	for members := 3; members <= 9; members++ {
		for _, victim := range letters(members) {
			t.Run(fmt.Sprint(members, victim), func(t *testing.T) {
				c := clusterWithClient(t, members, shortTTL)
				call := c.lockWith("x", "L", CallOptions{LongHold: true})
				c.run(shortTTL / 4)
				c.mustAcquire("x", call)
				for _, name := range c.members {
					c.lock(name, "L")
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

func TestR72_ClientWithoutATTLUsesThatOfTheMembers(t *testing.T) {
	c := clusterWithClient(t, 3, 0)
	c.wantTTLs("x", 0, 0)
	call := c.lock("x", "L")
	c.run(4 * c.delay)
	c.mustAcquire("x", call)
	c.wantTTLs("x", oneT, oneT)
	if until, _ := c.nodes["x"].Deadline(c.clock("x"), call); until > c.clock("x").Add(oneT*9/10) {
		t.Errorf("the lease has %d ns left, which is more than the members' TTL allows", until.Sub(c.clock("x")))
	}
	c.run(10 * oneT)
	if !c.unlock("x", call) {
		t.Error("the lease was lost")
	}
}

func TestR72_LongerTTLIsRefused(t *testing.T) {
	c := clusterWithClient(t, 3, oneT+1)
	call := c.lock("x", "L")
	c.run(oneT)
	if e := c.event("x", EventFailed, call); e == nil || e.Failure != FailMismatch {
		t.Errorf("got %+v, want a mismatch", e)
	}
	c.wantTTLs("x", oneT+1, oneT)
	if slices.ContainsFunc(c.sent, func(m Message) bool { return m.To == "x" && m.Session != 0 }) {
		t.Error("a member has opened a session for the client")
	}
}

func TestR72_MemberWithAShorterTTLIsNotTakenForAClient(t *testing.T) {
	c := readyCluster(t, 3, withTTLs(map[string]Duration{"c": shortTTL}))
	c.run(oneT)
	if slices.ContainsFunc(c.sent, func(m Message) bool { return m.From != "c" && m.To == "c" && m.Session != 0 }) {
		t.Error("a member has opened a session for a member with another TTL")
	}
}

func TestR72_ClientIgnoresOneMemberWithAnotherTTL(t *testing.T) {
	for _, odd := range letters(3) {
		for _, ttl := range []Duration{shortTTL, 2 * oneT} {
			c := readyCluster(t, 3, withTTLs(map[string]Duration{"x": 0, odd: ttl}))
			c.start("x")
			c.acquire("x", "L")
			c.wantTTLs("x", oneT, oneT)
		}
	}
}

func TestR72_ClientFollowsAChangeOfTheMembersTTL(t *testing.T) {
	for _, next := range []Duration{oneT / 4, 2 * oneT} {
		for _, own := range []Duration{0, shortTTL} {
			ttls := map[string]Duration{"x": own}
			c := readyCluster(t, 3, withTTLs(ttls))
			c.start("x")
			c.run(oneT)
			for _, name := range c.members {
				ttls[name] = next
				c.restart(name)
			}
			c.run(3 * oneT)
			h := c.acquire("x", "L")
			c.run(4 * oneT)
			if !c.unlock("x", h.call) {
				t.Errorf("with the TTLs %d and %d, the lease was lost", own, next)
			}
			if _, members := c.nodes["x"].LeaseTTL(); members != next {
				t.Errorf("the client takes the members' TTL to be %d, want %d", members, next)
			}
		}
	}
}

// A session keeps the TTL with which it began, so a client must not resume with a longer one.
func TestR72_CheckpointNeedsTheSameTTL(t *testing.T) {
	for _, before := range []Duration{0, shortTTL, oneT} {
		for _, after := range []Duration{0, shortTTL, oneT} {
			c := clusterWithClient(t, 3, before)
			c.run(oneT)
			cfg := testConfig("x", c.members)
			cfg.LeaseTTL = after
			n, err := Resume(cfg, suspend(c.nodes["x"], c.clock("x")), c.clock("x"), int64(c.now))
			if (err == nil) != (before == after) {
				t.Errorf("from the TTL %d to %d: got the error %v", before, after, err)
			}
			if err == nil && n.Status(c.clock("x")).MembersTTL != oneT {
				t.Error("the client has forgotten the members' TTL")
			}
		}
	}
}
