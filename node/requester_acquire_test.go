package node

import (
	"fmt"
	"slices"
	"testing"
)

// A requester repeats its Request to every member whose grant it lacks, even after Queued.
func TestR16_RequestIsRepeatedUntilGranted(t *testing.T) {
	s := newClient(t, 3, nil)
	out := s.lock(1, CallOptions{})
	first := s.one(out, "a", MsgRequest)
	s.one(out, "b", MsgRequest)
	s.none(out, "c", MsgRequest)
	s.waitWith(10*Millisecond, "a", "b", "c")
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y"})
	s.grant("b", 1)
	// A reply just before the retry is due must not postpone the retry.
	s.none(s.waitWith(s.n.env.timing.retry-10*Millisecond-1, "a", "b", "c"), "a", MsgRequest)
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y"})
	out = s.waitWith(1, "a", "b", "c")
	again := s.one(out, "a", MsgRequest)
	s.none(out, "b", MsgRequest)
	if again.ID != first.ID || again.RequestTime != first.RequestTime {
		t.Errorf("want the same request again, got %+v after %+v", again, first)
	}
	s.one(s.waitWith(s.n.env.timing.retry, "a", "b", "c"), "a", MsgRequest)
}

// A requester repeats its Request at once when the member's session or incarnation changes.
func TestR16_RequestIsRepeatedAtOnceToANewSessionOrIncarnation(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 1)
	s.sessions["a"] = 2
	s.ack("a")
	s.one(s.out, "a", MsgRequest)
	s.ack("a")
	s.none(s.out, "a", MsgRequest)
	s.incs["b"] = Incarnation{Start: 9}
	s.ack("b")
	s.one(s.out, "b", MsgRequest)
	s.ack("b")
	s.none(s.out, "b", MsgRequest)
}

// A requester repeats its Request at once when a member that refused it ends its startup wait.
func TestR16_RequestIsRepeatedAtOnceAfterAStartupWait(t *testing.T) {
	s := newClient(t, 1, nil)
	s.lock(1, CallOptions{})
	s.answer("a", Message{Type: MsgNotReady, Lock: lockL, ID: s.id(), Reason: ReasonStarting})
	s.none(s.out, "a", MsgRequest)
	s.answer("a", Message{Type: MsgKeepAliveAck, Vote: VoteTree})
	s.one(s.out, "a", MsgRequest)
	s.ack("a")
	s.none(s.out, "a", MsgRequest)
}

// An idle node sends KeepAlives every T/4, and a waiting node every T/8.
func TestR16_KeepAlivesComeMoreOftenWhileWaiting(t *testing.T) {
	s := newClient(t, 3, nil)
	count := func() int {
		before := s.n.Stats().Sent[MsgKeepAlive]
		s.waitWith(oneT, "a", "b", "c")
		return int(s.n.Stats().Sent[MsgKeepAlive] - before)
	}
	if got := count(); got != 3*4 {
		t.Errorf("idle: want 4 KeepAlives a T to each of 3 members, got %d", got)
	}
	s.lock(1, CallOptions{})
	if got := count(); got != 3*8 {
		t.Errorf("waiting: want 8 KeepAlives a T to each of 3 members, got %d", got)
	}
}

// A node that has just used a lock probably wants another one soon, and then needs recent votes.
func TestR53_KeepAlivesStayFrequentAfterARequest(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.n.Cancel(s.now, 1)
	for i, want := range []uint64{8, 7, 0} { // At 2T, the client begins to rest (R71).
		before := s.n.Stats().Sent[MsgKeepAlive]
		s.waitWith(oneT, "a", "b", "c")
		if got := (s.n.Stats().Sent[MsgKeepAlive] - before) / 3; got != want {
			t.Errorf("%d KeepAlives to each member in lease TTL %d after the request, want %d", got, i+1, want)
		}
	}
}

// A grant is valid for T(1-d) after the latest echo from the incarnation that gave it.
func TestR17_GrantCountsFromTheEcho(t *testing.T) {
	s := newClient(t, 1, nil)
	s.lock(1, CallOptions{})
	asked := s.now
	s.waitWith(20 * Millisecond)
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Echo: asked})
	const fresh = 900_000_000
	if e := findEvent(s.events, EventAcquired, 1); e == nil || e.Deadline != asked.Add(fresh) {
		t.Fatalf("want the lock until %d, got %+v", asked.Add(fresh), e)
	}
	s.ack("a") // Any reply renews the grant.
	if until, ok := s.n.Deadline(s.now, 1); !ok || until != s.now.Add(fresh) {
		t.Errorf("want the deadline at %d, got %d", s.now.Add(fresh), until)
	}
	// An echo from the future is ignored.
	s.answer("a", Message{Type: MsgKeepAliveAck, Echo: s.now + 1})
	s.answer("a", Message{Type: MsgKeepAliveAck, Echo: asked})
	if until, ok := s.n.Deadline(s.now, 1); !ok || until != s.now.Add(fresh) {
		t.Errorf("want the deadline to stay, got %d", until)
	}
}

