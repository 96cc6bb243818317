package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/membership"
)

// configuration returns a version of cluster 1. Each letter of names is a voter, whose directory ID
// is the code of that letter.
func configuration(version uint64, names string) *membership.Configuration {
	c := &membership.Configuration{Cluster: 1, Version: version}
	for _, letter := range names {
		c.Voters = append(c.Voters, membership.Voter{Name: string(letter), Directory: uint64(letter)})
	}
	return c
}

// voterState returns the directory of a node that has written a configuration.
func voterState(name string, c *membership.Configuration) *PersistentState {
	return &PersistentState{
		Membership: membership.State{Directory: uint64(name[0]), Configuration: c},
		Ceiling:    100, StartupWait: newTiming(testTTL, testDrift).startupWait,
	}
}

// write completes the node's outstanding write, and any writes that follow from it.
func (s *solo) write(ok bool) {
	s.tb.Helper()
	if s.n.env.disk.writing == nil {
		s.tb.Fatal("no write is outstanding")
	}
	for s.n.env.disk.writing != nil {
		s.n.Written(s.now, ok)
		s.take()
	}
}

// newVoter returns the settled voter b of version 1 of a, b and c. Its high-water mark is 100.
func newVoter(tb testing.TB) *solo {
	tb.Helper()
	s := newSolo(tb, "b", 3, func(cfg *Config) {
		cfg.PersistentState, cfg.Limits.TokenReserve = voterState("b", configuration(1, "abc")), 10
	})
	s.n.member.highWater.awaitsTime = false // The wall clocks would raise the mark (R41).
	s.write(true)
	s.waitWith(s.n.env.timing.startupWait, "a", "c")
	return s
}

// newVersionedClient returns a client that has learned the given configurations in order, and that
// requests lockL.
func newVersionedClient(tb testing.TB, configs ...*membership.Configuration) *solo {
	tb.Helper()
	s := &solo{tb: tb, now: 1_000_000}
	var err error
	if s.n, err = New(testConfig("x", letters(3)), s.now, 0); err != nil {
		tb.Fatal(err)
	}
	for _, c := range configs {
		s.teach("a", c)
	}
	s.lock(1, CallOptions{})
	return s
}

// grantUnder grants lockL on behalf of each letter of names, in replies that name a version.
func (s *solo) grantUnder(version uint64, names string) {
	s.tb.Helper()
	for _, letter := range names {
		s.answer(string(letter), Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Version: version})
	}
}

// renewal returns the member's reply to a KeepAlive of the client y.
func (s *solo) renewal() Message {
	s.tb.Helper()
	s.keepAlive("y")
	return s.one(s.all, "y", MsgKeepAliveAck)
}

// commit proposes a token to the member, and returns the reply.
func (s *solo) commit(token uint64) Message {
	s.tb.Helper()
	return s.one(s.ask("y", Message{Type: MsgCommit, Lock: lockL, ID: RequestID{Counter: 1}, Token: token}), "y", MsgCommitted)
}

func TestR37_OtherClustersAndDirectoriesAreIgnored(t *testing.T) {
	for what, m := range map[string]Message{"another cluster": {Cluster: 2}, "another directory": {Directory: 7}} {
		member := newVoter(t)
		m.Type, m.Lock, m.ID.Counter = MsgRequest, lockL, 1
		if out := member.ask("a", m); len(out) > 0 {
			t.Errorf("%s: the member sends %v, want nothing", what, shows(out))
		}
		client := newVersionedClient(t, configuration(1, "abc"))
		client.grantUnder(1, "a")
		m.Type, m.ID, m.Number = MsgGrant, client.id(), 1
		if client.answer("b", m); client.acquired(1) {
			t.Errorf("%s: the grant counts", what)
		}
		if client.grantUnder(1, "b"); !client.acquired(1) {
			t.Errorf("%s: the grant of the real voter does not count", what)
		}
	}
}

