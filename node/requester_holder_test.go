package node

import (
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

// When the deadline passes, the lease is lost and all contacted members get a Release. A later
// reply does not revive the lease, because the time is checked before the input.
func TestR20_LostForGoodAtTheDeadline(t *testing.T) {
	s := newHolder(t)
	until, _ := s.n.Deadline(s.now, 1)
	s.wait(until.Sub(s.now) - 1)
	if s.lost(1) {
		t.Fatal("lost before the deadline")
	}
	s.now++
	s.answer("a", Message{Type: MsgKeepAliveAck})
	s.answer("b", Message{Type: MsgKeepAliveAck})
	e := findEvent(s.events, EventLost, 1)
	if e == nil || e.Loss != LossPartitioned {
		t.Fatalf("want the lease lost at its deadline as cut off, got %+v", e)
	}
	if _, ok := s.n.Deadline(s.now, 1); ok {
		t.Error("want no deadline after the loss")
	}
	if s.n.Unlock(s.now, 1) {
		t.Error("want Unlock to report the loss")
	}
}

// A stalled process has not contacted anyone, so it cannot claim to be partitioned.
func TestR20_LossDuringAStallIsNotAPartition(t *testing.T) {
	s := newHolder(t)
	until, _ := s.n.Deadline(s.now, 1)
	s.now = until.Add(oneT)
	s.n.Tick(s.now)
	s.take()
	if e := findEvent(s.events, EventLost, 1); e == nil || e.Loss != LossExpired {
		t.Errorf("want the lease lost as expired, got %+v", e)
	}
}

// Even without a Tick, the next call of any method notices that the deadline has passed.
func TestR20_EveryCallChecksTheTimeFirst(t *testing.T) {
	late := map[string]func(s *solo){
		"Unlock": func(s *solo) {
			if s.n.Unlock(s.now, 1) {
				t.Error("Unlock after the deadline reports that the lock was held")
			}
		},
		"Deadline":  func(s *solo) { s.n.Deadline(s.now, 1) },
		"WantToken": func(s *solo) { s.n.RequestToken(s.now, 1) },
		"Lock":      func(s *solo) { s.n.Lock(s.now, 2, lockM, CallOptions{}) },
		"Tick":      func(s *solo) { s.n.Tick(s.now) },
	}
	for name, call := range late {
		s := newHolder(t)
		until, _ := s.n.Deadline(s.now, 1)
		s.now = until
		call(s)
		s.take()
		if !s.lost(1) {
			t.Errorf("%s at the deadline: want the lease lost", name)
		}
	}
}

// Members that were substituted also get a Release.
func TestR20_ReleaseGoesToAllThatWereAsked(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.n.Hint(s.now, Hint{HintRefused, "a"})
	s.one(s.take(), "c", MsgRequest)
	if !s.n.Cancel(s.now, 1) {
		t.Fatal("want the call canceled")
	}
	out := s.take()
	for _, name := range []string{"a", "b", "c"} {
		s.one(out, name, MsgRelease)
	}
	if failure, ok := s.failed(1); !ok || failure != FailNoQuorum {
		t.Errorf("want the call failed for want of a quorum, got %v %v", failure, ok)
	}
}

// After a pause, the node's KeepAlive to its own member is due too. It must not revive the lease,
// so the deadline is checked first.
func TestR20_OwnMemberDoesNotRenewAfterAPause(t *testing.T) {
	s := newSolo(t, "a", 1, func(c *Config) { c.Standalone = true })
	s.lock(1, CallOptions{})
	if !s.acquired(1) {
		t.Fatal("want the lock")
	}
	s.wait(3 * oneT)
	if s.lost(1) {
		t.Fatal("lost without a pause")
	}
	s.now += Instant(oneT)
	s.n.Tick(s.now)
	s.take()
	if !s.lost(1) {
		t.Error("want the lease lost after a pause of T")
	}
}

// A long hold is reported once the grants of a majority support it, or after T/8. Until then the
// call can be canceled, and a lost lock is simply requested again.
func TestR20_LongHoldIsReportedOnceItIsStable(t *testing.T) {
	holdByVotes := func(echo Instant, s *solo) {
		for _, name := range letters(7) {
			s.answer(name, Message{Type: MsgKeepAliveAck, Echo: echo})
		}
		s.lock(1, CallOptions{LongHold: true})
		for i, name := range []string{"a", "b", "d"} {
			s.grant(name, uint64(i+1))
		}
	}
	s := newClient(t, 7, nil)
	holdByVotes(s.now, s)
	if s.acquired(1) {
		t.Error("told by votes alone, which last 0.3 T")
	}
	s.grant("c", 1)
	if !s.acquired(1) {
		t.Error("want to be told by the grants of a majority")
	}

	s = newClient(t, 7, nil)
	holdByVotes(s.now, s)
	s.waitWith(oneT/8-1, letters(7)...)
	if s.acquired(1) {
		t.Error("told before T/8")
	}
	s.waitWith(1, letters(7)...)
	if !s.acquired(1) {
		t.Error("want to be told after T/8")
	}

	s = newClient(t, 7, nil)
	holdByVotes(s.now, s)
	if !s.n.Cancel(s.now, 1) {
		t.Error("want the call canceled before it is told")
	}
	if out := s.take(); len(to(out, "a", MsgRelease)) != 1 || s.acquired(1) || s.lost(1) {
		t.Errorf("want Release, and no word of the lease, got %v", shows(out))
	}

	s = newClient(t, 7, nil)
	holdByVotes(s.now, s)
	before := s.id()
	s.sessions["a"] = 2
	s.answer("a", Message{Type: MsgKeepAliveAck})
	if s.lost(1) || s.acquired(1) || s.id() == before {
		t.Errorf("want the lock asked for anew, lost %v, told %v", s.lost(1), s.acquired(1))
	}
}

// Three of seven members are near, and the votes of the others are about to expire. The caller is
// notified only when the lease can last until those members have replied.
func TestR19_ReportedLeaseLastsForARoundTrip(t *testing.T) {
	s := newClient(t, 7, nil)
	s.waitWith(oneT, s.n.env.cfg.Members...)
	// This is just before the next KeepAlive.
	s.now = s.n.requester.heartbeat.lastKeepAlive.Add(s.n.env.timing.keepAliveIdle - 1)
	for i := range s.n.env.peers {
		s.n.env.peers[i].roundTrip = oneT / 10
	}
	s.lock(1, CallOptions{})
	near := s.n.requester.table.locals[lockL].req.contacted
	for i := range near.All() {
		s.grant(s.n.env.peers[i].name, uint64(i+1))
	}
	if until := s.n.requester.validity.deadlines(s.n.requester.table.locals[lockL].req).until; s.acquired(1) || until > s.now.Add(oneT/10) {
		t.Fatalf("told %v with %v ns left; want it not told, and votes that are over within a round trip", s.acquired(1), until.Sub(s.now))
	}
	s.wait(oneT / 25)
	for i := range s.n.requester.table.locals[lockL].req.contacted.Minus(near).All() {
		s.grant(s.n.env.peers[i].name, 1)
		break
	}
	if !s.acquired(1) || s.lost(1) {
		t.Errorf("once a fourth member has granted it: told %v, lost %v; want it told and held", s.acquired(1), s.lost(1))
	}
}

// Another waiter may have the grant that must replace the vote, so one round trip is not enough.
func TestR19_ContendedLeaseIsNotReportedOnALastVote(t *testing.T) {
	s := newClient(t, 7, nil)
	s.waitWith(oneT, s.n.env.cfg.Members...)
	s.lock(1, CallOptions{})
	r := s.n.requester.table.locals[lockL].req
	path := r.contacted
	for _, name := range letters(7) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now, Vote: VoteTree})
	}
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", Ahead: 1})
	for _, name := range letters(7) {
		s.votes[name] = VoteNone
	}
	s.waitWith(s.n.env.timing.treeVoteValidity-oneT/7, s.n.env.cfg.Members...)
	for i := range path.All() {
		s.grant(s.n.env.peers[i].name, 1)
	}
	if r.state != requestHolding || s.acquired(1) {
		t.Fatalf("state %v, notified %v; want a holding request whose caller still waits", r.state, s.acquired(1))
	}
	for i := range quorum.All(7).Minus(path).All() {
		s.grant(s.n.env.peers[i].name, 1)
	}
	if !s.acquired(1) {
		t.Error("want that the caller acquires the lock once grants have replaced the votes")
	}
}