// A grant is invalid once the same incarnation reports a higher session number.
func TestR17_GrantOfAnEarlierSessionDoesNotCount(t *testing.T) {
	s := newClient(t, 1, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 1)
	s.sessions["a"] = 2
	s.ack("a")
	if e := findEvent(s.events, EventLost, 1); e == nil || e.Loss != LossExpired {
		t.Errorf("want the lease lost as expired, got %+v", e)
	}
}

// A grant from a member's previous incarnation stays valid until exactly its original expiry.
func TestR17_GrantOfAPreviousIncarnationCountsUntilItExpires(t *testing.T) {
	s := newClient(t, 1, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 1)
	until, _ := s.n.Deadline(s.now, 1)
	s.incs["a"] = Incarnation{Start: 9}
	s.ack("a")
	if got, ok := s.n.Deadline(s.now, 1); !ok || got != until {
		t.Errorf("want the deadline to stay at %d, got %d, %v", until, got, ok)
	}
	s.waitWith(until.Sub(s.now)-1, "a")
	if s.lost(1) {
		t.Error("lost before the grant is stale")
	}
	s.waitWith(1, "a")
	if !s.lost(1) {
		t.Error("want the lease lost when the grant is stale")
	}
}

// Validity is tracked for each incarnation, so a new incarnation does not inherit the echoes of its
// predecessor.
func TestR17_NewIncarnationCountsFromItsOwnEcho(t *testing.T) {
	s := newClient(t, 1, nil)
	s.lock(1, CallOptions{})
	asked := s.now
	s.waitWith(50 * Millisecond)
	s.ack("a")
	s.incs["a"] = Incarnation{Start: 9}
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Echo: asked})
	if until, ok := s.n.Deadline(s.now, 1); !ok || until != asked.Add(s.n.env.timing.grantValidity) {
		t.Errorf("want the deadline at %d, got %d, %v", asked.Add(s.n.env.timing.grantValidity), until, ok)
	}
}

// On Inquire, a waiting requester yields all grants of that member up to the given number,
// including grants that it has not received yet.
func TestR18_RequesterYields(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	inquire := func(name string, number uint64) []Message {
		return s.answer(name, Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: number})
	}
	s.grant("a", 5)
	if m := s.one(inquire("a", 5), "a", MsgYield); m.Number != 5 || m.ID != s.id() || m.ToIncarnation != s.inc("a") {
		t.Errorf("want a Yield of grant 5 to the incarnation that gave it, got %+v", m)
	}
	s.grant("b", 1)
	if s.acquired(1) {
		t.Fatal("holds by a grant that it yielded")
	}
	// A Grant or a Validate for a number that was already yielded gets the same Yield again.
	if m := s.one(s.grant("a", 4), "a", MsgYield); m.Number != 5 {
		t.Errorf("want the Yield of 5 again, got %d", m.Number)
	}
	out := s.answer("a", Message{Type: MsgValidate, Lock: lockL, ID: s.id(), Number: 5})
	s.one(out, "a", MsgYield)
	s.none(out, "a", MsgValidateReply)
	s.one(inquire("a", 8), "a", MsgYield) // This Inquire overtakes its Grant.
	s.one(s.grant("a", 8), "a", MsgYield)
	if s.acquired(1) {
		t.Fatal("holds by a grant that it yielded before it came")
	}
	s.grant("a", 9)
	if !s.acquired(1) {
		t.Error("want the lock by the grant after the Yield")
	}
}

// A grant with a lower number than the one in hand is ignored.
func TestR18_LowerGrantIsIgnored(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 9)
	if out := s.grant("a", 8); len(out) > 0 {
		t.Errorf("want silence, got %v", shows(out))
	}
	s.answer("a", Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: 8})
	s.grant("b", 1)
	if !s.acquired(1) {
		t.Error("want grant 9 to stay when 8 was yielded")
	}
}

