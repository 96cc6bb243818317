package node

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func suspend(n *Core, now Instant) *Checkpoint {
	defer n.Suspend()
	return n.Checkpoint(now)
}

// suspend returns the node's checkpoint after a round trip through JSON.
func (s *solo) suspend() *Checkpoint {
	s.tb.Helper()
	text, err := json.Marshal(suspend(s.n, s.now))
	var cp Checkpoint
	if err != nil || json.Unmarshal(text, &cp) != nil {
		s.tb.Fatalf("the memory is no JSON: %v", err)
	}
	s.take()
	return &cp
}

// restart restarts the node cleanly, and returns the messages that it sent while stopping.
func (s *solo) restart(away Duration) []Message {
	s.tb.Helper()
	cp, last := s.suspend(), s.all
	s.now = s.now.Add(away)
	var err error
	if s.n, err = Resume(s.n.env.cfg, cp, s.now, int64(s.now)); err != nil {
		s.tb.Fatal(err)
	}
	s.take()
	return last
}

// resumableHolder is like newHolder, but with a resumable caller.
func resumableHolder(tb testing.TB) *solo {
	tb.Helper()
	s := newHolder(tb)
	s.n.requester.callers.byID[1].resumable = true
	return s
}

func TestR46_OnlyResumableLeasesSurvive(t *testing.T) {
	s := resumableHolder(t)
	if out := s.restart(0); len(out) > 0 || s.lost(1) {
		t.Errorf("want no message and no loss, got %v", shows(out))
	}
	s = newHolder(t)
	out := s.restart(0)
	s.one(out, "a", MsgRelease)
	s.none(out, "a", MsgGoodbye)
	if !s.lost(1) || s.n.Claim(s.now, 1) {
		t.Error("want that the lease of a caller in the process ends with it")
	}
}

func TestR46_WhatWasYieldedNeverCountsAgain(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{Resumable: true})
	s.answer("a", Message{Type: MsgInquire, Lock: lockL, ID: s.id(), Number: 5})
	s.n.Hint(s.now, Hint{Kind: HintRefused, Peer: "a"})
	s.grant("b", 1)
	s.grant("c", 1)
	s.restart(Millisecond)
	s.one(s.grant("a", 5), "a", MsgYield)
}

func TestR47_MemberResumesWithItsState(t *testing.T) {
	s := newMember(t, nil)
	first := s.one(s.request("x", 1, 1), "x", MsgGrant)
	end := s.now.Add(s.n.env.timing.sessionTimeout)
	s.restart(oneT / 2)
	s.one(s.all, "a", MsgKeepAlive)
	if m := s.one(s.request("y", 1, 2), "y", MsgQueued); m.FromIncarnation != first.FromIncarnation || m.Session <= first.Session {
		t.Errorf("want the same incarnation and a higher session than in %v, got %v", show(&first), show(&m))
	}
	s.none(s.wait(end.Sub(s.now)-1), "y", MsgGrant)
	s.keepAlive("y")
	if m := s.one(s.wait(1), "y", MsgGrant); m.Number != first.Number+1 {
		t.Errorf("got grant %d, want %d", m.Number, first.Number+1)
	}
}

func TestR47_CheckpointOfAnotherFixedListIsRefused(t *testing.T) {
	s := newMember(t, nil)
	if _, err := Resume(testConfig("b", letters(4)), s.suspend(), s.now, 0); err == nil {
		t.Error("the member resumes with another list, want a fresh start")
	}
}