// If a caller cancels before it is notified of its lease, the lock passes to the next local caller.
func TestR25_LockOfCanceledCallerPassesOn(t *testing.T) {
	s := newClient(t, 7, nil)
	for _, name := range letters(7) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now})
	}
	s.lock(1, CallOptions{LongHold: true})
	for i, name := range []string{"a", "b", "d"} {
		s.grant(name, uint64(i+1))
	}
	s.lock(2, CallOptions{})
	if !s.n.Cancel(s.now, 1) {
		t.Fatal("want the call canceled before it is told")
	}
	if out := s.take(); len(to(out, "a", MsgRelease)) != 0 || !s.acquired(2) {
		t.Errorf("want the lock passed on and nothing released, got %v", shows(out))
	}
}

// holdUntilLateAnswer returns a client that holds a lock with the returned deadline. After T/2 of
// silence, the client has received an answer from an earlier session of the only member.
func holdUntilLateAnswer(t *testing.T) (*solo, Instant) {
	t.Helper()
	s := newClient(t, 1, nil)
	s.answer("a", Message{Type: MsgKeepAliveAck, Session: 2})
	s.lock(1, CallOptions{})
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Session: 2})
	deadline, held := s.n.Deadline(s.now, 1)
	if !held {
		t.Fatal("the client did not acquire the lock")
	}
	s.wait(s.n.env.timing.staleAfter)
	s.answer("a", Message{Type: MsgKeepAliveAck, Session: 1, Echo: 1})
	return s, deadline
}

