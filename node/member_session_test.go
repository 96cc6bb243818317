package node

import "testing"

// A member ends a session after T(1+d) of silence and drops its grants and queued requests. The
// node's next message opens a session with a new number.
func TestR10_SessionEndsAfterSilence(t *testing.T) {
	const session = Duration(1_100_000_000) // T(1+d)
	s := newMember(t, nil)
	before := s.one(s.request("x", 1, 10), "x", MsgGrant)
	s.request("w", 1, 15)
	s.wait(session / 2)
	s.request("y", 1, 20) // y is heard later than the others.
	s.none(s.wait(session-session/2-1), "y", MsgGrant)
	s.keepAlive("y")
	out := s.wait(1)
	s.one(out, "y", MsgGrant)
	// The member's own session and y's remain.
	if len(s.n.member.locks[lockL].queue) != 0 || len(s.n.member.sessions.byKey) != 2 {
		t.Errorf("want x and w forgotten, got %d in the queue, %d sessions", len(s.n.member.locks[lockL].queue), len(s.n.member.sessions.byKey))
	}
	after := s.one(s.request("x", 1, 10), "x", MsgQueued)
	if after.Session <= before.Session {
		t.Errorf("want a session number above %d, got %d", before.Session, after.Session)
	}
}

// Every message from a requester to a member renews the session, and no other message does.
func TestR10_EveryMessageToAMemberRenewsTheSession(t *testing.T) {
	for _, m := range []Message{
		{Type: MsgKeepAlive},
		{Type: MsgRequest, Lock: lockM, ID: RequestID{Counter: 2}, RequestTime: 3},
		{Type: MsgYield, Lock: lockM, ID: RequestID{Counter: 2}},
		{Type: MsgRelease, Lock: lockM, ID: RequestID{Counter: 2}},
		{Type: MsgValidateReply, Lock: lockM, ID: RequestID{Counter: 2}, State: StateWaiting},
		{Type: MsgCommit, Lock: lockM, ID: RequestID{Counter: 2}, Token: 1},
	} {
		s := newMember(t, nil)
		s.request("x", 1, 10)
		s.wait(s.n.env.timing.sessionTimeout - 1)
		s.ask("x", m)
		s.wait(s.n.env.timing.sessionTimeout - 1)
		s.ask("x", Message{Type: MsgKeepAlive, Sent: 5}) // This message was sent long ago.
		if s.n.member.locks[lockL] == nil {
			t.Errorf("%v has not renewed the session", m.Type)
		}
	}
}

// A late message does not move the echo back. A send time from the future does not pin the echo
// forever.
func TestR10_EchoIsTheLatestSendTime(t *testing.T) {
	s := newMember(t, nil)
	echo := func(sent Instant) Instant {
		s.ask("x", Message{Type: MsgKeepAlive, Sent: sent})
		return s.one(s.all, "x", MsgKeepAliveAck).Echo
	}
	if echo(7); echo(5) != 7 {
		t.Error("want the echo of the latest send time")
	}
	echo(1 << 62)
	s.wait(s.n.env.timing.staleAfter)
	if echo(8) != 8 {
		t.Error("want a send time in the future forgotten after T/2")
	}
}

// A member drops messages that are addressed to another incarnation. The exceptions are Request
// and KeepAlive, which open a session.
func TestR11_MemberDropsMessagesForAStaleIncarnation(t *testing.T) {
	former := Incarnation{Start: 0, Random: 1}
	s := newMember(t, nil)
	granted := s.one(s.ask("x", Message{
		Type: MsgRequest, ToIncarnation: former, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 10,
	}), "x", MsgGrant)
	s.request("y", 1, 5)
	for _, m := range []Message{
		{Type: MsgYield, Number: granted.Number},
		{Type: MsgRelease},
		{Type: MsgValidateReply, Number: granted.Number, State: StateEnded},
		{Type: MsgCommit, Token: 5000},
		{Type: MsgGoodbye},
	} {
		m.Lock, m.ID.Counter, m.ToIncarnation = lockL, 1, former
		if out := s.ask("x", m); len(out) > 0 || s.n.member.locks[lockL].grants[0].session.key.name != "x" {
			t.Errorf("%v to a former incarnation: want no effect, got %v", m.Type, shows(out))
		}
	}
	s.ask("x", Message{Type: MsgKeepAlive, ToIncarnation: former})
	s.one(s.all, "x", MsgKeepAliveAck)
}

