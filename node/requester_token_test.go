package node

import (
	"errors"
	"testing"
)

// committed replies to the node's Commit.
func (s *solo) committed(name string, token, mark uint64, ok bool) []Message {
	s.tb.Helper()
	return s.answer(name, Message{Type: MsgCommitted, Lock: lockL, ID: s.id(), Token: token, HighWater: mark, Accepted: ok})
}

func (s *solo) token(call CallID) uint64 {
	if e := findEvent(s.events, EventToken, call); e != nil {
		return e.Token
	}
	return 0
}

// On a slow link, each Commit is repeated before its reply arrives. If the member evicts the lock's
// mark in between, it refuses the repetition.
func TestR27_RefusedRepetitionDoesNotUndoAnAcceptance(t *testing.T) {
	s := newHolder(t)
	s.requestToken(1)
	s.committed("a", 1, 1, true)
	s.none(s.committed("a", 1, 1, false), "b", MsgCommit)
	if s.committed("b", 1, 1, true); s.token(1) != 1 {
		t.Errorf("got token %d, want 1", s.token(1))
	}
}

// A holder proposes one more than the highest mark in its grants. If a member reports a higher
// mark, the holder proposes again above it. The caller gets the token when a majority has accepted
// it.
func TestR27_TokenIsCommittedByAMajority(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, HighWater: 10})
	s.answer("b", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, HighWater: 20})
	s.n.RequestToken(s.now, 1)
	out := s.take()
	for _, name := range []string{"a", "b"} {
		if m := s.one(out, name, MsgCommit); m.Token != 21 || m.ToIncarnation != s.inc(name) {
			t.Errorf("want token 21 proposed to %s, got %+v", name, m)
		}
	}
	s.none(out, "c", MsgCommit)
	s.committed("a", 21, 21, true)
	s.committed("a", 21, 21, true) // This is a duplicate.
	if s.token(1) != 0 {
		t.Fatal("a token by one member of three")
	}
	out = s.committed("b", 21, 30, false)
	if s.one(out, "a", MsgCommit).Token != 31 || s.one(out, "b", MsgCommit).Token != 31 {
		t.Errorf("want 31 proposed to all, got %v", shows(out))
	}
	if out = s.committed("b", 21, 30, false); len(out) > 0 { // This is a duplicate.
		t.Errorf("want no further proposal for a late refusal of 21, got %v", shows(out))
	}
	s.committed("a", 31, 31, true)
	s.committed("b", 21, 21, true) // A late reply for an older token does not count.
	if s.token(1) != 0 {
		t.Fatal("a token by an answer for an older one")
	}
	s.committed("b", 31, 31, true)
	if got := s.token(1); got != 31 {
		t.Fatalf("want token 31, got %d", got)
	}
	s.events = nil
	s.n.RequestToken(s.now, 1)
	if out := s.take(); s.token(1) != 31 || len(out) > 0 {
		t.Errorf("want the same token again, got %d, %v", s.token(1), shows(out))
	}
}

// A token belongs to one lease, so a local handoff needs a new and higher token.
func TestR27_NextLeaseNeedsAHigherToken(t *testing.T) {
	s := newHolder(t)
	s.lock(2, CallOptions{})
	s.n.RequestToken(s.now, 1)
	s.take()
	s.committed("a", 1, 1, true)
	s.n.Unlock(s.now, 1)
	s.take()
	s.n.RequestToken(s.now, 2)
	if m := s.one(s.take(), "b", MsgCommit); m.Token != 2 {
		t.Errorf("want token 2 proposed, got %d", m.Token)
	}
	s.committed("b", 1, 1, true) // This reply belongs to the previous lease.
	s.committed("a", 2, 2, true)
	if s.token(2) != 0 {
		t.Error("a token by an answer for the lease before")
	}
	s.committed("b", 2, 2, true)
	if s.token(2) != 2 {
		t.Errorf("want token 2, got %d", s.token(2))
	}
	s.n.RequestToken(s.now, 1) // This lease has ended.
	if out := s.take(); len(out) > 0 {
		t.Errorf("want no Commit for a lease that is over, got %v", shows(out))
	}
}

// newProposer returns a holder that has proposed the token 1, which only a has accepted so far.
func newProposer(tb testing.TB) *solo {
	tb.Helper()
	s := newHolder(tb)
	s.waitWith(oneT/2, "a", "b", "c")
	s.grant("c", 1)
	s.n.RequestToken(s.now, 1)
	s.take()
	s.committed("a", 1, 1, true)
	return s
}