func TestR37_NoRequestBeforeTheFirstConfigurationIsWritten(t *testing.T) {
	s := &solo{tb: t, now: 1_000_000}
	cfg := testConfig("x", letters(3))
	cfg.PersistentState = voterState("x", nil)
	var err error
	if s.n, err = New(cfg, s.now, 0); err != nil {
		t.Fatal(err)
	}
	s.lock(1, CallOptions{})
	s.teach("a", configuration(1, "abc"))
	s.wait(oneT / 8)
	if sent := s.n.env.stats.Sent[MsgRequest]; sent != 0 {
		t.Errorf("the node sent %d Requests while it would drop the replies, want none", sent)
	}
	if s.write(true); s.n.env.stats.Sent[MsgRequest] == 0 {
		t.Error("the node sent no Request after it had written the configuration")
	}
}

func TestR37_RepliesBeforeTheFirstConfigurationAreNoSilence(t *testing.T) {
	s := newVersionedClient(t)
	s.answer("b", Message{Type: MsgKeepAliveAck, Cluster: 1, Directory: 2})
	s.wait(oneT / 8)
	s.teach("a", configuration(1, "abc"))
	if b, c := s.n.env.isUp(s.n.env.peer("b")), s.n.env.isUp(s.n.env.peer("c")); !b || c {
		t.Errorf("b, which has replied, is up: %v; c, which is silent, is up: %v", b, c)
	}
}

func TestR37_VotesOfAReplacedDirectoryAreForgotten(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abc"))
	s.answer("c", Message{Type: MsgKeepAliveAck, Vote: VoteMajority})
	replaced := configuration(3, "abc")
	replaced.Voters[2].Directory++
	if s.teach("a", replaced); s.n.env.peer("c").majorityVote != 0 {
		t.Error("the vote of the previous directory counts for the new one")
	}
}

func TestR38_GrantsOfDifferentVersionsDoNotAddUp(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abc"), configuration(2, "ab"))
	s.grantUnder(1, "a")
	if s.grantUnder(2, "b"); s.acquired(1) {
		t.Fatal("the client holds with one grant under each version")
	}
	if s.answer("a", Message{Type: MsgKeepAliveAck, Version: 2}); !s.acquired(1) {
		t.Error("the client does not hold after both members have named version 2")
	}
}

func TestR39_MemberPausesItsTreeVotes(t *testing.T) {
	s := newVoter(t)
	s.renewal()
	s.teach("a", configuration(2, "abcd"))
	s.write(true)
	for _, step := range []struct {
		after   Duration
		version uint64
		vote    Vote
	}{
		{0, 1, VoteNone},
		{s.n.env.timing.treeVoteGap - 1, 1, VoteNone},
		{1, 2, VoteNone},
		{s.n.env.timing.sessionTimeout - 1, 2, VoteNone},
		{1, 2, VoteTree},
	} {
		s.waitWith(step.after, "a", "c", "d")
		if m := s.renewal(); m.Version != step.version || m.Vote != step.vote || s.n.member.settled() != (step.vote == VoteTree) {
			t.Fatalf("got version %d, vote %v and settled %v, want %+v", m.Version, m.Vote, s.n.member.settled(), step)
		}
	}
}

func TestR39_RemovedMemberGrantsUntilItNamesTheVersion(t *testing.T) {
	s := newVoter(t)
	s.renewal()
	s.teach("a", configuration(2, "ac"))
	s.write(true)
	s.one(s.request("y", 1, 1), "y", MsgGrant)
	s.wait(s.n.env.timing.treeVoteGap)
	if m := s.one(s.request("y", 2, 1), "y", MsgNotReady); m.Reason != ReasonNotMember {
		t.Errorf("got the reason %v, want %v", m.Reason, ReasonNotMember)
	}
}

func TestR40_OnlyThePreviousVersionStillCounts(t *testing.T) {
	for latest, want := range map[uint64]bool{2: true, 3: false} {
		s := newVersionedClient(t, configuration(1, "abc"), configuration(latest, "abcd"))
		if s.grantUnder(1, "abc"); s.acquired(1) != want {
			t.Errorf("the client knows version %d and holds under version 1: got %v, want %v", latest, !want, want)
		}
	}
}

