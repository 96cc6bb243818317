package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// logOf returns the log of holders of a node, with one word for each event.
func (c *cluster) logOf(name string) string {
	var words []string
	for _, e := range c.events[name] {
		switch e.Type {
		case EventNewHolder:
			words = append(words, "+"+e.Holders[0].Label)
		case EventLeaseEnded:
			words = append(words, e.Outcome.Reason)
		case EventHolderUnreachable:
			words = append(words, "unreachable")
		default:
		}
	}
	return strings.Join(words, " ")
}

func (c *cluster) mustLog(want string, names ...string) {
	c.tb.Helper()
	for _, name := range names {
		if got := c.logOf(name); got != want {
			c.tb.Errorf("member %s has logged %q, want %q", name, got, want)
		}
	}
}

// lastLogged returns the latest event of a type.
func (c *cluster) lastLogged(name string, which EventType) Event {
	c.tb.Helper()
	for _, e := range slices.Backward(c.events[name]) {
		if e.Type == which {
			return e
		}
	}
	c.tb.Fatalf("member %s has no event of type %d", name, which)
	return Event{}
}

// longLeaseCluster returns a cluster in which the client x has a long lease of the lock L.
func longLeaseCluster(t *testing.T, members int, opt CallOptions) (*cluster, CallID) {
	t.Helper()
	c := readyCluster(t, members, nil)
	c.start("x")
	c.run(oneT / 10)
	opt.Label = "job"
	call := c.lockWith("x", lockL, opt)
	c.run(LongLeaseAge + oneT/10)
	c.mustLog("+job", letters(members)...)
	return c, call
}

// separate drops all messages between the client x and the given members.
func (c *cluster) separate(members ...string) {
	c.filter = func(m *Message) verdict {
		return when(m.From == "x" && slices.Contains(members, m.To) || m.To == "x" && slices.Contains(members, m.From), drop)
	}
}

func TestR63_EveryMemberLogsALongLeaseOfAnyKind(t *testing.T) {
	for _, opt := range []CallOptions{{}, {LongHold: true}, {Shared: true}, {Limit: 1}, {Limit: 3}} {
		c, call := longLeaseCluster(t, 7, opt)
		c.run(3 * oneT)
		c.nodes["x"].Explain(call, Outcome{Reason: OutcomeReleased, Detail: "exit status 1"})
		c.unlock("x", call)
		c.run(2 * oneT)
		c.mustLog("+job released", letters(7)...)
		e := c.lastLogged("g", EventLeaseEnded)
		if held := e.Holders[0].Since - LongLeaseAge - 3*oneT; e.Outcome.Detail != "exit status 1" || held < 0 || held > oneT/10 {
			t.Errorf("%+v: got %+v after %v", opt, e.Outcome, e.Holders[0].Since)
		}
	}
}

func TestR63_ShortLeasesAreNotLogged(t *testing.T) {
	c := readyCluster(t, 3, nil)
	call := c.lock("a", lockL)
	for range 5 { // One request serves all of these callers.
		next := c.lock("a", lockL)
		c.run(LongLeaseAge * 9 / 10)
		c.unlock("a", call)
		call = next
	}
	c.mustLog("", c.names...)
}

func TestR63_LocalSuccessorOfALongLeaseIsLogged(t *testing.T) {
	c, first := longLeaseCluster(t, 3, CallOptions{})
	c.lockWith("x", lockL, CallOptions{Label: "next"})
	c.unlock("x", first)
	c.run(LongLeaseAge + oneT/10)
	c.mustLog("+job released +next", letters(3)...)
}

func TestR63_AnnouncementIsRepeatedUntilItIsConfirmed(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.lockWith("a", lockL, CallOptions{Label: "job"})
	c.filter = func(m *Message) verdict { return when(m.Announcement.Long, drop) }
	c.run(LongLeaseAge + oneT)
	c.mustLog("", "b", "c")
	c.filter = nil
	c.run(oneT / 4)
	c.mustLog("+job", c.names...)
	c.reset()
	c.run(2 * oneT)
	if _, sent := c.count(); sent[MsgRequest] > 0 {
		t.Errorf("the holder sent %d more Requests", sent[MsgRequest])
	}
}

func TestR70_MajorityConfirmsTheExpiryOfADeadHolder(t *testing.T) {
	for _, members := range []int{1, 3, 7} {
		c, _ := longLeaseCluster(t, members, CallOptions{})
		c.crash("x")
		c.run(3 * oneT)
		c.mustLog("+job expired", letters(members)...)
	}
}

