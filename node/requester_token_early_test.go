package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/value"
)

// proposeEarly sends the member a Request with an early proposal.
func (s *solo) proposeEarly(name string, id, token uint64) []Message {
	s.tb.Helper()
	return s.ask(name, Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: id}, RequestTime: 1, Token: token})
}

// grantEarly grants lockL on behalf of each letter of names, and accepts the given early proposal.
func (s *solo) grantEarly(names string, token uint64) {
	s.tb.Helper()
	for _, letter := range names {
		s.answer(string(letter), Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Token: token, HighWater: token})
	}
}

// requestToken requests the token of a call, and returns the messages that the node sends.
func (s *solo) requestToken(call CallID) []Message {
	s.tb.Helper()
	s.n.RequestToken(s.now, call)
	return s.take()
}

// newEarlyClient returns a client of n members that requests lockL, and its early proposal.
func newEarlyClient(tb testing.TB, n int) (*solo, uint64) {
	tb.Helper()
	s := newClient(tb, n, nil)
	return s, s.lock(1, CallOptions{Token: true})[0].Token
}

func TestR66_ProposalFollowsTheTimestampAndStaysBelowTheCeiling(t *testing.T) {
	const period = 1 << 18
	for _, test := range []struct {
		what         string
		marks        [3]uint64
		milliseconds Duration
		want         uint64
	}{
		{"a new cluster", [3]uint64{}, 700, 700},
		{"a later request", [3]uint64{700, 700, 0}, 750, 750},
		{"a long idle time", [3]uint64{700, 700, 0}, 1000*period + 750, 750},
		{"the end of a period", [3]uint64{period - 5, period - 5, 0}, 10, period + 10},
		{"the same millisecond", [3]uint64{700, 700, 0}, 700, 701},
		{"tokens that are ahead", [3]uint64{1700, 1700, 0}, 700, 1701},
		{"tokens near the wall clock", [3]uint64{4 * period, 4 * period, 0}, 5000, 4*period + 1},
		{"one faulty member", [3]uint64{700, 600, MaxToken}, 750, 750},
		{"a lock that has used up its tokens", [3]uint64{MaxToken - period, MaxToken - period, 0}, 750, 0},
	} {
		s := newClient(t, 3, nil)
		for i, name := range letters(3) {
			s.answer(name, Message{Type: MsgKeepAliveAck, HighWater: test.marks[i], Wall: Timestamp(1050 * Millisecond)})
		}
		if got := s.n.requester.tokens.earlyProposal(Timestamp(test.milliseconds * Millisecond)); got != test.want {
			t.Errorf("%s: got the proposal %d, want %d", test.what, got, test.want)
		}
	}
}

func TestR66_MemberAcceptsOnlyWithANewGrant(t *testing.T) {
	s := newVoter(t)
	if m := s.one(s.proposeEarly("y", 1, 102), "y", MsgGrant); m.Token != 102 || m.HighWater != 102 {
		t.Fatalf("got %v with the mark %d, want token 102 accepted", &m, m.HighWater)
	}
	if m := s.one(s.proposeEarly("y", 1, 102), "y", MsgGrant); m.Token != 0 {
		t.Errorf("got %v, want no token in a repeated Grant", &m)
	}
	if s.commit(102).Accepted {
		t.Error("a Commit passes for a repetition of the early proposal")
	}
	s.proposeEarly("z", 1, 104)
	if got := s.n.member.markOf(lockL); got != 102 {
		t.Errorf("the mark is %d while the request of z waits, want 102", got)
	}
	if m := s.one(s.release("y", 1), "z", MsgGrant); m.Token != 104 {
		t.Errorf("got %v, want token 104 accepted with the handoff", &m)
	}
}

func TestR66_MemberAcceptsAgainUnlessAnotherTokenCameBetween(t *testing.T) {
	for between, want := range map[uint64]uint64{0: 104, 102: 104, 104: 104, 106: 0} {
		s := newVoter(t)
		request := Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 2, Token: 104}
		first := s.one(s.ask("z", request), "z", MsgGrant)
		s.proposeEarly("y", 1, between)
		out := s.ask("z", Message{Type: MsgYield, Lock: lockL, ID: request.ID, Number: first.Number})
		if m := s.one(out, "y", MsgGrant); (m.Token != 0) != (between > 104) {
			t.Errorf("y proposes %d after z has proposed 104: got %v", between, &m)
		}
		if m := s.one(s.release("y", 1), "z", MsgGrant); m.Token != want {
			t.Errorf("y has proposed %d: got %v, want the token %d", between, &m, want)
		}
	}
}

func TestR66_MemberRefusesButStillGrants(t *testing.T) {
	for what, test := range map[string]struct {
		token   uint64
		prepare func(*solo)
	}{
		"a token at the mark":       {100, func(*solo) {}},
		"a token above the ceiling": {111, func(*solo) {}},
		"a member that is not settled": {101, func(s *solo) {
			s.teach("a", configuration(2, "abcd"))
			s.write(true)
			s.waitWith(s.n.env.timing.treeVoteGap, "a", "c", "d")
		}},
	} {
		s := newVoter(t)
		test.prepare(s)
		if m := s.one(s.proposeEarly("y", 1, test.token), "y", MsgGrant); m.Token != 0 || m.HighWater != 100 {
			t.Errorf("%s: got %v with the mark %d, want no token and the mark 100", what, &m, m.HighWater)
		}
	}
}