// A holder does not yield. An Inquire about an ended request gets a Release.
func TestR18_HolderDoesNotYield(t *testing.T) {
	s := newHolder(t)
	out := s.answer("a", Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: 11})
	if len(out) > 0 {
		t.Errorf("want silence, got %v", shows(out))
	}
	m := s.one(s.answer("a", Message{Type: MsgValidate, Lock: lockL, ID: s.id(), Number: 11}), "a", MsgValidateReply)
	if m.State != StateHolding || m.Number != 11 {
		t.Errorf("want holding by grant 11, got %v by %d", m.State, m.Number)
	}
	old := s.id()
	s.n.Unlock(s.now, 1)
	out = s.take()
	s.one(out, "a", MsgRelease)
	s.one(out, "b", MsgRelease)
	for _, which := range []MessageType{MsgInquire, MsgGrant, MsgQueued} {
		m := s.one(s.answer("b", Message{Type: which, Lock: lockL, ID: old, Number: 12}), "b", MsgRelease)
		if m.ID != old {
			t.Errorf("%v of what is over: want Release of %v, got %v", which, old, m.ID)
		}
	}
	m = s.one(s.answer("b", Message{Type: MsgValidate, Lock: lockL, ID: old, Number: 12}), "b", MsgValidateReply)
	if m.State != StateEnded {
		t.Errorf("Validate of what is over: want over, got %v", m.State)
	}
}

func TestR18_WaitingRequestSaysSo(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	m := s.one(s.answer("a", Message{Type: MsgValidate, Lock: lockL, ID: s.id(), Number: 3}), "a", MsgValidateReply)
	if m.State != StateWaiting || m.Number != 3 {
		t.Errorf("want waiting, number 3, got %v, %d", m.State, m.Number)
	}
}

// The grants must contain a tree quorum, and a majority must grant or vote for the tree. With 7
// members, the root is d and its children are b and f.
func TestR19_HoldsByATreeQuorumAndAMajority(t *testing.T) {
	for _, test := range []struct {
		grants, votes string
		want          bool
	}{
		{grants: "db", votes: "abcdefg"},
		{grants: "cefg", votes: "abcdefg"}, // This majority is not a tree quorum.
		{grants: "dba", votes: ""},
		{grants: "dba", votes: "dba"}, // Each member counts only once.
		{grants: "dba", votes: "e", want: true},
		{grants: "dbac", votes: "", want: true},
		{grants: "aceg", votes: "", want: true}, // The leaves form a tree quorum.
	} {
		s := newSolo(t, "x", 7, nil)
		for _, name := range test.votes {
			s.votes[string(name)] = VoteTree
			s.ack(string(name))
		}
		s.lock(1, CallOptions{})
		for i, name := range test.grants {
			s.grant(string(name), uint64(i+1))
		}
		if s.acquired(1) != test.want {
			t.Errorf("grants of %s, votes of %s: want the lock %v", test.grants, test.votes, test.want)
		}
	}
}

// If tree votes are missing, a requester contacts further members besides a tree quorum. If no tree
// quorum is up, it contacts all members.
func TestR19_AsksEnoughMembers(t *testing.T) {
	asked := func(s *solo) int {
		s.lock(1, CallOptions{})
		count := 0
		for _, m := range s.out {
			if m.Type == MsgRequest {
				count++
			}
		}
		return count
	}
	if got := asked(newClient(t, 7, nil)); got != 3 {
		t.Errorf("with all votes: want a path of 3 asked, got %d", got)
	}
	if got := asked(newSolo(t, "x", 7, nil)); got != 4 {
		t.Errorf("without votes: want a majority of 4 asked, got %d", got)
	}
	s := newClient(t, 7, nil)
	for _, name := range []string{"d", "b", "a"} {
		s.n.Hint(s.now, Hint{HintRefused, name})
	}
	if got := asked(s); got != 7 {
		t.Errorf("without a path: want all 7 asked, got %d", got)
	}
}

// A yielded grant never counts again, even after a late message from another incarnation of that
// member. The grant numbers of two incarnations are unrelated.
func TestR18_YieldsToEachIncarnationAreKept(t *testing.T) {
	for name, late := range map[string]Incarnation{"after its clock was set back": {Start: 9, Random: 9}, "after a pause": {Start: 1, Random: 1}} {
		s := newClient(t, 3, nil)
		s.lock(1, CallOptions{})
		id := s.id()
		s.grant("b", 5)
		s.one(s.answer("b", Message{Type: MsgInquire, Lock: lockL, ID: id, Number: 5}), "b", MsgYield)
		s.waitWith(s.n.env.timing.staleAfter, "a", "c")
		s.answer("b", Message{Type: MsgInquire, FromIncarnation: late, Lock: lockL, ID: id, Number: 1})
		s.waitWith(s.n.env.timing.staleAfter, "a", "c")
		s.ack("b")
		// This is a late duplicate of the first Grant.
		s.answer("b", Message{Type: MsgGrant, Lock: lockL, ID: id, Number: 5})
		s.grant("a", 1)
		if s.acquired(1) {
			t.Errorf("%s: holds by a grant that it yielded", name)
		}
	}
}

