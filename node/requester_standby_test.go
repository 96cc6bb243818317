package node

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// standbyCluster returns five members, and the call with which the client x holds the lock L. Each
// of the given nodes is a standby, whose call has the next ID.
func standbyCluster(t *testing.T, ttl Duration, opt CallOptions, standbys ...string) (c *cluster, holder CallID) {
	t.Helper()
	c = startedCluster(t, 5, ttl)
	c.start("y")
	c.start("z")
	c.run(ttl * 3 / 2)
	holder = c.holdWith("x", lockL, CallOptions{LongHold: true})
	for _, name := range standbys {
		c.lockWith(name, lockL, opt)
		c.run(10 * c.delay)
	}
	c.run(max(ttl, 2*MaxPace))
	c.reset()
	return c, holder
}

// keepAlivesIn runs the cluster for d, and returns the number of a client's rounds of KeepAlives.
func (c *cluster) keepAlivesIn(name string, d Duration) int {
	before := c.nodes[name].Stats().Sent[MsgKeepAlive]
	c.run(d)
	return int(c.nodes[name].Stats().Sent[MsgKeepAlive]-before) / len(c.members)
}

// mustAcquireWithin runs the cluster until a call has its lease, for at most d.
func (c *cluster) mustAcquireWithin(name string, call CallID, d Duration) {
	c.tb.Helper()
	for end := c.now.Add(d); c.now < end && c.event(name, EventAcquired, call) == nil; {
		c.run(c.delay)
	}
	c.mustAcquire(name, call)
}

// The cost for a member is the number of times that it is woken up.
func TestR53_StandbyCostsWhatAnIdleNodeDoes(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, ttl := range []Duration{oneT, longTTL} {
		for _, opt := range []CallOptions{{}, {Token: true, LongHold: true}, {Shared: true}, {Limit: 1}} {
			c, _ := standbyCluster(t, ttl, opt, "y")
			c.run(4 * ttl)
			tm := &c.nodes["y"].env.timing
			times := map[Instant]bool{}
			requests := 0
			for _, m := range c.sent {
				if m.From != "y" {
					continue
				}
				times[m.Sent] = true
				if m.Type == MsgRequest {
					requests++
				}
				if wall := c.when(m.From, m.Sent); Duration(wall)%tm.alignment != 0 {
					t.Fatalf("%s at %d on the wall clock, want a multiple of P/64", show(&m), wall)
				}
			}
			want := len(c.members) * int(4*ttl/max(tm.pace, ttl/2))
			if len(times) != 16 || requests != want {
				t.Errorf("TTL %d, %+v: in 4 T the standby sends at %d times, and %d Requests; want 16 and %d",
					ttl, opt, len(times), requests, want)
			}
		}
	}
}

func TestR53_StandbyWithAShortTTLKeepsItsOwnPace(t *testing.T) {
	c, _ := standbyCluster(t, longTTL, CallOptions{TTL: oneT}, "y")
	if got := c.keepAlivesIn("y", 4*oneT); got != 16 {
		t.Errorf("%d rounds of KeepAlives in 4 of the request's TTLs, want 16", got)
	}
}

// A leader that becomes a candidate again is quiet as soon as any other standby is. A standby that
// uses other locks keeps its votes recent for them.
func TestR53_StandbyExpectsARequestOnlyAfterALaterOne(t *testing.T) {
	c, holder := standbyCluster(t, oneT, CallOptions{}, "y")
	c.unlock("x", holder)
	c.lock("x", lockL)
	c.run(oneT)
	if got := c.keepAlivesIn("x", oneT); got > 5 { // The first aligned retry may add a round.
		t.Errorf("the previous leader sends %d rounds of KeepAlives in one TTL, want 4 or 5", got)
	}
	c.unlock("x", c.holdWith("x", "other", CallOptions{}))
	if got := c.keepAlivesIn("x", oneT); got < 8 {
		t.Errorf("after another lock, the standby sends %d rounds of KeepAlives in one TTL, want 8", got)
	}
}