func TestR66_AcceptanceRaisesTheCeilingAheadOfTime(t *testing.T) {
	s := newVoter(t)
	if s.proposeEarly("y", 1, 106); s.n.env.disk.writing == nil || s.n.env.disk.writing.Ceiling != 116 {
		t.Errorf("got the write %+v, want the ceiling 116", s.n.env.disk.writing)
	}
}

// The tree quorums of five members include d and e. The majority a, b and c contains none.
func TestR67_EarlyCommitNeedsATreeQuorumAndAMajority(t *testing.T) {
	for _, test := range []struct {
		accept, refuse string
		want           bool
	}{{"ade", "", true}, {"de", "abc", false}, {"abc", "de", false}} {
		s, early := newEarlyClient(t, 5)
		s.grantEarly(test.accept, early)
		s.grantEarly(test.refuse, 0)
		out := s.requestToken(1)
		if got := s.token(1) == early; got != test.want || got == (receivers(out, MsgCommit) != "") {
			t.Errorf("%s accept %d: got token %d and %v, want an early commit: %v", test.accept, early, s.token(1), shows(out), test.want)
		}
	}
}

func TestR67_LastGrantCompletesTheEarlyCommit(t *testing.T) {
	s, early := newEarlyClient(t, 5)
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y"})
	s.grantEarly("de", early)
	s.requestToken(1)
	if s.grantEarly("a", early); s.token(1) != early {
		t.Errorf("got token %d, want the early proposal %d before any Committed", s.token(1), early)
	}
}

// While a has granted another node, that node may have committed a higher token.
func TestR67_AcceptanceEndsWithItsGrant(t *testing.T) {
	s, early := newEarlyClient(t, 3)
	s.grantEarly("a", early)
	s.answer("a", Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: 1, Contender: "y"})
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 3, HighWater: early + 7})
	s.grantEarly("b", early)
	if m := s.one(s.requestToken(1), "a", MsgCommit); s.token(1) != 0 || m.Token != early+8 {
		t.Errorf("got token %d and %v, want only a Commit of %d", s.token(1), &m, early+8)
	}
}

func TestR67_AcceptanceCountsOnlyUnderItsVersion(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abc"), configuration(2, "abcd"))
	s.n.Cancel(s.now, 1)
	s.take()
	s.lock(2, CallOptions{Token: true})
	early := s.n.requester.table.locals[lockL].req.token.early
	s.answer("a", Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Token: early, Version: 1})
	s.answer("a", Message{Type: MsgKeepAliveAck, Version: 2})
	s.grantEarly("bd", early)
	s.grantEarly("c", 0)
	if s.requestToken(2); !s.acquired(2) || s.token(2) != 0 {
		t.Errorf("acquired %v with token %d, want a lease that waits for its Commit", s.acquired(2), s.token(2))
	}
}

func TestR67_NextLeaseDoesNotUseTheEarlyProposal(t *testing.T) {
	s, early := newEarlyClient(t, 3)
	s.lock(2, CallOptions{Token: true})
	s.grantEarly("ab", early)
	s.requestToken(1)
	s.n.Unlock(s.now, 1)
	s.take()
	if m := s.one(s.requestToken(2), "a", MsgCommit); s.token(1) != early || s.token(2) != 0 || m.Token <= early {
		t.Errorf("got the tokens %d and %d and %v, want %d and a higher Commit", s.token(1), s.token(2), &m, early)
	}
}

// Only a and c accept the token, and c does not grant. A later holder could get an early token from
// b and c, where c may have accepted that token first.
func TestR27_GrantingMembersMustAcceptTheToken(t *testing.T) {
	s := newHolder(t)
	s.requestToken(1)
	s.committed("a", 1, 1, true)
	out := s.committed("b", 1, 0, false) // The ceiling of b is not written yet.
	s.one(out, "c", MsgRequest)
	if s.committed("c", 1, 1, true); s.token(1) != 0 {
		t.Fatal("the token is committed although only one accepting member grants the lock")
	}
	if s.grant("c", 1); s.token(1) != 1 {
		t.Errorf("got token %d after the grant of c, want 1", s.token(1))
	}
}

// TryLocks of other nodes could otherwise keep raising the mark of c with their early proposals.
func TestR27_RefusalMakesAHolderRequestAllGrants(t *testing.T) {
	s := newHolder(t)
	s.none(s.requestToken(1), "c", MsgRequest)
	s.one(s.committed("a", 1, 5, false), "c", MsgRequest)

	c := valueCluster(t, 3)
	h := c.acquire("a", lockL)
	c.nodes["c"].member.highWater.raise(c.nodes["c"].member.highWater.highest + 1000)
	c.filter = func(m *Message) verdict { return when(m.From == "b" && m.Type == MsgValueReply, hold) }
	c.nodes["a"].Values().Read(c.clock("a"), h.call, value.SpaceUser)
	c.collect("a")
	if c.run(3 * c.delay); len(to(c.sent, "c", MsgRequest)) != 1 {
		t.Errorf("got %v, want a Request to c, which has refused the ballot", shows(c.sent))
	}
}

// If a member runs twice, the process that has granted the lock knows nothing of a token that the
// other process accepts.
func TestR27_GrantAndAcceptanceComeFromOneProcess(t *testing.T) {
	s := newHolder(t)
	s.requestToken(1)
	s.committed("a", 1, 1, true)
	s.incs["b"] = Incarnation{Start: 3}
	if s.committed("b", 1, 1, true); s.lost(1) || s.token(1) != 0 {
		t.Fatalf("lost %v with token %d, want a lease without a token", s.lost(1), s.token(1))
	}
	if s.grant("b", 1); s.token(1) != 1 {
		t.Errorf("got token %d after a grant of the accepting process, want 1", s.token(1))
	}
}