func TestR70_MemberThatOnlyLosesContactLogsNoExpiry(t *testing.T) {
	for name, then := range map[string]struct {
		act          func(*cluster, CallID)
		alone, other string
	}{
		"the holder continues": {func(*cluster, CallID) {}, "+job unreachable", "+job"},
		"the holder releases":  {func(c *cluster, call CallID) { c.unlock("x", call) }, "+job unreachable", "+job released"},
		"the holder releases and dies": {func(c *cluster, call CallID) {
			c.unlock("x", call)
			c.crash("x")
		}, "+job unreachable", "+job released"},
		"the holder returns": {func(c *cluster, call CallID) {
			c.run(2 * oneT)
			c.filter = nil
			c.run(oneT)
			c.unlock("x", call)
		}, "+job unreachable +job released", "+job released"},
		"the holder dies later, and so does a member": {func(c *cluster, _ CallID) {
			c.run(3 * oneT)
			c.crash("x")
			c.crash("b")
		}, "+job unreachable", "+job expired"},
	} {
		t.Run(name, func(t *testing.T) {
			c, call := longLeaseCluster(t, 3, CallOptions{})
			c.separate("c")
			c.run(oneT / 10)
			then.act(c, call)
			c.run(4 * oneT)
			c.mustLog(then.alone, "c")
			c.mustLog(then.other, "a")
		})
	}
}

func TestR70_IsolatedMemberLogsNoExpiry(t *testing.T) {
	c, _ := longLeaseCluster(t, 3, CallOptions{})
	c.filter = func(m *Message) verdict { return when(m.From == "c" || m.To == "c", drop) }
	c.run(4 * oneT)
	c.mustLog("+job unreachable", "c")
}

// The lease survives, because no two members lack its session at the same time.
func TestR70_TimeoutsInTurnAreNoExpiry(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	for _, member := range []string{"c", "b", "a"} {
		c.separate(member)
		c.run(oneT * 5 / 4)
		c.filter = nil
		c.run(oneT / 2)
	}
	c.mustLog("+job unreachable +job", letters(3)...)
	if !c.unlock("x", call) {
		t.Error("the lease was lost")
	}
}

func TestR70_LateReleaseReportsTheOutcome(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	c.filter = func(m *Message) verdict { return when(m.From == "x" && m.To == "c", hold) }
	c.unlock("x", call)
	c.run(2 * oneT)
	c.free(func(*Message) bool { return true })
	c.run(oneT / 10)
	c.mustLog("+job unreachable released", "c")
}

func TestR70_LostReleaseHasAnUnknownOutcome(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	c.loseReleases(func() { c.unlock("x", call) })
	c.run(oneT)
	c.mustLog("+job unknown", letters(3)...)
}

func TestR70_ReleaseCarriesTheLoss(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	c.mustAct(Action{Kind: ActionForce, Lock: lockL, Node: "x", ID: c.event("x", EventAcquired, call).ID, Operator: "ann"})
	if got := c.lastLogged("b", EventLeaseEnded).Outcome; got != (Outcome{Reason: "forced", Detail: "ann"}) {
		t.Errorf("got %+v", got)
	}
	c, _ = longLeaseCluster(t, 3, CallOptions{})
	c.nodes["x"].Shutdown(c.clock("x"))
	c.collect("x")
	c.run(oneT / 10)
	c.mustLog("+job closed", letters(3)...)
}

func TestR70_PromotedSuccessorCarriesTheOutcome(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	c.lockWith("x", lockL, CallOptions{Host: "web", Label: "next"})
	id := c.event("x", EventAcquired, call).ID
	c.mustAct(Action{Kind: ActionPromote, Lock: lockL, Node: "x", ID: id, Successor: "web", Time: c.nodes["a"].Timestamp(c.clock("a"))})
	c.unlock("x", call)
	c.run(LongLeaseAge + oneT/10)
	c.mustLog("+job released +next", letters(3)...)
}

func TestR70_CleanRestartOfAMemberRepeatsNoLine(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	leases, _ := c.resume("b").LongLeases(c.clock("b"))
	c.run(oneT)
	c.unlock("x", call)
	c.run(oneT / 10)
	c.mustLog("+job released", letters(3)...)
	if len(leases) != 1 || leases[0].Lock != lockL || leases[0].Host != "x" || leases[0].Age < LongLeaseAge {
		t.Errorf("the member lists %+v", leases)
	}
}

