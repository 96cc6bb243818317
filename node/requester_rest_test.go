package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/node/value"
)

// restTime is the time between two rounds of a resting client.
const restTime = 16 * oneT

// restingCluster returns n voters and the client x. The client has rested for 2T since its latest
// round, so its sessions have expired, and its next round is 14T away.
func restingCluster(t *testing.T, n int, roundTrip Duration) *cluster {
	t.Helper()
	c := valueCluster(t, n)
	c.delay = roundTrip / 2
	c.start("x")
	c.run(3 * oneT)
	for c.reset(); c.sentBy("x") == 0; {
		c.run(oneT / 8)
	}
	c.run(2 * oneT)
	if !c.status("x").Outdated || c.status("a").Sessions != n {
		t.Fatal("the client does not rest")
	}
	c.reset()
	c.events["x"] = nil
	return c
}

func (c *cluster) sentBy(name string) (count int) {
	for i := range c.sent {
		if c.sent[i].From == name {
			count++
		}
	}
	return count
}

func (c *cluster) status(name string) Status { return c.nodes[name].Status(c.clock(name)) }

func TestR71_IdleClientSendsOneRoundIn16T(t *testing.T) {
	c := restingCluster(t, 3, 2*Millisecond)
	c.run(2 * restTime)
	if got := c.sentBy("x"); got != 2*3 || len(c.events["x"]) > 0 {
		t.Errorf("got %d messages and the events %+v, want 2 KeepAlives to each member", got, c.events["x"])
	}
}

// Otherwise warnings and metrics would come and go with each round.
func TestR71_RestingClientKeepsItsView(t *testing.T) {
	c := restingCluster(t, 5, 2*Millisecond)
	c.nodes["a"].SetDiskWarning("it is a copy")
	c.crash("e")
	c.run(restTime + 3*oneT)
	c.reset()
	for range 2 * 16 * 8 {
		c.run(oneT / 8)
		s := c.status("x")
		_, failure := c.nodes["x"].Values().Time(c.clock("x"))
		if !s.HasQuorum || failure != 0 || s.Peers[0].Condition.DiskWarning == "" || !s.Peers[3].Up || s.Peers[4].Up {
			t.Fatalf("got the status %+v and the failure %v", s, failure)
		}
	}
	if got := c.sentBy("x"); got != 2*5 {
		t.Errorf("got %d messages while a member is down, want 2 rounds", got)
	}
}

func TestR71_ClientWithoutQuorumDoesNotRest(t *testing.T) {
	c := restingCluster(t, 3, 2*Millisecond)
	c.filter = func(m *Message) verdict { return when(m.From == "x", drop) }
	c.run(restTime)
	if c.status("x").HasQuorum {
		t.Error("the client has not noticed the partition within 16T")
	}
	c.run(4 * oneT)
	c.filter = nil
	c.run(oneT / 2)
	if !c.status("x").HasQuorum {
		t.Error("the client has not noticed the end of the partition")
	}
}

func TestR71_FirstLockTakesOneRoundTrip(t *testing.T) {
	const roundTrip = 20 * Millisecond
	for _, n := range testsize.First(2, []int{1, 3, 5, 7}) {
		for _, opt := range []CallOptions{
			{}, {Try: true}, {Token: true}, {LongHold: true}, {LongHold: true, Token: true}, {Shared: true}, {Limit: 3},
		} {
			c := restingCluster(t, n, roundTrip)
			// The client has not heard of this token.
			other := c.lockWith("a", lockL, CallOptions{Token: true})
			c.run(oneT / 4)
			previous := c.token("a", other, oneT/4)
			c.unlock("a", other)
			c.run(oneT / 4)

			call := c.lockWith("x", lockL, opt)
			c.run(roundTrip * 11 / 10)
			c.mustAcquire("x", call)
			if opt.Token && c.token("x", call, 0) <= previous {
				t.Errorf("%d members, %+v: no token has arrived with the grants", n, opt)
			}
			if c.run(3 * oneT); !c.unlock("x", call) {
				t.Errorf("%d members, %+v: the lease was lost", n, opt)
			}
		}
	}
}

func TestR71_WorkWakesAClient(t *testing.T) {
	for name, work := range map[string]func(*Core, Instant){
		"Lock":     func(n *Core, now Instant) { n.Lock(now, 1, lockL, CallOptions{}) },
		"Watch":    func(n *Core, now Instant) { n.Watch(now, lockL) },
		"Inspect":  func(n *Core, now Instant) { n.Inspect(now, "a", 1, "", "") },
		"Scan":     func(n *Core, now Instant) { n.Values().Scan(now, value.Query{Space: value.SpaceUser}) },
		"SetPeers": func(n *Core, now Instant) { _ = n.SetPeers(now, letters(4), nil) },
	} {
		c := restingCluster(t, 3, 2*Millisecond)
		work(c.nodes["x"], c.clock("x"))
		c.collect("x")
		if len(c.sent) < 3 || slices.ContainsFunc(c.sent[:3], func(m Message) bool { return m.Type != MsgKeepAlive }) {
			t.Errorf("%s: the messages do not begin with a round of KeepAlives", name)
		}
		if !c.status("x").Outdated {
			t.Errorf("%s: the view counts as current before any reply", name)
		}
		for range 7 {
			if c.run(oneT / 4); c.status("x").Outdated {
				t.Fatalf("%s: the client rests again within 2T", name)
			}
		}
	}
}