// A token is committed only while the lock is held and the replies of a majority are all still
// valid.
func TestR27_OnlyFreshAnswersCount(t *testing.T) {
	s := newProposer(t)
	out := s.waitWith(oneT, "b", "c") // a is partitioned.
	if m := to(out, "c", MsgCommit); len(m) == 0 || m[0].Token != 1 {
		t.Fatalf("want the token proposed to c in place of a, got %v", shows(out))
	}
	s.committed("b", 1, 1, true)
	if s.lost(1) || s.token(1) != 0 {
		t.Fatalf("want no token by an answer that is stale; lost %v, token %d", s.lost(1), s.token(1))
	}
	s.committed("c", 1, 1, true)
	if s.token(1) != 1 {
		t.Error("want the token by b and c")
	}
}

// An acceptance does not count after the member has ended the session in which it accepted the
// token.
func TestR27_ReplyOfAnEarlierSessionDoesNotCount(t *testing.T) {
	s := newProposer(t)
	s.sessions["a"] = 2
	s.ack("a")
	s.committed("b", 1, 1, true)
	if s.lost(1) || s.token(1) != 0 {
		t.Errorf("want no token by an answer of a former session; lost %v, token %d", s.lost(1), s.token(1))
	}
}

// A member accepts a token above its mark, and accepts the same token again from the same request.
// Otherwise it reports its mark.
func TestR27_MemberTakesRisingTokens(t *testing.T) {
	s := newVoter(t)
	commit := func(name, lock string, id, token uint64) Message {
		t.Helper()
		m := Message{Type: MsgCommit, Lock: lock, ID: RequestID{Counter: id}, Token: token}
		return s.one(s.ask(name, m), name, MsgCommitted)
	}
	base := s.n.member.highWater.base
	for _, test := range []struct {
		name, lock string
		id, token  uint64
		ok         bool
		mark       uint64
	}{
		{"x", lockL, 1, base, false, base},
		{"x", lockL, 1, base + 5, true, base + 5},
		{"x", lockL, 1, base + 5, true, base + 5}, // The first reply was lost.
		{"x", lockL, 2, base + 5, false, base + 5},
		{"y", lockL, 1, base + 5, false, base + 5},
		{"x", lockL, 1, base + 4, false, base + 5},
		{"y", lockM, 1, base + 1, true, base + 1}, // Each lock has its own mark.
		{"y", lockL, 1, base + 6, true, base + 6},
	} {
		m := commit(test.name, test.lock, test.id, test.token)
		if m.Accepted != test.ok || m.HighWater != test.mark || m.Token != test.token {
			t.Errorf("%+v: got %v, mark %d, token %d", test, m.Accepted, m.HighWater, m.Token)
		}
	}
	if m := s.one(s.request("z", 1, 1), "z", MsgGrant); m.HighWater != base+6 {
		t.Errorf("want the mark %d in the Grant, got %d", base+6, m.HighWater)
	}
}

func TestR27_TokensAndMarksHaveARange(t *testing.T) {
	s := newHolder(t)
	s.n.RequestToken(s.now, 1)
	s.take()
	if out := s.committed("a", 1, MaxToken+1, false); len(out) > 0 {
		t.Errorf("a mark out of range: want it dropped, got %v", shows(out))
	}
	s = newMember(t, nil)
	if out := s.ask("x", Message{Type: MsgCommit, Lock: lockL, ID: RequestID{Counter: 1}, Token: MaxToken + 1}); len(out) > 0 {
		t.Errorf("a token out of range: want it dropped, got %v", shows(out))
	}
}

func TestR27_CommitIsRepeatedOnceTheMemberHasRecovered(t *testing.T) {
	s := newHolder(t)
	s.n.RequestToken(s.now, 1)
	token := s.one(s.take(), "a", MsgCommit).Token
	s.answer("a", Message{Type: MsgCommitted, Lock: lockL, ID: s.id(), Token: token})
	s.none(s.answer("a", Message{Type: MsgKeepAliveAck}), "a", MsgCommit)
	s.one(s.answer("a", Message{Type: MsgKeepAliveAck, AcceptsTokens: true}), "a", MsgCommit)
}

func TestR28_MemberWithoutADirectoryAcceptsNoToken(t *testing.T) {
	s := newMember(t, nil)
	commit := Message{Type: MsgCommit, Lock: lockL, ID: RequestID{Counter: 1}, Token: 1 << 40}
	if m := s.one(s.ask("x", commit), "x", MsgCommitted); m.Accepted {
		t.Errorf("want the Commit refused, got %+v", m)
	}
}

// The request fails without a message, and the lease stays held.
func TestR28_RequestFailsAtOnceWithoutDirectories(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.start("x")
	c.run(oneT)
	for _, name := range []string{"a", "x"} {
		call := c.lockWith(name, name, CallOptions{Token: true})
		c.run(oneT / 8)
		c.reset()
		err := c.nodes[name].RequestToken(c.clock(name), call)
		c.collect(name)
		if !errors.Is(err, ErrNoDirectory) || len(c.sent) > 0 || !holds(c.nodes[name], name, c.clock(name)) {
			t.Errorf("%s: got %v and %d messages, want ErrNoDirectory, no message and a held lock", name, err, len(c.sent))
		}
	}
}
