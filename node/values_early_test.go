package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/value"
)

// acquireEarly waits until the named node holds lock L, which it requests with an early proposal.
func (c *cluster) acquireEarly(name string) holder {
	c.tb.Helper()
	return c.awaitLease(name, c.lockWith(name, lockL, CallOptions{Token: true}))
}

// appendData adds a suffix to the value, and returns the outcome.
func (h holder) appendData(suffix string) string {
	h.tb.Helper()
	old := h.read()
	if old == nil || old.Failure != 0 {
		return outcome(old)
	}
	return outcome(h.write(value.Value{Data: old.Value.Data + suffix}, oneT))
}

// roundTrips returns how many round trips have passed since the given time, rounded up.
func (c *cluster) roundTrips(since Instant) int {
	return int((c.now.Sub(since) + 2*c.delay - 1) / (2 * c.delay))
}

// lose drops the messages of a type from one node to the members with the given letters, in
// addition to those that the present filter drops. The type zero stands for all types.
func (c *cluster) lose(t MessageType, from, members string) {
	previous := c.filter
	c.filter = func(m *Message) verdict {
		switch {
		case (t == 0 || m.Type == t) && m.From == from && strings.Contains(members, m.To):
			return drop
		case previous != nil:
			return previous(m)
		}
		return pass
	}
}

func TestV7_ReadTakesNoRoundTripOfItsOwn(t *testing.T) {
	for _, n := range []int{3, 5, 7} {
		c := valueCluster(t, n)
		c.start("x")
		c.delay = 5 * Millisecond
		want := ""
		for i, name := range append(letters(n), "x", "x") {
			c.run(oneT * Duration(1+i/n*20)) // The client rests before its calls.
			began := c.now
			h := c.acquireEarly(name)
			found := c.must(h.read()).Data
			if got := c.roundTrips(began); got != 1 || found != want {
				t.Errorf("%d members: %s reads %q in %d round trips, want %q in 1", n, name, found, got, want)
			}
			want += name
			c.must(h.write(value.Value{Data: want}, oneT))
			if got := c.roundTrips(began); got != 2 {
				t.Errorf("%d members: the update of %s takes %d round trips, want 2", n, name, got)
			}
			c.unlock(name, h.call)
		}
	}
}

// The tree quorum consists of d and e.
func TestR65_CallerWaitsForTheSlowestPromise(t *testing.T) {
	c := valueCluster(t, 5)
	c.start("x")
	c.run(oneT)
	c.reset()
	c.filter = func(m *Message) verdict {
		if m.Type == MsgGrant && m.From < "d" {
			return hold
		}
		return pass
	}
	call := c.lockWith("x", lockL, CallOptions{Token: true})
	c.run(10 * Millisecond)
	if !holds(c.nodes["x"], lockL, c.clock("x")) || c.event("x", EventAcquired, call) != nil {
		t.Fatal("want a lease whose caller has not been notified")
	}
	c.free(func(*Message) bool { return true })
	c.must(c.awaitLease("x", call).read())
	if _, byType := c.count(); byType[MsgValue] > 0 {
		t.Errorf("got %v, want no Read", byType)
	}
}

func TestV7_OneProposalServesAsTokenAndAsBallotOfEitherSpace(t *testing.T) {
	c := valueCluster(t, 3)
	for _, want := range []string{"", "written"} {
		for _, space := range []value.Space{value.SpaceUser, value.SpaceJob} {
			c.run(oneT / 4)
			h := c.acquireEarly("b")
			token := c.token("b", h.call, 0)
			read := c.result("b", 0, func(v Values, now Instant) { v.Read(now, h.call, space) })
			if got := c.must(read).Data; got != want {
				t.Errorf("space %d: got %q, want %q", space, got, want)
			}
			c.must(c.result("b", oneT, func(v Values, now Instant) { v.Write(now, h.call, space, value.Value{Data: "written"}) }))
			if ballot := c.logs["b"][space].Ballot; ballot != token {
				t.Errorf("space %d: got the ballot %d, want the token %d", space, ballot, token)
			}
			c.unlock("b", h.call)
		}
	}
}

func TestV7_WriterTakesTheNewestPromisedRecord(t *testing.T) {
	wantStory(t, 3, "ok 12", func(c *cluster) string {
		c.only("bc")
		c.set("b", lockL, value.Value{Data: "1"})
		c.run(oneT / 2)
		c.only("abc")
		return c.acquireEarly("a").appendData("2")
	}, "PromisedRecordsIgnored")
}

func TestV7_NextLeaseOfARequestTakesItsOwnBallot(t *testing.T) {
	wantStory(t, 3, "ok 1, ok 12", func(c *cluster) string {
		first := c.acquireEarly("a")
		second := c.lockWith("a", lockL, CallOptions{Token: true})
		result := first.appendData("1")
		c.unlock("a", first.call)
		return result + ", " + c.awaitLease("a", second).appendData("2")
	}, "EarlyBallotReused")
}

func TestV7_MemberPromisesNoBallotBelowItsRecord(t *testing.T) {
	wantStory(t, 3, "ok rival2", func(c *cluster) string {
		c.start("x")
		c.set("a", lockL, value.Value{Data: "1"})
		c.run(oneT / 2)
		r := *c.logs["a"][0]
		r.Ballot, r.Data = r.Ballot+400_000, "rival"
		call := c.lockWith("x", lockL, CallOptions{Token: true})
		for _, name := range letters(3) { // A Store raises no high-water mark of a lock.
			c.requestAsClient(name, &value.Message{Kind: value.Store, Records: []*value.Record{&r}})
		}
		return c.awaitLease("x", call).appendData("2")
	}, "EarlyBelowRecord")
}