func TestR54_AnswerOfAnEarlierSessionDoesNotMoveTheDeadlineBack(t *testing.T) {
	s, want := holdUntilLateAnswer(t)
	if got, held := s.n.Deadline(s.now, 1); got != want || !held {
		t.Errorf("the deadline is %d (held: %v), want %d", got, held, want)
	}
}

func TestI5_LeaseIsReleasedExactlyAtItsDeadline(t *testing.T) {
	s, deadline := holdUntilLateAnswer(t)
	isRelease := func(m Message) bool { return m.Type == MsgRelease }
	if out := s.wait(deadline.Sub(s.now) - 1); s.lost(1) || slices.ContainsFunc(out, isRelease) {
		t.Errorf("before the deadline: lost = %v, sent %v; want the lease to be held", s.lost(1), shows(out))
	}
	if out := s.wait(1); !s.lost(1) || !slices.ContainsFunc(out, isRelease) {
		t.Errorf("at the deadline: lost = %v, sent %v; want a loss and a Release", s.lost(1), shows(out))
	}
}

func TestR54_UnclaimedLeaseKeepsItsDeadlineWhenAMemberEndsTheSessionEarly(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{LongHold: true, Resumable: true})
	for _, name := range letters(3) {
		s.grant(name, 1)
	}
	s.restart(Millisecond)
	s.sessions["c"] = 2
	s.ack("c")
	if s.lost(1) {
		t.Errorf("the unclaimed lease was lost and the node sent %v, want it to last until its deadline", shows(s.out))
	}
}

// A waiter may complete its quorum with the grant of a member that has restarted since. That grant
// is never renewed, and may expire before the holder would normally ask the other members.
func TestR24_HolderReplacesTheGrantOfARestartedMember(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.start("x")
	c.run(oneT)
	c.filter = func(m *Message) verdict {
		if m.Type == MsgGrant && m.From == "b" {
			return hold
		}
		return pass
	}
	call := c.lock("x", lockL)
	c.run(10 * Millisecond)
	c.start("a")
	c.run(oneT * 2 / 3)
	c.filter = nil
	c.free(func(*Message) bool { return true })
	c.run(oneT)
	if c.mustAcquire("x", call); c.event("x", EventLost, call) != nil {
		t.Error("x has lost the lock, although b and c were up")
	}
}