// The members stop renewing their votes during a change. A lease that rests on a vote then expires
// unless another grant arrives in time.
func TestR19_CallerWaitsForAMajorityOfGrantsDuringAChange(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abcdefg"), configuration(2, "abcdefgh"))
	s.answer("e", Message{Type: MsgKeepAliveAck, Version: 1, Vote: VoteTree})
	if s.grantUnder(1, "dba"); s.n.requester.table.locals[lockL].lease == nil || s.acquired(1) {
		t.Fatal("want that the request holds the lock, and that its caller still waits")
	}
	if s.grantUnder(1, "e"); !s.acquired(1) {
		t.Error("want that the caller acquires the lock with the grants of a majority")
	}
}

// newSplitClient returns a client with the largest drift bound that has just learned version 2 and
// requests lockL. Its last replies under version 1 are T/4 old.
func newSplitClient(tb testing.TB) *solo {
	tb.Helper()
	s := newVersionedClient(tb, configuration(1, "abcde"))
	s.n.env.timing = newTiming(testTTL, 200_000)
	for _, name := range letters(5) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Version: 1})
	}
	s.now = s.now.Add(oneT / 4)
	s.teach("a", configuration(2, "abde"))
	return s
}

// While half of the members name each version, a lease rests on earlier replies that nobody renews.
// Members with slow clocks name the new version only after those replies have expired.
func TestR19_CallerWaitsWhileMembersNameDifferentVersions(t *testing.T) {
	s := newSplitClient(t)
	s.grantUnder(2, "be")
	s.grantUnder(1, "ad")
	if s.n.requester.table.locals[lockL].lease == nil {
		t.Fatal("the request does not hold the lock under version 1")
	}
	s.now = s.now.Add(oneT / 4)
	s.grantUnder(2, "be")
	if s.grantUnder(1, "ad"); s.acquired(1) {
		t.Fatal("the caller acquired a lease that may expire before the members agree on a version")
	}
	if s.answer("a", Message{Type: MsgKeepAliveAck, Version: 2}); !s.acquired(1) {
		t.Error("the caller still waits although a majority has renewed the lease under version 2")
	}
}

// The members keep naming version 1, so only the renewal can end the caller's wait.
func TestR19_RenewalEndsTheWaitOfACaller(t *testing.T) {
	s := newSplitClient(t)
	s.now = s.now.Add(oneT / 4)
	for _, name := range letters(5) {
		s.answer(name, Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Version: 1, Echo: s.now.Add(-oneT / 2)})
	}
	if s.n.requester.table.locals[lockL].lease == nil || s.acquired(1) {
		t.Fatal("want that the request holds the lock, and that its caller still waits")
	}
	for _, name := range letters(5) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Version: 1})
	}
	if !s.acquired(1) {
		t.Error("the caller still waits although all members have renewed the lease")
	}
}

// The members never return to an earlier version, so they keep renewing a lease that satisfies the
// tree rule under the new one.
func TestR19_LeaseUnderTheNewVersionNeedNotOutlastTheSwitch(t *testing.T) {
	s := newSplitClient(t)
	for _, name := range []string{"a", "b", "d", "e"} {
		s.answer(name, Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Version: 2, Echo: s.now.Add(-oneT / 8)})
	}
	if !s.acquired(1) {
		t.Error("the caller waits although all members grant the lock under version 2")
	}
}

// The members that name version 2 contain no tree quorum. Their majority votes are about to expire,
// so the lease rests on replies under version 1 that nobody renews.
func TestR19_MajorityVotesUnderTheNewVersionDoNotEndTheWait(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abcdefgh"))
	s.n.env.timing = newTiming(testTTL, 200_000)
	for _, name := range letters(8) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Version: 1, Vote: VoteMajority})
	}
	s.now = s.now.Add(oneT / 4)
	s.teach("a", configuration(2, "abcdefg"))
	s.grantUnder(2, "cefg")
	if s.grantUnder(1, "abdh"); s.n.requester.table.locals[lockL].lease == nil || s.acquired(1) {
		t.Error("want that the request holds the lock, and that its caller still waits")
	}
}