// A sender may not know the receiver's incarnation yet. Its Release and Goodbye still count,
// because they end only its own requests. Its Yield and Commit do not count.
func TestR11_ReleaseToAnUnknownIncarnationCounts(t *testing.T) {
	s := newMember(t, nil)
	send := func(m Message) []Message {
		m = s.fill("x", m)
		m.ToIncarnation, m.Sent, m.Lock, m.ID = Incarnation{}, s.now, lockL, RequestID{s.inc("x"), 1}
		s.n.Step(s.now, m)
		return s.take()
	}
	granted := s.one(send(Message{Type: MsgRequest, RequestTime: 10}), "x", MsgGrant)
	s.request("y", 1, 5)
	s.none(send(Message{Type: MsgYield, Number: granted.Number}), "y", MsgGrant)
	s.none(send(Message{Type: MsgCommit, Token: 5000}), "x", MsgCommitted)
	s.one(send(Message{Type: MsgRelease}), "y", MsgGrant)
	send(Message{Type: MsgGoodbye})
	if out := s.request("x", 2, 10); len(out) > 0 {
		t.Errorf("after a Goodbye: want silence, got %v", shows(out))
	}
}

// A requester drops replies from a lower incarnation or session.
func TestR11_RequesterDropsStaleReplies(t *testing.T) {
	newIn := func() *solo {
		s := newSolo(t, "x", 1, nil)
		s.sessions["a"] = 5
		s.ack("a")
		s.lock(1, CallOptions{})
		return s
	}
	s := newIn()
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Session: 4})
	if s.acquired(1) {
		t.Error("a Grant of a former session counts")
	}
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, FromIncarnation: Incarnation{Start: 1}})
	if s.acquired(1) {
		t.Error("a Grant of a former incarnation counts")
	}
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, ToIncarnation: Incarnation{Start: 1}})
	if s.acquired(1) {
		t.Error("a Grant to another incarnation counts")
	}
	s.grant("a", 1)
	if !s.acquired(1) {
		t.Error("the right Grant does not count")
	}
}

// A reply from an earlier session or incarnation does not renew current grants. It does not make
// the requester yield either, because grant numbers restart with each incarnation.
func TestR11_LateAnswersDoNotRenewOrAskBack(t *testing.T) {
	for name, header := range map[string]Message{
		"session":     {Session: 4},
		"incarnation": {FromIncarnation: Incarnation{Start: 1}},
	} {
		s := newSolo(t, "x", 3, nil)
		s.sessions["a"] = 5
		s.lock(1, CallOptions{})
		s.grant("a", 3)
		inquire := header
		inquire.Type, inquire.Lock, inquire.ID, inquire.Number = MsgInquire, lockL, s.id(), 3
		if out := s.answer("a", inquire); len(out) > 0 {
			t.Errorf("Inquire of a former %s: want silence, got %v", name, shows(out))
		}
		s.grant("b", 1)
		held, ok := s.n.Deadline(s.now, 1)
		if !ok {
			t.Fatalf("%s: want the lock", name)
		}
		s.wait(10 * Millisecond)
		s.ack("b")
		late := header
		late.Type = MsgKeepAliveAck
		s.answer("a", late)
		if until, _ := s.n.Deadline(s.now, 1); until != held {
			t.Errorf("an answer of a former %s: want the deadline to stay at %d, got %d", name, held, until)
		}
	}
}

// A wrong session number or incarnation excludes the member for T/2, and not forever.
func TestR11_LowerNumbersAreAcceptedOnceTheHigherOnesAreSilent(t *testing.T) {
	for name, wrong := range map[string]Message{
		"session":     {Session: 1 << 63},
		"incarnation": {FromIncarnation: Incarnation{Start: 1 << 61}},
	} {
		s := newHolder(t)
		wrong.Type = MsgKeepAliveAck
		s.answer("c", wrong)
		s.ack("c")
		if p := &s.n.env.peers[2]; p.session == 1 && p.inc == s.inc("c") {
			t.Errorf("%s: want the lower one ignored at first", name)
		}
		s.waitWith(s.n.env.timing.staleAfter, "a", "b", "c")
		s.ack("c")
		if p := &s.n.env.peers[2]; p.session != 1 || p.inc != s.inc("c") || !s.n.env.isUp(p) {
			t.Errorf("%s: after T/2 want c up in session 1 of %v, got %d of %v", name, s.inc("c"), p.session, p.inc)
		}
	}
}