func TestV7_MemberThatWouldRefuseAReadPromisesNothing(t *testing.T) {
	wantStory(t, 3, "full", func(c *cluster) string {
		for i := range c.nodes["a"].env.cfg.Limits.Values {
			c.set("a", fmt.Sprint(i), value.Value{Data: "x"})
		}
		c.run(oneT / 2)
		return c.acquireEarly("a").read().Failure.String()
	}, "PromisedWithoutRoom")
}

func TestV7_NodeWithManyRequestsGetsNoFurtherRecords(t *testing.T) {
	c := valueCluster(t, 3)
	for i := range value.MaxStarted + 10 {
		c.lockWith("a", unrotated(i, 3), CallOptions{Token: true})
	}
	c.run(2 * c.delay)
	promises := 0
	for _, m := range c.sent {
		if m.Type == MsgGrant && m.Value != nil {
			promises++
		}
	}
	if promises != value.MaxStarted {
		t.Errorf("b has sent %d promises, want %d", promises, value.MaxStarted)
	}
}

// Member c grants y and promises its ballot, while x holds by a and b. If a and c were enough for
// the Read of x, then b would later promise the ballot of y, and y would miss the write of x.
func TestV2_PromisesIncludeGrantingMembers(t *testing.T) {
	wantStory(t, 3, "x: no result, y: ok y", func(c *cluster) string {
		c.start("x")
		c.start("y")
		c.only("abc")
		c.lose(MsgValue, "x", "b")
		c.lose(MsgRequest, "x", "c")
		c.lose(0, "y", "a")
		c.run(oneT)
		x := c.acquire("x", lockL)
		y := c.lockWith("y", lockL, CallOptions{Token: true})
		c.run(oneT / 2)
		first := x.appendData("x")
		c.unlock("x", x.call)
		return fmt.Sprintf("x: %s, y: %s", first, c.awaitLease("y", y).appendData("y"))
	}, "ReadWithoutGranters")
}

// clusterWithFullDisk returns three members and the client x. Member b refuses Reads, because a
// write to its log has failed.
func clusterWithFullDisk(t *testing.T) *cluster {
	t.Helper()
	c := valueCluster(t, 3)
	c.start("x")
	c.full["b"] = true
	c.set("a", "other", value.Value{Data: "x"})
	c.run(oneT / 2)
	return c
}

func TestV2_HolderReplacesAGrantingMemberThatRefusesItsRead(t *testing.T) {
	c := clusterWithFullDisk(t)
	h := c.acquire("x", lockL)
	began := c.now
	c.must(h.read())
	if got := c.roundTrips(began); got != 2 {
		t.Errorf("the read takes %d round trips, want 2: the refusal of b, and the grant of c", got)
	}
}

// The disk of b hangs, so its ceiling falls behind the tokens, and it reports no failure.
func TestV2_HolderReplacesAGrantingMemberWhoseCeilingIsTooLow(t *testing.T) {
	c := emptyClusterWith(t, 3, func(cfg *Config) { cfg.Limits.TokenReserve = 1000 })
	c.start("x")
	c.run(2 * oneT)
	c.stuck["b"] = true
	c.restart("a") // The tokens continue at the ceiling of a.
	for range 3 {
		h := c.acquireEarly("x")
		began := c.now
		c.must(h.read())
		if got := c.roundTrips(began); got > 2 {
			t.Errorf("the read takes %d round trips, want 2: the reply of b, and the grant of c", got)
		}
		c.unlock("x", h.call)
		c.run(oneT / 2)
	}
}

// Member b refuses the Read, and the grant of c takes longer than P.
func TestV2_ReadThatAMajorityHasPromisedWaitsForGrants(t *testing.T) {
	c := clusterWithFullDisk(t)
	c.lose(MsgRequest, "x", "c")
	h := c.acquire("x", lockL)
	if r := h.read(); r != nil {
		t.Fatalf("got %q although a and c have promised, want no result yet", outcome(r))
	}
	c.must(c.result("x", oneT/4, func(Values, Instant) { c.filter = nil }))
}

// waiterHasGrantOfC lets x hold by a and b, while c has accepted the early proposal of y.
func waiterHasGrantOfC(t *testing.T) holder {
	t.Helper()
	c := valueCluster(t, 3)
	c.start("x")
	c.start("y")
	c.lose(MsgRequest, "x", "c")
	c.lose(0, "y", "a")
	c.run(oneT)
	h := c.acquireEarly("x")
	c.must(h.read())
	c.run(oneT / 16)
	c.lockWith("y", lockL, CallOptions{Token: true})
	c.run(oneT / 16)
	if c.nodes["c"].member.markOf(lockL) <= c.nodes["a"].member.markOf(lockL) {
		t.Fatal("c has not accepted the proposal of y")
	}
	c.reset()
	return h
}

func TestV5_RefusalByAMemberThatHasNotPromisedCostsNothing(t *testing.T) {
	h := waiterHasGrantOfC(t)
	h.syncing["a"] = true // The refusal of c arrives before the write is finished.
	h.write(value.Value{Data: "1"}, 4*h.delay)
	h.must(h.result("x", 4*h.delay, func(Values, Instant) { h.finishAppend("a") }))
	if _, byType := h.count(); byType[MsgValue] != 3 {
		t.Errorf("got %v, want one Store to each member", byType)
	}
}

func TestV5_RefusalCountsOnceAPromiserIsOverdue(t *testing.T) {
	h := waiterHasGrantOfC(t)
	h.filter = nil
	h.lose(MsgValue, "x", "a")
	h.must(h.write(value.Value{Data: "1"}, oneT/2))
}