// A route can change at any time, so a fast reply in the past does not prove that the next reply
// arrives before the last vote expires.
func TestR19_CallerWaitsForADeadlineThatOutlastsTheLongestRoundTrip(t *testing.T) {
	s := newClient(t, 7, nil)
	s.answer("e", Message{Type: MsgKeepAliveAck, Vote: VoteTree})
	s.now = s.now.Add(oneT / 5)
	s.lock(1, CallOptions{})
	for _, name := range []string{"a", "b", "d"} {
		s.grant(name, 1)
	}
	if s.n.requester.table.locals[lockL].lease == nil || s.acquired(1) {
		t.Fatal("want that the request holds the lock, and that its caller still waits")
	}
	if s.answer("e", Message{Type: MsgKeepAliveAck, Vote: VoteTree}); !s.acquired(1) {
		t.Error("the caller still waits although the vote was renewed")
	}
}

// The request has all grants, so it repeats nothing, and no reply arrives that could wake it.
func TestR19_MarginDelaysACallerByAtMostAnEighthOfTheTTL(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{LongHold: true})
	sent := s.now
	s.now = s.now.Add(oneT * 6 / 10)
	for _, name := range letters(3) {
		s.answer(name, Message{Type: MsgGrant, Lock: lockL, ID: s.id(), Number: 1, Echo: sent})
	}
	if s.wait(oneT/8 - 1); s.acquired(1) {
		t.Fatal("the caller did not wait for a deadline that is T/2 away")
	}
	if s.wait(1); !s.acquired(1) {
		t.Error("the caller still waits after T/8")
	}
}

// A reply that a member sent just before the end of its pause can arrive a round trip later.
func TestR43_DistantMemberIsNotBehind(t *testing.T) {
	s := newSplitClient(t)
	s.now = s.now.Add(oneT*6/10 + oneT/8)
	s.answer("a", Message{Type: MsgKeepAliveAck, Version: 1, Echo: s.now.Add(-oneT / 8)})
	if s.n.env.isBehind(s.n.env.peer("a")) {
		t.Error("a healthy member with a round trip of T/8 counts as behind")
	}
}

// With a drift bound of 20 %, a member's pause of 0.4T can last for 0.6T on the requester's clock.
func TestR43_MemberWithASlowClockIsNotBehind(t *testing.T) {
	s := newSplitClient(t)
	learned := s.now
	for _, tt := range []struct {
		after  Duration
		behind bool
	}{{oneT * 6 / 10, false}, {oneT * 65 / 100, true}} {
		s.now = learned.Add(tt.after)
		s.answer("a", Message{Type: MsgKeepAliveAck, Version: 1})
		if got := s.n.env.isBehind(s.n.env.peer("a")); got != tt.behind {
			t.Errorf("%d ns after the change: behind = %v, want %v", tt.after, got, tt.behind)
		}
	}
}

func TestR41_TokensStayBelowTheWrittenCeiling(t *testing.T) {
	s := newVoter(t)
	if m := s.commit(100); m.Accepted || m.HighWater != 100 {
		t.Fatalf("got %v, want a refusal with the ceiling of the previous process", &m)
	}
	if m := s.commit(105); !m.Accepted || s.n.env.disk.writing != nil {
		t.Fatalf("got %v and the write %v, want an acceptance without a write", &m, s.n.env.disk.writing)
	}
	if m := s.commit(106); !m.Accepted || s.n.env.disk.writing.Ceiling != 116 {
		t.Fatalf("got %v, want an acceptance and a write of the ceiling 116 ahead of time", &m)
	}
	if m := s.commit(111); m.Accepted {
		t.Fatal("the member accepts a token above the ceiling that it has written")
	}
	if s.write(true); !s.commit(111).Accepted {
		t.Error("the member refuses a token below its new ceiling")
	}
}

func TestR41_CeilingFollowsTheMarksOfOtherMembers(t *testing.T) {
	s := newVoter(t)
	s.answer("a", Message{Type: MsgKeepAliveAck, HighWater: 5000})
	if s.write(true); !s.commit(5001).Accepted {
		t.Error("the first token after a crash of another member waits for a write")
	}
}

