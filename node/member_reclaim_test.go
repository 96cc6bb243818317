package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant"
)

// newStartingVoter returns the voter b of the given configuration, just after a crash.
func newStartingVoter(t *testing.T, version uint64) *solo {
	t.Helper()
	return newMutatedStartingVoter(t, version, "")
}

// newMutatedStartingVoter is like newStartingVoter, for a voter that has the named mutant.
func newMutatedStartingVoter(t *testing.T, version uint64, bug string) *solo {
	t.Helper()
	return newSolo(t, "b", 3, func(cfg *Config) {
		cfg.PersistentState = voterState("b", configuration(version, "abc"))
		mutant.Enable(cfg, bug)
	})
}

// reclaim sends the Request of a holder that counts a predecessor's grant under a version. It
// reports whether the member has granted it.
func (s *solo) reclaim(version uint64, to Incarnation) bool {
	s.tb.Helper()
	out := s.ask("x", Message{
		Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, Holding: true, Reclaims: version, ToIncarnation: to,
	})
	return receivers(out, MsgGrant) == "x"
}

// reclaimWithVote reclaims a grant under the first version, together with a vote for the majority.
func (s *solo) reclaimWithVote() {
	s.tb.Helper()
	s.ask("x", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, Holding: true, Reclaims: 1, ReclaimsVote: true})
}

func TestR13_LeasesSurviveTheCrashesOfAMajority(t *testing.T) {
	kinds := map[string]CallOptions{"mutex": {}, "reader": {Shared: true}, "slot": {Limit: 3}, "short": {TTL: oneT * 3 / 4}}
	for kind, opt := range kinds {
		for _, holder := range []string{"a", "x"} {
			t.Run(kind+" on "+holder, func(t *testing.T) {
				c := durableCluster(t, 3)
				c.start("x")
				c.run(oneT)
				call := c.holdWith(holder, lockL, opt)
				c.run(oneT)
				for range 3 { // Each restart falls into the startup wait of the previous one.
					c.crash("b")
					c.crash("c")
					c.run(oneT / 2)
					c.start("b")
					c.start("c")
					c.lock("b", lockL)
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

func TestR13_ReclaimsContinueAfterACleanRestart(t *testing.T) {
	s := newStartingVoter(t, 1)
	s.reclaimWithVote()
	s.restart(0)
	s.ask("x", Message{Type: MsgKeepAlive, NeedMajority: true})
	if m := s.one(s.all, "x", MsgKeepAliveAck); !m.Starting || !m.Renews || m.Vote != VoteMajority {
		t.Errorf("got %+v, want a renewal and a vote during the startup wait", m)
	}
}

func TestR13_MemberServesOnlyReclaimsThatAreSafe(t *testing.T) {
	for what, refuses := range map[string]func() bool{
		"a holder without a grant":          func() bool { return !newStartingVoter(t, 1).reclaim(0, Incarnation{}) },
		"a copy for an earlier incarnation": func() bool { return !newStartingVoter(t, 1).reclaim(1, Incarnation{Start: 1, Random: 1}) },
		"a member without a directory":      func() bool { return !newSolo(t, "b", 3, nil).reclaim(1, Incarnation{}) },
		"a member whose TTL is not written": func() bool {
			s := newSolo(t, "b", 3, func(cfg *Config) {
				cfg.PersistentState = voterState("b", configuration(1, "abc"))
				cfg.LeaseTTL *= 2
			})
			return !s.reclaim(1, Incarnation{})
		},
		"a checkpoint that remains": func() bool {
			s := newSolo(t, "b", 3, func(cfg *Config) {
				cfg.PersistentState = voterState("b", configuration(1, "abc"))
				cfg.CheckpointRemains = true
			})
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
	s.reclaimWithVote()
	vote := func(name string, needsMajority bool) Vote {
		s.ask(name, Message{Type: MsgKeepAlive, NeedMajority: needsMajority})
		return s.one(s.all, name, MsgKeepAliveAck).Vote
	}
	got := [...]Vote{vote("x", false), vote("x", true), vote("y", true)}
	if want := [...]Vote{VoteNone, VoteMajority, VoteNone}; got != want {
		t.Errorf("got the votes %v, want %v", got, want)
	}
}

// The vote that a late Request names may have been replaced by an incarnation in between.
func TestR13_VoteIsReclaimedOnlyFromTheIncarnationThatWasAsked(t *testing.T) {
	s := newStartingVoter(t, 1)
	if !s.reclaim(1, Incarnation{}) {
		t.Fatal("the member refuses the reclaim of the grant")
	}
	s.ask("x", Message{
		Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, Holding: true, Reclaims: 1, ReclaimsVote: true,
		ToIncarnation: Incarnation{Start: 1, Random: 1},
	})
	s.ask("x", Message{Type: MsgKeepAlive, NeedMajority: true})
	if got := s.one(s.all, "x", MsgKeepAliveAck).Vote; got != VoteNone {
		t.Errorf("got the vote %v, want none", got)
	}
}

// A member that has omitted grants cannot know whether a reclaim conflicts with one of them.
func TestR13_StoryOfAReclaimBesideOmittedGrants(t *testing.T) {
	grants := func(bug string) bool {
		c := emptyClusterWith(t, 3, func(cfg *Config) {
			cfg.Limits.SavedGrants = 1
			mutant.Enable(cfg, bug)
		})
		c.run(2 * oneT)
		c.holdMany("b", 2)
		old := c.nodes["a"]
		cfg := old.env.cfg
		cfg.PersistentState = c.disks["a"]
		a, err := Resume(cfg, suspend(old, c.clock("a")), c.clock("a"), int64(c.now))
		if err != nil {
			t.Fatal(err)
		}
		return a.member.starting && a.member.acceptsInStartupWait(a.member.sessions.byName["b"][0], &Message{ToIncarnation: a.env.inc, Reclaims: a.env.named})
	}
	if grants("") {
		t.Error("the member accepts the reclaim")
	}
	if mutant.Instrumented() && !grants("ReclaimedBesideOmittedGrants") {
		t.Error("the story does not catch the mutant")
	}
}

func TestR13_StoryOfAReclaimUnderAVersionThatWasOnlyWritten(t *testing.T) {
	grants := func(bug string) bool { return newMutatedStartingVoter(t, 2, bug).reclaim(1, Incarnation{}) }
	if grants("") {
		t.Error("the member grants")
	}
	if mutant.Instrumented() && !grants("ReclaimedUnderAnyVersion") {
		t.Error("the story does not catch the mutant")
	}
}

func TestR13_StoryOfAReclaimedGrantAndALaterVersion(t *testing.T) {
	renewals := func(bug string) (renews [3]bool) {
		s := newMutatedStartingVoter(t, 1, bug)
		for i, step := range []func(){
			func() {},
			func() { s.reclaim(1, Incarnation{}) },
			func() {
				s.teach("a", configuration(2, "abcd"))
				s.write(true)
			},
		} {
			step()
			s.keepAlive("x")
			renews[i] = s.one(s.all, "x", MsgKeepAliveAck).Renews
		}
		return renews
	}
	want := [3]bool{false, true, false}
	if got := renewals(""); got != want {
		t.Errorf("the replies renew: %v, want %v", got, want)
	}
	if mutant.Instrumented() && renewals("ReclaimsOutlastVersion") == want {
		t.Error("the story does not catch the mutant")
	}
}