// With stale votes and only a tree quorum, a standby would have to contact more members first.
func TestR53_HandoffToAStandbyIsTwoOneWayDelays(t *testing.T) {
	for phase := range Duration(8) {
		c, holder := queueUp(t, 7, 3)
		c.run(2*oneT + phase*oneT/32)
		c.reset()
		c.unlock("a", holder)
		for i := range 3 {
			if c.run(2 * c.delay); !c.unlock(fmt.Sprint("w", i), holder+1+CallID(i)) {
				t.Fatalf("phase %d: waiter %d does not have the lock after two one-way delays", phase, i)
			}
		}
		for i := range 3 {
			if c.nodes[fmt.Sprint("w", i)].Stats().Repairs > 0 {
				t.Errorf("phase %d: holder %d needed the grants of further members", phase, i)
			}
		}
	}
}

// Only a tree quorum grants the standby. If its votes are about to expire, it neither begins its
// lease with them nor waits for the other grants.
func TestR53_StandbyRenewsItsVotesIfGrantsAreMissing(t *testing.T) {
	for phase := range Duration(8) {
		c, holder := queueUp(t, 7, 1)
		c.run(2*oneT + phase*oneT/32)
		n := c.nodes["w0"]
		r := n.requester.table.locals[lockL].req
		path := n.env.namesOf(n.env.selectQuorum(r.tree, r.targets))
		c.filter = func(m *Message) verdict { return when(m.Type == MsgGrant && !slices.Contains(path, m.From), drop) }
		c.reset()
		c.unlock("a", holder)
		c.run(2 * c.delay)
		if r.state == requestHolding && n.requester.validity.deadlines(r).until < r.heldSince.Add(n.env.timing.voteMargin) {
			t.Errorf("phase %d: the lease began with old votes", phase)
		}
		c.mustAcquireWithin("w0", holder+1, 2*c.delay)
	}
}

// The grants may echo an old KeepAlive, so the lease has its usual validity only after a round trip.
// "dmutex lock" stops its command two grace periods before the deadline.
func TestR53_NewLeaseOfAStandbySurvivesAnOutage(t *testing.T) {
	const outage, graces, delay = 9 * Second, 2 * longTTL / 12, 50 * Millisecond
	least := longTTL
	for phase := range Duration(8) {
		c, holder := standbyCluster(t, longTTL, CallOptions{LongHold: true}, "y")
		c.delay = delay
		for c.keepAlivesIn("y", Millisecond) == 0 {
		}
		// In phase 0, the Release arrives at most a millisecond before the next KeepAlive.
		c.run(longTTL/4 + phase*longTTL/32 - Millisecond)
		c.unlock("x", holder)
		c.mustAcquireWithin("y", holder+1, 2*c.delay)
		least = min(least, c.validityOf("y", holder+1)-graces)
		c.run(2 * c.delay)
		if left := c.validityOf("y", holder+1); left < outage+graces {
			t.Errorf("phase %d: after a round trip, the lease has only %d ms", phase, left/Millisecond)
		}
		c.filter = func(m *Message) verdict { return when(m.From == "y" || m.To == "y", drop) }
		c.flight = nil
		c.run(outage)
		c.filter = nil
		c.run(longTTL / 2)
		if c.event("y", EventLost, holder+1) != nil {
			t.Errorf("phase %d: the lease is lost", phase)
		}
	}
	const want = 7250*Millisecond - 2*delay // See docs/reference/TIMES.md.
	if least < want || least > want+Millisecond {
		t.Errorf("in the worst phase, SIGTERM is due after %d ns, want %d", least, want)
	}
}

// Otherwise the standby would notice the end of a short partition too late, and would withdraw its
// request (R23).
func TestR53_PartitionedStandbyIsNotQuiet(t *testing.T) {
	for _, members := range []int{1, 3} {
		c, _ := queueUp(t, members, 1)
		c.run(2 * oneT)
		c.filter = losing(MsgKeepAliveAck, MsgQueued)
		c.run(oneT / 3)
		if got := c.nodes["w0"].requester.heartbeat.interval(); got != oneT/8 {
			t.Errorf("%d members: KeepAlives each %d ns, want T/8", members, got)
		}
	}
}

// A retransmission delays one KeepAlive by 500 ms, the standby has the slowest clock, and the
// member has the fastest one.
func TestR2_HealthyStandbyIsNotPassedOver(t *testing.T) {
	for _, ttl := range []Duration{MaxPace, 10 * Second, longTTL} {
		s := newMember(t, func(cfg *Config) { cfg.LeaseTTL = ttl })
		s.request("x", 1, 10)
		s.request("y", 1, 20)
		s.wait(ttl/4*11/9 + 499*Millisecond)
		s.request("z", 1, 30)
		s.one(s.release("x", 1), "y", MsgGrant)
	}
}