func TestR47_UnusableCheckpointIsRefused(t *testing.T) {
	fresh := newTiming(testTTL, testDrift).grantValidity
	for want, change := range map[string]func(*Config, *Checkpoint){
		"another node": func(c *Config, _ *Checkpoint) { c.Name = "a" },
		"settings":     func(c *Config, _ *Checkpoint) { c.Drift++ },
		"its role":     func(c *Config, _ *Checkpoint) { c.Members = []string{"a", "c"} },
		"gone back":    func(_ *Config, cp *Checkpoint) { cp.Stopped++ },
		"too long":     func(_ *Config, cp *Checkpoint) { cp.Stopped = cp.Stopped.Add(-fresh) },
		"damaged":      func(_ *Config, cp *Checkpoint) { cp.Peers = nil },
	} {
		s := newMember(t, nil)
		cfg, cp := s.n.env.cfg, s.suspend()
		change(&cfg, cp)
		if _, err := Resume(cfg, cp, s.now, 0); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	newMember(t, nil).restart(fresh - 1)
}

func TestR16_MemberThatHasResumedIsAskedAtOnce(t *testing.T) {
	s := newMember(t, nil)
	s.answer("a", Message{Type: MsgKeepAliveAck, Sent: 1})
	s.one(s.lock(1, CallOptions{}), "a", MsgRequest)
	s.none(s.ask("a", Message{Type: MsgKeepAlive, Echo: 1}), "a", MsgRequest)
	s.one(s.ask("a", Message{Type: MsgKeepAlive}), "a", MsgRequest)
	s.one(s.all, "a", MsgKeepAlive)
}

func TestR48_HowLongAStopWaits(t *testing.T) {
	for _, tt := range []struct {
		name      string
		answering []string
		want      Duration
	}{
		{"until the lease is renewed", []string{"a", "b"}, 0},
		{"T/8 for a grant that does not come", []string{"b", "c"}, oneT / 8},
		{"T/3 without a majority", []string{"b"}, oneT / 3},
	} {
		s := resumableHolder(t)
		s.now = s.now.Add(oneT / 32) // Even a recently renewed lease gains from the replies.
		s.n.Drain(s.now)
		s.one(s.take(), "c", MsgRequest)
		if tt.want > 0 {
			s.ack(tt.answering...)
			s.waitWith(tt.want-1, tt.answering...)
		}
		early := s.n.Drained(s.now)
		if s.ack(tt.answering...); early || !s.n.Drained(s.now+1) {
			t.Errorf("%s: want that it waits for %d ns; too short: %v", tt.name, tt.want, early)
		}
	}
}

// A reply that took longer than a KeepAlive interval still ends the drain, because no later reply
// will be more recent when it arrives.
func TestR48_DrainEndsAfterOneSlowRoundTrip(t *testing.T) {
	const roundTrip = oneT / 10
	s := resumableHolder(t)
	renew := func(sent Instant) {
		s.now = sent.Add(roundTrip)
		for _, name := range letters(3) {
			s.answer(name, Message{Type: MsgKeepAliveAck, Echo: sent})
		}
	}
	for range 20 { // The node measures the round trip, so that it does not suspect the members.
		renew(s.now + 1)
	}
	s.n.Drain(s.now + 1)
	if s.n.Drained(s.now.Add(roundTrip)) {
		t.Error("the drain ended before the lease was renewed")
	}
	if renew(s.now + 1); !s.n.Drained(s.now) {
		t.Error("the drain continues although the lease is renewed")
	}
}

// The driver may ask late, because it first waits for the callers whose leases do not survive.
func TestR48_OldRenewalDoesNotEndADrain(t *testing.T) {
	s := resumableHolder(t)
	s.n.Drain(s.now)
	s.ack("a", "b", "c")
	if s.wait(oneT / 4); s.n.Drained(s.now) {
		t.Error("the drain ended although no member has renewed the lease for T/4")
	}
}

// A lease that began just before the end of a drain would have no time to collect the grants that
// it needs to survive the restart. Its caller therefore keeps waiting.
func TestR48_NoLeaseBeginsDuringADrain(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{Resumable: true})
	s.n.Drain(s.now)
	s.grant("a", 1)
	if s.grant("b", 1); s.acquired(1) || !s.n.Drained(s.now) {
		t.Fatal("want that the caller still waits, and that the node can stop at once")
	}
	s.restart(oneT / 8)
	s.n.Claim(s.now, 1)
	s.grant("a", 2)
	if s.grant("b", 2); !s.acquired(1) {
		t.Error("want that the caller acquires the lock after the restart")
	}
}

func TestR49_UnclaimedLeaseEndsAtItsDeadline(t *testing.T) {
	s := resumableHolder(t)
	until, _ := s.n.Deadline(s.now, 1)
	for range 2 {
		s.restart(oneT / 8)
		s.waitWith(oneT/8, "a", "b", "c")
	}
	s.n.Act(s.now, 1, &Action{Kind: ActionForce, Lock: lockL, Node: "x", ID: s.id(), Lease: 1, Operator: "operator"})
	s.none(s.answer("a", Message{Type: MsgRelay, Lock: lockL, ID: s.id(), Action: ActionForce}), "a", MsgRelayed)
	if s.waitWith(until.Sub(s.now)-1, "a", "b", "c"); s.lost(1) {
		t.Fatal("lost before its deadline")
	}
	if s.one(s.wait(1), "a", MsgRelease); s.n.Claim(s.now, 1) {
		t.Error("claimed after its deadline")
	}
}