// A member's previous process had a fast wall clock, and one of its messages arrives late. The
// grants of the current process stay valid, both then and after the current process is heard again.
func TestR17_GrantsOutliveALateMessageOfAPreviousProcess(t *testing.T) {
	s := newHolder(t)
	until, _ := s.n.Deadline(s.now, 1)
	s.answer("a", Message{Type: MsgKeepAliveAck, FromIncarnation: Incarnation{Start: 9}, Echo: s.now - 1})
	s.waitWith(s.n.env.timing.staleAfter, "b")
	s.ask("a", Message{Type: MsgKeepAlive})
	if got, ok := s.n.Deadline(s.now, 1); !ok || got != until {
		t.Errorf("want the lock held until %d as before, got %d, %v", until, got, ok)
	}
}

// Echoes from a later session do not renew the grants of an earlier session.
func TestR11_LowerSessionStartsStale(t *testing.T) {
	s := newHolder(t)
	until, _ := s.n.Deadline(s.now, 1)
	s.sessions["a"] = 9
	s.waitWith(oneT/4, "a", "b", "c")
	s.sessions["a"] = 1
	s.waitWith(s.n.env.timing.staleAfter+oneT/100, "b", "c")
	// This is a late reply.
	s.answer("a", Message{Type: MsgKeepAliveAck, Echo: until.Add(-s.n.env.timing.grantValidity)})
	if p := &s.n.env.peers[0]; p.session != 1 || p.grants.under(anyVersion) != until {
		t.Errorf("want session 1 to count until %d, got session %d until %d", until, p.session, p.grants.under(anyVersion))
	}
}

// A process whose wall clock was set back has a lower incarnation than its predecessor. It is
// served as soon as it echoes the member.
func TestR12_LowerIncarnationIsAnotherRequester(t *testing.T) {
	s := newMember(t, nil)
	s.one(s.request("x", 7, 10), "x", MsgGrant)
	former := s.inc("x")
	s.incs["x"] = Incarnation{Start: 1, Random: 9}
	s.none(s.request("x", 1, 20), "x", MsgQueued)        // This could be a late message.
	s.ask("x", Message{Type: MsgKeepAlive, Echo: s.now}) // Echo the member's first reply.
	s.one(s.request("x", 1, 20), "x", MsgQueued)
	s.one(s.ask("x", Message{Type: MsgRelease, FromIncarnation: former, Lock: lockL, ID: RequestID{former, 7}}), "x", MsgGrant)
	if s.keepAlive("x"); len(s.n.member.sessions.byKey) != 3 || len(to(s.all, "x", MsgKeepAliveAck)) != 1 {
		t.Errorf("want two sessions of x beside the own one, got %d in all, and %v", len(s.n.member.sessions.byKey), shows(s.all))
	}
}

// A newer incarnation is a different requester. The grants of the older incarnation remain until
// its session times out.
func TestR12_NewIncarnationDoesNotVoidTheOlderOnesGrants(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.incs["x"] = Incarnation{Start: 3}
	out := s.request("x", 1, 20)
	s.none(out, "x", MsgGrant)
	s.one(out, "x", MsgQueued)
	for range 9 {
		s.wait(s.n.env.timing.sessionTimeout / 9)
		s.keepAlive("x")
	}
	s.wait(9)
	if g := s.n.member.locks[lockL].grants[0]; g.session.key.inc != s.inc("x") {
		t.Errorf("want the grant with the new incarnation after T(1+d), got %v", g.session.key)
	}
}