func TestR9_LostGrantOfTheOnlyStandbyComesAgain(t *testing.T) {
	for phase := range Duration(4) {
		c, holder := standbyCluster(t, longTTL, CallOptions{}, "y")
		c.run(phase * longTTL / 8)
		c.filter = losing(MsgGrant)
		c.unlock("x", holder)
		c.run(2 * c.delay)
		c.filter = nil
		c.mustAcquireWithin("y", holder+1, MaxPace/4+3*c.delay)
	}
}

func TestR9_LongLeaseIsNotValidated(t *testing.T) {
	c, _ := standbyCluster(t, oneT, CallOptions{}, "y")
	c.watch("z", lockL)
	for _, opt := range []CallOptions{{}, {Shared: true}, {Limit: 2}} {
		c.lockWith("z", lockL, opt)
	}
	c.run(oneT)
	if i := slices.IndexFunc(c.sent, func(m Message) bool { return m.Type == MsgValidate && m.To == "x" }); i >= 0 {
		t.Errorf("want no Validate, got %s", show(&c.sent[i]))
	}
	c.mustShow("z", "")
}

// The Validate that ends the caching of a node's shares (R52) must not be spent on a long lease.
func TestR9_LongLeasesDoNotHideOtherShares(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for range 2 * maxValidates {
		c.lockWith("a", lockL, CallOptions{Shared: true})
	}
	c.run(LongLeaseAge + oneT)
	c.holdWith("a", lockL, CallOptions{Shared: true})
	newest := c.nodes["a"].requester.table.counter
	c.reset()
	c.lock("c", lockL)
	c.run(2 * c.delay)
	validates := to(c.sent, "a", MsgValidate)
	if len(validates) == 0 {
		t.Error("the new share is not validated")
	}
	for _, m := range validates {
		if m.ID.Counter != newest {
			t.Errorf("got %s, want a Validate only for the new share", show(&m))
		}
	}
}

func TestR8_LostReleaseOfALongLeaseIsFound(t *testing.T) {
	c, holder := standbyCluster(t, longTTL, CallOptions{Label: "y"}, "y")
	c.watch("z", lockL)
	c.run(Second)
	c.filter = losing(MsgRelease)
	c.unlock("x", holder)
	c.filter = nil
	c.mustAcquireWithin("y", holder+1, longTTL/8+4*c.delay)
	c.run(4 * c.delay)
	if shown := c.shown("z"); shown[len(shown)-1] != "y" {
		t.Errorf("the observer has shown %q, want y last", shown)
	}
}

// The member has notified only y of the disconnect, and the standby z rarely repeats its Request.
func TestR21_NextWaiterLearnsOfADisconnectedOwner(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	s.n.Hint(s.now, Hint{HintDisconnected, "x"})
	s.release("y", 1)
	if m := s.one(s.wait(s.n.env.timing.retry), "z", MsgQueued); !m.OwnerDisconnected {
		t.Errorf("%s does not report the disconnect", show(&m))
	}
}

// The holder dies together with some members. With two of them down, some trees have no quorum.
func TestR53_StandbyTakesOverFromADeadHolder(t *testing.T) {
	for _, ttl := range []Duration{0, oneT / 2} {
		for _, dead := range [][]string{{}, {"c"}, {"a", "b"}, {"b", "c"}, {"c", "d"}} {
			c := startedCluster(t, 5, MaxPace)
			c.start("y")
			c.run(2 * MaxPace)
			opt := CallOptions{LongHold: true, TTL: ttl}
			c.holdWith("x", lockL, opt)
			next := c.lockWith("y", lockL, opt)
			c.run(MaxPace)
			for _, name := range append(dead, "x") {
				c.crash(name)
			}
			tm := &c.nodes["y"].env.timing
			limit := withDrift(cmp.Or(ttl, tm.ttl), testDrift)
			if len(dead) > 1 { // The members may have to change their votes first (R14).
				limit = max(limit, tm.treeVoteGap+tm.keepAliveWaiting)
			}
			c.mustAcquireWithin("y", next, limit+6*c.delay)
		}
	}
}