func TestR71_StoryOfClientsWithWork(t *testing.T) {
	wantStory(t, 3, "held, waiting and watched", func(c *cluster) string {
		for _, name := range []string{"x", "y", "z"} {
			c.start(name)
		}
		c.run(4 * oneT)
		h := c.acquire("x", lockL)
		c.lock("y", lockL)
		c.watch("z", lockL)
		for range 8 * 8 {
			if c.run(oneT / 8); c.status("x").Outdated || c.status("y").Outdated || c.status("z").Outdated {
				return "a client rests"
			}
		}
		if !c.unlock("x", h.call) {
			return "lost"
		}
		return "held, waiting and watched"
	}, "RestsWithRequest", "RestsWithWatch")
}

// A value with an expiry needs the members' clocks, which only KeepAliveAcks carry.
func TestR71_StoryOfAScanThatTakesOneRoundTrip(t *testing.T) {
	wantStory(t, 3, "ok ", func(c *cluster) string {
		c.start("x")
		c.set("a", lockL, c.expiring("data", 100*oneT))
		c.run(4 * oneT)
		return outcome(c.result("x", 2*c.delay, func(v Values, now Instant) {
			v.Scan(now, value.Query{Space: value.SpaceUser})
		}))
	}, "NotWoken")
}

func TestR71_ExpiryUsesNoClockFromBeforeTheRest(t *testing.T) {
	c := restingCluster(t, 3, 2*Millisecond)
	c.set("a", lockL, c.expiring("data", 10*oneT))
	for _, name := range letters(3) {
		c.setWall(name, 20*oneT)
	}
	c.filter = func(m *Message) verdict { return when(m.To == "x" && m.Type == MsgKeepAliveAck, drop) }
	if got := c.scan("x", value.Query{Space: value.SpaceUser}); got == nil || len(got.Records) > 0 {
		t.Errorf("got %+v, want a result without the expired value", got)
	}
}

func TestR71_TryLockSurvivesAMemberThatDiedDuringTheRest(t *testing.T) {
	for _, dead := range letters(3) {
		c := restingCluster(t, 3, 20*Millisecond)
		c.crash(dead)
		c.run(2 * oneT)
		call := c.lockWith("x", lockL, CallOptions{Try: true, LongHold: true})
		c.run(oneT / 4)
		c.mustAcquire("x", call)
	}
}

func TestR71_ClientHasTimeToConnectAfterARest(t *testing.T) {
	const roundTrip = oneT / 20
	for _, try := range []bool{false, true} {
		c := restingCluster(t, 3, roundTrip)
		for _, name := range letters(3) {
			c.restart(name)
		}
		c.filter = func(m *Message) verdict { return when(m.From == "x", hold) }
		var call CallID
		if try {
			call = c.lockWith("x", lockL, CallOptions{Try: true, LongHold: true})
		}
		for len(c.held) == 0 {
			c.run(Millisecond)
		}
		c.run(connectRoundTrips * roundTrip)
		c.filter = nil
		for _, m := range c.held {
			c.fly(m)
		}
		c.run(oneT / 2)
		if try {
			c.mustAcquire("x", call)
		}
		if e := c.event("x", EventPeerDown, 0); e != nil {
			t.Errorf("TryLock %v: the client has reported that %s is down", try, e.Peer)
		}
	}
}

// replaceMembers replaces a, b and c by d, e and f, one after the other and within one rest of x.
// It stops the given members as soon as they are removed.
func (c *cluster) replaceMembers(stop ...string) {
	c.tb.Helper()
	all := letters(6)
	for i := range 3 {
		peers := all[i+1 : i+4]
		c.join(all[i+3], peers)
		c.setPeers(peers, all[i:i+3]...)
		for !slices.Equal(c.membership(all[i+1]).Voters, peers) {
			c.run(oneT / 8)
		}
		if c.run(oneT / 2); slices.Contains(stop, all[i]) {
			c.crash(all[i])
		}
	}
	if c.sentBy("x") > 0 {
		c.tb.Fatal("the change has outlasted the rest")
	}
}

func TestR71_ClientFollowsAReplacementOfAllMembers(t *testing.T) {
	for _, stays := range letters(3) {
		t.Run(fmt.Sprint(stays, " keeps running"), func(t *testing.T) {
			c := restingCluster(t, 3, 2*Millisecond)
			c.replaceMembers(slices.DeleteFunc(letters(3), func(name string) bool { return name == stays })...)
			c.run(restTime)
			c.wantVoters("def", "x")
		})
	}
	t.Run("a TryLock comes first", func(t *testing.T) {
		c := restingCluster(t, 3, 2*Millisecond)
		c.replaceMembers("a", "b")
		c.run(2 * oneT)
		call := c.lockWith("x", lockL, CallOptions{Try: true, LongHold: true})
		c.run(oneT / 4)
		c.mustAcquire("x", call)
	})
	t.Run("all stop", func(t *testing.T) {
		c := restingCluster(t, 3, 2*Millisecond)
		c.replaceMembers(letters(3)...)
		if c.run(restTime); c.status("x").HasQuorum {
			t.Error("the client claims a quorum of members that have stopped")
		}
		c.setPeers([]string{"d", "e", "f"}, "x")
		c.acquire("x", lockL)
	})
}