// A member is in its startup wait for T(1+d) after it starts. It acknowledges KeepAlives without a
// vote, and refuses every Request and Commit, even from a holder.
func TestR13_StartupWaitAfterTheStart(t *testing.T) {
	s := newSolo(t, "b", 3, nil)
	check := func() {
		t.Helper()
		for _, holding := range []bool{false, true} {
			m := s.one(s.ask("x", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, Holding: holding}), "x", MsgNotReady)
			if m.Reason != ReasonStarting || m.Vote != VoteNone {
				t.Errorf("want NotReady, starting, without a vote, got %v, vote %v", m.Reason, m.Vote)
			}
		}
		m := s.one(s.ask("x", Message{Type: MsgCommit, Lock: lockL, ID: RequestID{Counter: 1}, Token: 1 << 40}), "x", MsgNotReady)
		if m.Reason != ReasonStarting {
			t.Errorf("want Commit refused as starting, got %v", m.Reason)
		}
		s.keepAlive("x")
		if m := s.one(s.all, "x", MsgKeepAliveAck); m.Vote != VoteNone {
			t.Errorf("want a KeepAliveAck without a vote, got %v", m.Vote)
		}
	}
	check()
	s.wait(1_099_999_999) // This is one nanosecond less than T(1+d).
	check()
	s.wait(1)
	if m := s.one(s.request("x", 1, 10), "x", MsgGrant); m.Vote != VoteTree {
		t.Errorf("want a Grant with a vote for the tree, got %v", m.Vote)
	}
}

// A standalone member serves no clients, so it skips the startup wait.
func TestR13_StandaloneSkipsTheWaitAndServesNobody(t *testing.T) {
	s := newSolo(t, "a", 1, func(c *Config) { c.Standalone = true })
	s.lock(1, CallOptions{})
	if !s.acquired(1) {
		t.Error("want the lock at once")
	}
	if m := s.one(s.request("x", 1, 1), "x", MsgNotReady); m.Reason != ReasonNotMember {
		t.Errorf("want a client refused, got %v", m.Reason)
	}
	s = newSolo(t, "a", 1, nil)
	s.lock(1, CallOptions{})
	s.wait(s.n.env.timing.startupWait - 1)
	if s.acquired(1) {
		t.Error("a single member without the setting must wait: it cannot know what it granted before")
	}
	s.wait(s.n.env.timing.retry)
	if !s.acquired(1) {
		t.Error("want the lock after the startup wait")
	}
}

// A member casts a different vote only when the previous one has expired. In between it casts no
// vote, or the previous one if the vote request is withdrawn.
func TestR14_NoOtherVoteBeforeTheSilence(t *testing.T) {
	s := newMember(t, nil)
	vote := func(name string, want bool) Vote {
		s.ask(name, Message{Type: MsgKeepAlive, NeedMajority: want})
		return s.one(s.all, name, MsgKeepAliveAck).Vote
	}
	expect := func(what string, got, want Vote) {
		t.Helper()
		if got != want {
			t.Errorf("%s: want the vote %v, got %v", what, want, got)
		}
	}
	const silence = 366_666_667 // T/3(1+d), rounded up
	s.n.member.endSession(s.n.member.sessions.byKey[sessionKey{"b", s.n.env.inc}], EndExpired)
	vote("x", false)
	s.wait(silence / 2) // During this time b also sends votes to itself.
	last := s.n.member.votedAt
	expect("the wish comes", vote("x", true), VoteNone)
	expect("taken back", vote("x", false), VoteTree)
	if s.n.member.votedAt == last {
		t.Fatal("the vote that was given again does not count as the last one")
	}
	expect("the wish comes again", vote("x", true), VoteNone)
	s.wait(silence - 1)
	expect("one nanosecond early", vote("x", true), VoteNone)
	s.wait(1)
	expect("after the silence", vote("x", true), VoteMajority)
	expect("still", vote("x", true), VoteMajority)
	expect("back", vote("x", false), VoteNone)
	s.wait(s.n.env.timing.sessionTimeout - 1)
	expect("back one nanosecond early", vote("x", false), VoteNone)
	s.wait(1)
	expect("back after the silence", vote("x", false), VoteTree)
}

// Of several KeepAlives, the one with the latest send time decides the vote request.
func TestR14_LateKeepAliveDoesNotChangeTheVoteRequest(t *testing.T) {
	s := newMember(t, nil)
	s.ask("x", Message{Type: MsgKeepAlive, NeedMajority: true, Sent: 200})
	s.ask("x", Message{Type: MsgKeepAlive, Sent: 100})
	if s.n.member.majorityRequests != 1 {
		t.Errorf("want the later wish to stand, got %d", s.n.member.majorityRequests)
	}
	s.wait(s.n.env.timing.sessionTimeout)
	if s.n.member.majorityRequests != 0 {
		t.Error("want the wish to end with its session")
	}
}