func TestR49_ClaimedLeaseIsRenewed(t *testing.T) {
	s := resumableHolder(t)
	s.restart(oneT / 2)
	claimed := s.n.Claim(s.now, 1)
	if s.waitWith(2*oneT, "a", "b"); !claimed || s.lost(1) {
		t.Errorf("claimed %v, lost %v", claimed, s.lost(1))
	}
}

func TestR50_WaitersKeepTheirPlaces(t *testing.T) {
	s := newClient(t, 3, nil)
	before := s.one(s.lock(1, CallOptions{Resumable: true}), "b", MsgRequest)
	s.lock(2, CallOptions{Resumable: true})
	s.one(s.restart(oneT/8), "b", MsgRelease)
	if m := s.one(s.out, "b", MsgRequest); m.RequestTime != before.RequestTime || m.ID.Counter <= before.ID.Counter {
		t.Errorf("got %v, want the time of %v and a higher id", show(&m), show(&before))
	}
	s.n.Claim(s.now, 2)
	s.grant("a", 1)
	if s.grant("b", 1); s.acquired(1) || s.acquired(2) {
		t.Error("want that the lock waits for the first caller")
	}
	s.n.Claim(s.now, 1)
	if s.take(); !s.acquired(1) {
		t.Error("want that the first caller has the lock once it is back")
	}
}

// resumeFile resumes node b from a checkpoint in JSON.
func resumeFile(text []byte) (*Core, error) {
	var cp Checkpoint
	if err := json.Unmarshal(text, &cp); err != nil {
		return nil, err
	}
	cfg := testConfig("b", letters(3))
	cp.Fingerprint = cfg.fingerprint() // It depends on the protocol version, and the format does not.
	cp.TTL = cfg.LeaseTTL
	return Resume(cfg, &cp, max(cp.Stopped, 1), 0)
}

// The file pins the checkpoint format of version 1. Never regenerate it.
func TestCheckpointOfVersion1IsRead(t *testing.T) {
	text, _ := os.ReadFile("testdata/checkpoint.json")
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	if err := strict.Decode(new(Checkpoint)); err != nil {
		t.Fatal(err)
	}
	if n, err := resumeFile(text); err != nil || !n.Claim(n.env.now, 1) || !n.Unlock(n.env.now, 1) || !n.Claim(n.env.now, 2) {
		t.Errorf("want a holder and a waiter, got %v", err)
	}
}

func TestDamagedCheckpointCausesNoPanic(t *testing.T) {
	text, err := os.ReadFile("testdata/checkpoint.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range regexp.MustCompile(`"\w*"|\d+`).FindAllIndex(text, -1) {
		for _, wrong := range []string{`0`, `2`, `-1`, `4611686018427387904`, `"a"`, `lockL`, `""`} {
			if n, err := resumeFile(slices.Concat(text[:at[0]], []byte(wrong), text[at[1]:])); err == nil {
				n.Claim(n.env.now, 1)
				n.Report(n.env.now.Add(oneT/4), "", "")
				suspend(n, n.env.now.Add(2*oneT))
			}
		}
	}
}

func TestR46_OmittedGrantsCostAStartupWait(t *testing.T) {
	c := readyCluster(t, 3, func(c *Config) { c.Limits.SavedGrants = 1 })
	own := c.lockWith("a", lockL, CallOptions{Resumable: true})
	c.holdMany("b", 2)
	for range 2 { // The second checkpoint must remember that grants were omitted.
		a := c.resume("a")
		a.Claim(c.clock("a"), own)
		c.run(oneT / 4)
		if s := a.member.sessions.byName["b"][0]; !a.member.starting || !s.omitted || len(a.member.locks) != 1 {
			t.Fatalf("got %d locks, starting: %v, want only the member's own lock and a startup wait", len(a.member.locks), a.member.starting)
		}
	}
	c.run(2 * oneT)
	if got := len(c.nodes["a"].member.locks); got != 3 || c.nodes["b"].requester.table.holding != 2 || !c.unlock("a", own) {
		t.Errorf("got %d locks at a, want that all three leases have lasted and have their grants again", got)
	}
}

func TestR46_NodeKeepsRunningAfterADiscardedCheckpoint(t *testing.T) {
	c := readyCluster(t, 3, nil)
	var calls []CallID
	for range 3 {
		calls = append(calls, c.lockWith("a", lockL, CallOptions{Resumable: true, Limit: 2}))
		c.run(oneT)
	}
	c.nodes["a"].Checkpoint(c.clock("a"))
	if c.run(2 * oneT); !c.unlock("a", calls[0]) {
		t.Error("the lease has ended")
	}
	c.run(oneT)
	c.mustAcquire("a", calls[2])
}
