package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node/value"
)

// share starts a reader's call, and waits for the replies of the members.
func (c *cluster) share(name, lock string) CallID {
	c.tb.Helper()
	call := c.lockWith(name, lock, CallOptions{Shared: true, Resumable: true})
	c.run(oneT / 100)
	return call
}

func (c *cluster) mustWait(name string, call CallID) {
	c.tb.Helper()
	if c.event(name, EventAcquired, call) != nil || c.event(name, EventFailed, call) != nil {
		c.tb.Fatalf("call %d of node %s does not wait; its events: %+v", call, name, c.events[name])
	}
}

// resume restarts a node cleanly and without downtime.
func (c *cluster) resume(name string) *Core {
	c.tb.Helper()
	old := c.nodes[name]
	cp := suspend(old, c.clock(name))
	c.collect(name)
	n, err := Resume(testConfig(name, c.members), cp, c.clock(name), int64(c.now))
	if err != nil {
		c.tb.Fatal(err)
	}
	c.nodes[name] = n
	c.collect(name)
	return n
}

func TestR57_ReadersHoldTogether(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for _, name := range []string{"a", "a", "b", "c"} {
		c.mustAcquire(name, c.share(name, lockL))
	}
	writer := c.lock("a", lockL)
	c.run(2 * oneT)
	c.mustWait("a", writer)
}

func TestR57_ShareHasTheTreeOfItsLock(t *testing.T) {
	c := readyCluster(t, 7, nil)
	for i := range 10 {
		lock := fmt.Sprint("L", i)
		c.lockWith("a", lock, CallOptions{Shared: true})
		want, _ := c.nodes["a"].Tree(lock)
		if got := c.nodes["a"].requester.table.locals[LockName{lock, RoleShare, 1}.Encode()].req.tree; got.Root() != want.Root() {
			t.Errorf("the share of %s has the root %d, want %d", lock, got.Root(), want.Root())
		}
	}
}

func TestR57_OnlyAnExclusiveLeaseHasAValue(t *testing.T) {
	c := readyCluster(t, 3, nil)
	reader, slot := c.share("a", lockL), c.lockWith("a", lockS, CallOptions{Limit: 1})
	if got := c.token("a", reader, oneT/4); got != 0 {
		t.Errorf("a reader got the token %d", got)
	}
	c.mustAcquire("a", slot)
	for _, call := range []CallID{reader, slot} {
		values := c.nodes["a"].Values()
		if values.Read(c.clock("a"), call, value.SpaceUser) || values.Write(c.clock("a"), call, value.SpaceUser, value.Value{}) {
			t.Errorf("call %d may use the value", call)
		}
	}
}

func TestR58_ReadersAndWritersAreServedInOrder(t *testing.T) {
	c := readyCluster(t, 3, nil)
	first := c.share("a", lockL)
	writer := c.lock("b", lockL)
	c.run(oneT / 100)
	second, third := c.share("a", lockL), c.share("c", lockL)
	c.mustWait("a", second)
	c.unlock("a", first)
	c.run(oneT / 100)
	c.mustAcquire("b", writer)
	c.mustWait("c", third)
	c.unlock("b", writer)
	c.run(oneT / 100)
	c.mustAcquire("a", second)
	c.mustAcquire("c", third)
}

func TestR58_ReadersPassAWriterThatIsGone(t *testing.T) {
	for name, writerThat := range map[string]struct {
		leave func(c *cluster, call CallID)
		limit Duration
	}{
		"canceled": {func(c *cluster, call CallID) { c.nodes["x"].Cancel(c.clock("x"), call); c.collect("x") }, 5 * Millisecond},
		"crashed":  {func(c *cluster, _ CallID) { c.crash("x") }, oneT / 2},
	} {
		c := readyCluster(t, 3, nil)
		c.start("x")
		c.share("a", lockL)
		writer := c.lock("x", lockL)
		c.run(oneT / 100)
		reader := c.share("b", lockL)
		c.mustWait("b", reader)
		writerThat.leave(c, writer)
		if took := until(c, "b", EventAcquired, reader); took > writerThat.limit {
			t.Errorf("%s writer: the reader waited for %d ms, want at most %d", name, took/Millisecond, writerThat.limit/Millisecond)
		}
	}
}

// requestShare sends the member a Request for the first share of lock L.
func (s *solo) requestShare(name string, time Timestamp) []Message {
	share := LockName{lockL, RoleShare, 1}.Encode()
	return s.ask(name, Message{Type: MsgRequest, Lock: share, ID: RequestID{s.inc(name), 1}, RequestTime: time})
}

func TestR6_WriterInquiresOfEachLaterShare(t *testing.T) {
	s := newMember(t, nil)
	for i, name := range []string{"x", "y", "z"} {
		s.requestShare(name, Timestamp(10+20*i))
	}
	out := s.request("w", 1, 20)
	s.none(out, "x", MsgInquire)
	s.one(out, "y", MsgInquire)
	s.one(out, "z", MsgInquire)
}

func TestR6_ShareDoesNotInquireOfAnotherShare(t *testing.T) {
	s := newMember(t, nil)
	s.requestShare("x", 30)
	s.request("w", 1, 10)
	s.waitWith(oneT/4-Millisecond, "x", "w")
	s.n.member.locks[lockL].grants[0].inquired = 0
	out := s.requestShare("y", 20)
	s.one(out, "y", MsgQueued)
	s.none(out, "x", MsgInquire)
}

func TestR15_GoodbyeGrantsNothingToItsSender(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 2, 10)
	s.requestShare("x", 20)
	s.none(s.ask("x", Message{Type: MsgGoodbye}), "x", MsgGrant)
}