func TestR70_RoutineLeasesAreLimitedAndHideNoExpiry(t *testing.T) {
	testsize.LeaveToCI(t)
	const flood = 150
	c, _ := longLeaseCluster(t, 3, CallOptions{})
	c.lying = true // Checking all holders after each step would take many seconds.
	c.crash("x")
	for i := range flood {
		c.lock("a", fmt.Sprint(i))
	}
	c.run(LongLeaseAge + 2*oneT)
	c.run(omissionInterval)
	lines := strings.Count(c.logOf("b"), "+") - 1
	omitted := c.lastLogged("b", EventHoldersOmitted).Omitted
	if lines > 110 || lines+omitted != flood || !strings.Contains(c.logOf("b"), "expired") {
		t.Errorf("%d lines were logged and %d omitted: %s", lines, omitted, c.logOf("b"))
	}
}

// A request yields a grant, holds the lock without it, and its Yield arrives after the
// announcement.
func TestR70_DelayedYieldDoesNotEndALease(t *testing.T) {
	c, call := longLeaseCluster(t, 3, CallOptions{})
	q := c.nodes["c"].member.locks[lockL].grants[0]
	x := c.nodes["x"]
	x.env.sendToMember(x.env.peer("c"), &Message{Type: MsgYield, Lock: lockL, ID: q.requestID(), Number: q.number})
	c.collect("x")
	c.run(oneT)
	c.unlock("x", call)
	c.run(oneT / 10)
	c.mustLog("+job released", letters(3)...)
}

func TestR70_ListOfLongLeasesIsLimited(t *testing.T) {
	const readers = 10
	s := newMember(t, nil)
	for i := range readers + MaxListedLeases {
		name := fmt.Sprint(i)
		if i < readers {
			name = LockName{"shared", RoleShare, i + 1}.Encode()
		}
		m := s.fill("a", Message{Type: MsgRequest, Lock: name, Sent: s.now, Holding: true, Announcement: Announcement{Long: true}})
		m.ID = RequestID{m.FromIncarnation, uint64(i + 1)}
		s.n.Step(s.now, m)
	}
	listed, total := s.n.LongLeases(s.now)
	if len(listed) != MaxListedLeases || total != readers+MaxListedLeases || listed[0].Lock != "shared" || listed[1].Lock == "shared" {
		t.Errorf("the member lists %d of %d leases, beginning with %+v", len(listed), total, listed[:2])
	}
}

// A client chooses its incarnation, so its requests can have the IDs of another node's requests.
func TestR70_AnotherNodeCannotReportOnALease(t *testing.T) {
	for _, forged := range []Message{
		{Type: MsgRelease, Lock: lockL, Outcome: Outcome{Reason: "forged"}},
		{Type: MsgRequest, Lock: lockM, Holding: true, Announcement: Announcement{Long: true}},
	} {
		c, _ := longLeaseCluster(t, 3, CallOptions{})
		c.lying = true
		c.separate("c")
		c.run(2 * oneT)
		member := c.nodes["c"]
		lease := member.member.holderLog.timedOut[0]
		forged.ID = lease.holder.ID
		for _, m := range []Message{{Type: MsgKeepAlive}, forged} {
			m.FromIncarnation, m.Sent = lease.holder.ID.Incarnation, c.clock("c")
			member.Step(c.clock("c"), (&solo{n: member}).fill("y", m))
		}
		if !slices.Contains(member.member.holderLog.timedOut, lease) {
			t.Errorf("a %v of another node has concluded the lease", forged.Type)
		}
	}
}

func TestR70_ListFollowsReleasesInAnyOrder(t *testing.T) {
	c := readyCluster(t, 3, nil)
	calls := make(map[string]CallID)
	for _, lock := range letters(4) {
		calls[lock] = c.lock("a", lock)
		c.run(oneT / 10)
	}
	c.run(LongLeaseAge)
	for _, step := range [][2]string{{"b", "acd"}, {"d", "ac"}, {"a", "c"}, {"c", ""}} {
		c.unlock("a", calls[step[0]])
		c.run(oneT / 10)
		listed, total := c.nodes["b"].LongLeases(c.clock("b"))
		got := ""
		for _, lease := range listed {
			got += lease.Lock
		}
		if got != step[1] || total != len(got) {
			t.Errorf("after the release of %s, the member lists %q of %d leases, want %q", step[0], got, total, step[1])
		}
	}
}