// askedAt runs the cluster for d, and returns when a node sent Requests to the root, in eighths of
// T.
func (c *cluster) askedAt(name string, d Duration) []Duration {
	c.tb.Helper()
	began := c.clock(name)
	c.run(d)
	var times []Duration
	for _, m := range to(c.sent, "b", MsgRequest) {
		if m.From == name && m.Sent > began {
			times = append(times, m.Sent.Sub(began)/(oneT/8))
		}
	}
	return times
}

// queueUp makes a hold the lock, and makes the clients w0, w1 and so on wait for it.
func queueUp(t *testing.T, members, waiters int) (c *cluster, holder CallID) {
	t.Helper()
	c = readyCluster(t, members, nil)
	holder = c.lock("a", lockL)
	for i := range waiters {
		c.start(fmt.Sprint("w", i))
		c.run(oneT / 100)
		c.lock(fmt.Sprint("w", i), lockL)
	}
	return c, holder
}

func TestR53_QueuedWaiterAsksLessOften(t *testing.T) {
	c, _ := queueUp(t, 3, 1)
	// From the third retry on, the phase is pseudorandom.
	if got, want := c.askedAt("w0", 4*oneT), []Duration{2, 6, 11, 19, 27}; !slices.Equal(got, want) {
		t.Errorf("asks again after %v eighths of T, want %v", got, want)
	}
	c.filter = losing(MsgQueued)
	if got, want := c.askedAt("w0", oneT), []Duration{3, 5, 7}; !slices.Equal(got, want) {
		t.Errorf("without answers it asks after %v eighths of T, want %v", got, want)
	}
}

// losing returns a filter that drops all messages of the given types.
func losing(types ...MessageType) func(*Message) verdict {
	return func(m *Message) verdict {
		if slices.Contains(types, m.Type) {
			return drop
		}
		return pass
	}
}

func TestR53_LostGrantComesAgain(t *testing.T) {
	for name, tc := range map[string]struct {
		waiters int
		lost    []MessageType
		within  Duration
	}{
		"alone":                           {1, []MessageType{MsgGrant}, oneT},
		"a Validate shows it":             {2, []MessageType{MsgGrant}, oneT * 3 / 10},
		"the members were not heard, too": {1, []MessageType{MsgGrant, MsgKeepAliveAck}, oneT * 3 / 10},
	} {
		c, holder := queueUp(t, 3, tc.waiters)
		c.run(oneT * 18 / 10) // The waiter has just retried, and its next retry is T away.
		c.filter = losing(tc.lost...)
		c.unlock("a", holder)
		c.run(oneT / 6)
		c.filter = nil
		c.run(tc.within - oneT/6)
		if c.event("w0", EventAcquired, holder+1) == nil {
			t.Errorf("%s: want the lock within %.1f T", name, float64(tc.within)/float64(oneT))
		}
	}
}

// A vote lasts for 300 ms from the time at which its KeepAlive was sent. If a round trip takes
// 200 ms, a vote would expire between the replies to two KeepAlives that are 125 ms apart.
func TestR53_WaiterRenewsVotesBeforeTheyExpire(t *testing.T) {
	for roundTrip, want := range map[Duration]Duration{oneT / 9: oneT / 8, oneT / 5: oneT / 16} {
		s := newClient(t, 3, nil)
		for i := range s.n.env.peers {
			s.n.env.peers[i].roundTrip = roundTrip
		}
		s.lock(1, CallOptions{})
		s.wait(want - 1)
		s.none(s.all, "a", MsgKeepAlive)
		s.wait(1)
		s.one(s.all, "a", MsgKeepAlive)
	}
}

// The member may forget the request, for example in a restart. If the request needs that member and
// did not ask it again, the request would keep its other grants and block the lock forever.
func TestR21_NeededMemberIsNotSubstituted(t *testing.T) {
	s := newSolo(t, "x", 2, nil)
	s.votes["a"], s.votes["b"] = VoteMajority, VoteMajority
	s.ack("a", "b")
	s.lock(1, CallOptions{})
	root, members := s.n.Tree(lockL)
	blocked, other := members[root.Root()], members[1-root.Root()]
	s.grant(other, 1)
	s.answer(blocked, Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerDisconnected: true})
	s.one(s.waitWith(oneT/4, "a", "b"), blocked, MsgRequest)
}