// The grant and the share of one session end together.
func TestR10_NothingIsSentInASessionThatEnds(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 2, 10)
	s.requestShare("x", 20)
	s.request("y", 1, 30)
	s.wait(s.n.env.timing.sessionTimeout - 1)
	s.keepAlive("y")
	out := s.wait(1)
	s.one(out, "y", MsgGrant)
	s.none(out, "x", MsgGrant)
}

// Readers that yield keep their requests, even if the queue then exceeds its limit. The member
// refuses new requests until the queue is below the limit again.
func TestR32_SharesThatYieldReturnToAFullQueue(t *testing.T) {
	s := newMember(t, func(c *Config) { c.Limits.Queue = 1 })
	readers := []string{"x", "y"}
	var grants []Message
	for _, reader := range readers {
		grants = append(grants, s.one(s.requestShare(reader, 50), reader, MsgGrant))
	}
	s.request("z", 1, 10)
	for i, g := range grants {
		s.one(s.ask(readers[i], Message{Type: MsgYield, Lock: g.Lock, ID: g.ID, Number: g.Number}), readers[i], MsgQueued)
	}
	if got := len(s.n.member.locks[lockL].queue); got != 2 {
		t.Errorf("%d requests wait, want both readers", got)
	}
	s.one(s.request("w", 1, 60), "w", MsgNotReady)
	out := s.release("z", 1)
	s.one(out, "x", MsgGrant)
	s.one(out, "y", MsgGrant)
	s.one(s.request("w", 1, 60), "w", MsgQueued)
}

func TestR32_SharesOfOneNodeAreLimited(t *testing.T) {
	n := newClient(t, 3, nil).n
	for call := range CallID(MaxShares + 1) {
		n.Lock(n.env.now, call+1, lockL, CallOptions{Shared: true})
	}
	events := n.TakeOutput().Events
	if len(events) != 1 || events[0].Call != MaxShares+1 || events[0].Failure != FailOverloaded {
		t.Errorf("got the events %+v, want only the last call to fail as overloaded", events)
	}
}

func TestR47_SharesSurviveARestart(t *testing.T) {
	c := readyCluster(t, 3, nil)
	readers := []CallID{c.share("b", lockL), c.share("b", lockL)}
	c.share("a", lockL)
	n := c.resume("b")
	for _, call := range readers {
		if !n.Claim(c.clock("b"), call) {
			t.Fatalf("call %d has not survived", call)
		}
		c.collect("b")
	}
	writer := c.lock("c", lockL)
	c.run(3 * oneT)
	c.mustWait("c", writer)
	if got := n.Report(c.clock("b"), lockL, "").List; len(got) != 3 || got[0].Granted != 3 || got[2].State != StateHolding {
		t.Errorf("got the report %+v, want three grants and two shares that hold", got)
	}
}

func TestR35_ForceEndsOneReader(t *testing.T) {
	c := readyCluster(t, 3, nil)
	readers := []CallID{c.share("a", lockL), c.share("a", lockL)}
	c.nodes["c"].Act(c.clock("c"), 1, &Action{Kind: ActionForce, Lock: lockL, Node: "a", ID: c.event("a", EventAcquired, readers[1]).ID, Lease: 0, Operator: "operator"})
	c.collect("c")
	c.run(oneT / 100)
	lost := slices.DeleteFunc(slices.Clone(readers), func(call CallID) bool { return c.event("a", EventLost, call) == nil })
	if !slices.Equal(lost, readers[1:]) {
		t.Errorf("the calls %v are lost, want %v", lost, readers[1:])
	}
}

// A share that passes a waiting writer gets neither Queued nor Inquire. Without a Validate, its
// node would cache the share and serve new readers ahead of the writer.
func TestR9_ShareThatPassesAWriterIsValidated(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for _, name := range []string{"x", "y", "z"} {
		c.start(name)
	}
	c.run(oneT)
	for range DefaultLimits().CacheAfter - 1 {
		c.unlock("x", c.share("x", lockL))
	}
	first := c.share("z", lockL)
	c.delay = 3 * Millisecond // The share has the earlier timestamp, but arrives after the writer.
	second := c.lockWith("x", lockL, CallOptions{Shared: true})
	c.delay = Millisecond
	c.run(Millisecond)
	writer := c.lock("y", lockL)
	c.run(10 * Millisecond)
	c.mustAcquire("x", second)
	c.unlock("z", first)
	c.unlock("x", second)
	if took := until(c, "y", EventAcquired, writer); took > 3*Millisecond {
		t.Errorf("the writer waited for %d ms after the last reader, want at most 3 ms", took/Millisecond)
	}
}

func TestR9_ManySharesAreValidatedInTurn(t *testing.T) {
	const readers = 4 * maxValidates
	c := readyCluster(t, 3, nil)
	var calls []CallID
	for range readers {
		calls = append(calls, c.lockWith("a", lockL, CallOptions{Shared: true}))
	}
	c.run(oneT / 2)
	c.reset()
	writer := c.lock("c", lockL)
	wantValidates := func(when string, within Duration, each int) {
		t.Helper()
		c.run(within)
		if _, sent := c.count(); sent[MsgValidate] != 2*each {
			t.Errorf("%s, the two members of the quorum had sent %d Validates, want %d", when, sent[MsgValidate], 2*each)
		}
	}
	wantValidates("after the first poll", oneT/8, 1+maxValidates) // One more notifies the node.
	wantValidates("after the second poll", oneT/4, 1+2*maxValidates)
	c.filter = func(m *Message) verdict { return when(m.Type == MsgRelease, drop) }
	for _, call := range calls {
		c.unlock("a", call)
	}
	if took := until(c, "c", EventAcquired, writer); took > oneT/2 {
		t.Errorf("after the Releases were lost, the writer waited for %d ms, want at most T/2", took/Millisecond)
	}
}
