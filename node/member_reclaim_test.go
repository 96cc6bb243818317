package node

import "testing"

// newStartingVoter returns the voter b of the given configuration, just after a crash.
func newStartingVoter(t *testing.T, version uint64) *solo {
	t.Helper()
	return newSolo(t, "b", 3, func(cfg *Config) { cfg.PersistentState = voterState("b", configuration(version, "abc")) })
}

// reclaim sends the Request of a holder that counts a predecessor's grant under a version. It
// reports whether the member has granted it.
func (s *solo) reclaim(version uint64, to Incarnation) bool {
	s.tb.Helper()
	out := s.ask("x", Message{
		Type: MsgRequest, Lock: "L", ID: RequestID{Counter: 1}, Holding: true, Reclaims: version, ToIncarnation: to,
	})
	return receivers(out, MsgGrant) == "x"
}

func TestR13_LeasesSurviveTheCrashesOfAMajority(t *testing.T) {
	kinds := map[string]CallOptions{"mutex": {}, "reader": {Shared: true}, "slot": {Limit: 3}, "short": {TTL: oneT * 3 / 4}}
	for kind, opt := range kinds {
		for _, holder := range []string{"a", "x"} {
			t.Run(kind+" on "+holder, func(t *testing.T) {
				c := durableCluster(t, 3)
				c.start("x")
				c.run(oneT)
				call := c.holdWith(holder, "L", opt)
				c.run(oneT)
				for range 3 { // Each restart falls into the startup wait of the previous one.
					c.crash("b")
					c.crash("c")
					c.run(oneT / 2)
					c.start("b")
					c.start("c")
					c.lock("b", "L")
					c.run(oneT / 2)
				}
				c.run(3 * oneT)
				if !c.unlock(holder, call) {
					t.Error("the lease was lost")
				}
			})
		}
	}
}

func TestR13_MemberServesOnlyReclaimsThatAreSafe(t *testing.T) {
	for what, refuses := range map[string]func() bool{
		"a holder without a grant":          func() bool { return !newStartingVoter(t, 1).reclaim(0, Incarnation{}) },
		"a copy for an earlier incarnation": func() bool { return !newStartingVoter(t, 1).reclaim(1, Incarnation{Start: 1, Random: 1}) },
		"a version that was only written":   func() bool { return !newStartingVoter(t, 2).reclaim(1, Incarnation{}) },
		"a member without a directory":      func() bool { return !newSolo(t, "b", 3, nil).reclaim(1, Incarnation{}) },
		"a member whose TTL is not written": func() bool {
			s := newSolo(t, "b", 3, func(cfg *Config) {
				cfg.PersistentState = voterState("b", configuration(1, "abc"))
				cfg.LeaseTTL *= 2
			})
			return !s.reclaim(1, Incarnation{})
		},
		"a member that has resumed": func() bool {
			s := newStartingVoter(t, 1)
			s.restart(0)
			return !s.reclaim(1, Incarnation{})
		},
	} {
		if !refuses() {
			t.Errorf("the member grants in the case of %s", what)
		}
	}
}

func TestR13_OnlyTheNodeThatHasReclaimedAVoteGetsIt(t *testing.T) {
	s := newStartingVoter(t, 1)
	s.ask("x", Message{Type: MsgRequest, Lock: "L", ID: RequestID{Counter: 1}, Holding: true, Reclaims: 1, ReclaimsVote: true})
	vote := func(name string, needsMajority bool) Vote {
		return s.one(s.ask(name, Message{Type: MsgKeepAlive, NeedMajority: needsMajority}), name, MsgKeepAliveAck).Vote
	}
	got := [...]Vote{vote("x", false), vote("x", true), vote("y", true)}
	if want := [...]Vote{VoteNone, VoteMajority, VoteNone}; got != want {
		t.Errorf("got the votes %v, want %v", got, want)
	}
}

func TestR13_MemberRenewsAReclaimedGrantOnlyUnderItsVersion(t *testing.T) {
	s := newStartingVoter(t, 1)
	renewal := func() Message {
		s.keepAlive("x")
		return s.one(s.all, "x", MsgKeepAliveAck)
	}
	if renewal().Renews || !s.reclaim(1, Incarnation{}) {
		t.Fatal("the member must renew nothing at first, and must grant the reclaim")
	}
	if m := renewal(); !m.Renews || m.Vote != VoteNone {
		t.Errorf("got %+v, want a renewal without a vote", m)
	}
	s.teach("a", configuration(2, "abcd"))
	if s.write(true); renewal().Renews {
		t.Error("the member renews under a version that its predecessor has not named")
	}
}