// A vote for the tree is valid for T/3(1-d) from its own echo. Replies without that vote do not
// extend it.
func TestR14_VoteCountsFromItsEcho(t *testing.T) {
	s := newSolo(t, "x", 3, nil)
	sent := s.now
	s.votes["a"] = VoteTree
	s.wait(50 * Millisecond)
	s.answer("a", Message{Type: MsgKeepAliveAck, Echo: sent})
	s.votes["a"] = VoteNone
	s.ack("a")
	s.answer("a", Message{Type: MsgKeepAliveAck, Vote: VoteMajority})
	const counts = 300_000_000 // T/3(1-d)
	if until := s.n.env.peers[0].treeVote.under(anyVersion); until != sent.Add(counts) {
		t.Errorf("want the vote to count for %d from its echo, got %d", int64(counts), until.Sub(sent))
	}
}

// Goodbye ends the session at once. Later messages from that incarnation are ignored, but only for
// T/2, so that a wrong Goodbye cannot exclude a node for long.
func TestR15_GoodbyeEndsTheSession(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.ask("x", Message{Type: MsgKeepAlive, NeedMajority: true})
	s.wait(s.n.env.timing.sessionTimeout / 2)
	s.request("y", 1, 20)
	s.one(s.ask("x", Message{Type: MsgGoodbye}), "y", MsgGrant)
	if s.n.member.majorityRequests != 0 {
		t.Error("want the wish for majority mode gone")
	}
	s.wait(s.n.env.timing.staleAfter - 1)
	if out := s.request("x", 2, 5); len(out) > 0 {
		t.Errorf("after the Goodbye: want silence, got %v", shows(out))
	}
	s.wait(1)
	if out := s.request("x", 2, 5); len(out) == 0 {
		t.Error("T/2 after the Goodbye: want an answer")
	}
}

// Shutdown releases all locks, and the node then sends nothing more.
func TestR15_ShutdownSaysGoodbye(t *testing.T) {
	c := readyCluster(t, 3, nil)
	held := c.lock("a", lockL)
	c.run(5 * Millisecond)
	c.mustAcquire("a", held)
	waiting := c.lock("c", lockL)
	c.run(5 * Millisecond)
	c.reset()
	c.nodes["a"].Shutdown(c.clock("a"))
	c.collect("a")
	if _, by := c.count(); by[MsgGoodbye] != 2 {
		t.Errorf("want Goodbye said to both others, got %v", by)
	}
	if e := c.event("a", EventLost, held); e == nil || e.Loss != LossClosed {
		t.Errorf("want the lease lost as closed, got %+v", e)
	}
	c.run(5 * Millisecond)
	c.mustAcquire("c", waiting)
	c.reset()
	late := c.lock("a", lockL)
	if e := c.event("a", EventFailed, late); e == nil || e.Failure != FailClosed {
		t.Errorf("want a call after the shutdown to fail as closed, got %+v", e)
	}
	c.run(3 * oneT)
	for i := range c.sent {
		if m := &c.sent[i]; m.From == "a" && !m.Type.FromMember() {
			t.Fatalf("said after the Goodbye: %s", show(m))
		}
	}
	if s := c.nodes["b"].member.sessions.byKey; len(s) != 2 {
		t.Errorf("want member b to have forgotten a, got %d sessions", len(s))
	}
}

// A client can restart any number of times if each of its processes sends Goodbye.
func TestR15_CleanStartsHaveNoLimit(t *testing.T) {
	c := readyCluster(t, 3, nil)
	for run := 1; run <= 10; run++ {
		x := c.start("x")
		call := c.lock("x", lockL)
		if took := until(c, "x", EventAcquired, call); took > oneT/8 {
			t.Errorf("run %d: a free lock took %d ms (T = 1000 ms)", run, took/Millisecond)
		}
		x.Shutdown(c.clock("x"))
		c.collect("x")
		c.run(5 * Millisecond)
		c.crash("x")
	}
}