func TestR41_CeilingCatchesUpWithAVoterThatIsFarAhead(t *testing.T) {
	const mark = 1 << 51 // This is about the wall clock in microseconds.
	s := newVoter(t)
	for range 20 {
		if s.answer("a", Message{Type: MsgKeepAliveAck, HighWater: mark}); s.n.env.disk.writing != nil {
			s.write(true)
		}
	}
	if !s.commit(mark + 1).Accepted {
		t.Errorf("after 20 writes, the ceiling is only %d", s.n.PersistentState().Ceiling)
	}
}

func TestR41_OneWrongTokenDoesNotUseUpTheRange(t *testing.T) {
	s := newVoter(t)
	s.commit(MaxToken)
	s.answer("a", Message{Type: MsgKeepAliveAck, HighWater: MaxToken})
	if s.write(true); s.n.PersistentState().Ceiling > 3*maxCeilingJump || s.commit(MaxToken).Accepted {
		t.Errorf("the ceiling is %d, want about %d", s.n.PersistentState().Ceiling, maxCeilingJump)
	}
}

func TestR42_ConfigurationRaisesTheMark(t *testing.T) {
	s := newVoter(t)
	s.commit(101)
	next := configuration(2, "ab")
	next.HighWater = 103
	s.teach("a", next)
	if s.write(true); s.commit(101).Accepted || s.commit(103).Accepted || !s.commit(104).Accepted {
		t.Error("want only tokens above 103 accepted, even if a lower one was accepted before")
	}
}

func TestR42_AcceptanceDoesNotCountUnderALaterVersion(t *testing.T) {
	s := newVersionedClient(t, configuration(1, "abcd"), configuration(2, "abc"))
	s.grantUnder(1, "abcd")
	s.n.RequestToken(s.now, 1)
	for _, version := range []uint64{1, 2} {
		for _, name := range []string{"a", "b"} {
			s.answer(name, Message{Type: MsgKeepAliveAck, Version: 2})
			s.answer(name, Message{Type: MsgCommitted, Lock: lockL, ID: s.id(), Token: 1, Accepted: true, Version: version})
		}
		if committed := findEvent(s.events, EventToken, 1) != nil; committed != (version == 2) {
			t.Fatalf("a and b have accepted under version %d: got committed %v", version, committed)
		}
	}
}

func TestR43_NothingIsUsedBeforeItIsWritten(t *testing.T) {
	s := newVoter(t)
	s.teach("a", configuration(2, "abcd"))
	s.write(false)
	if m := s.renewal(); m.Version != 1 || m.Vote != VoteTree || !s.n.Status(s.now).DiskFailing {
		t.Fatalf("after a failed write, got version %d and vote %v, want version 1 with a vote and a warning", m.Version, m.Vote)
	}
	s.wait(2 * s.n.env.timing.retry)
	if s.write(true); s.n.Configuration().Version != 2 || s.n.Status(s.now).DiskFailing {
		t.Errorf("after the second write, the member uses %v", s.n.Configuration())
	}
}

func TestR45_StartupWaitUsesTheLongerTTL(t *testing.T) {
	s := newSolo(t, "b", 3, func(cfg *Config) {
		cfg.PersistentState = voterState("b", configuration(1, "abc"))
		cfg.PersistentState.StartupWait = 5 * oneT
	})
	s.write(true)
	s.wait(5*oneT - 1)
	s.one(s.request("y", 1, 1), "y", MsgNotReady)
	if got := s.n.PersistentState().StartupWait; got != 5*oneT {
		t.Errorf("during the startup wait, %d ns is written, want the longer value", got)
	}
	s.wait(1)
	s.one(s.request("y", 1, 1), "y", MsgGrant)
	if s.write(true); s.n.PersistentState().StartupWait != s.n.env.timing.startupWait {
		t.Error("the next process would still wait for the longer TTL")
	}
}

func TestR45_LongerTTLIsWrittenBeforeTheFirstGrant(t *testing.T) {
	s := newSolo(t, "b", 3, func(cfg *Config) {
		cfg.PersistentState = voterState("b", configuration(1, "abc"))
		cfg.PersistentState.StartupWait /= 2
	})
	s.wait(3 * oneT)
	s.one(s.request("y", 1, 1), "y", MsgNotReady)
	s.write(true)
	s.one(s.request("y", 1, 1), "y", MsgGrant)
}
