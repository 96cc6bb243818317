package node

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// newDistantClient returns a client that has measured the given round trips, in milliseconds, to
// the members a, b, c and so on. The root of three members is b. The root of five members is d, and
// its children are the leaf e and the parent b of a and c.
func newDistantClient(tb testing.TB, trips ...Duration) *solo {
	tb.Helper()
	s := newSolo(tb, "x", len(trips), func(cfg *Config) { cfg.LeaseTTL = 10 * Second })
	s.now = s.now.Add(Second)
	for i, name := range letters(len(trips)) {
		s.votes[name] = VoteTree
		s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now.Add(-trips[i] * Millisecond)})
	}
	return s
}

// receivers returns the sorted one-letter names to which messages of a type were sent.
func receivers(out []Message, which MessageType) string {
	var names []byte
	for i := range out {
		if out[i].Type == which {
			names = append(names, out[i].To...)
		}
	}
	slices.Sort(names)
	return string(names)
}

func TestR64_RequesterBypassesFarMembers(t *testing.T) {
	for _, test := range []struct {
		what  string
		trips []Duration
		want  string
		cost  Duration
	}{
		{"a far root", []Duration{10, 180, 15}, "ac", 15},
		{"a near root", []Duration{180, 10, 15}, "bc", 15},
		{"one region", []Duration{1, 5, 2}, "ab", 5},
		{"a saving of 5 ms", []Duration{10, 20, 15}, "ab", 20},
		{"a saving of 6 ms", []Duration{10, 21, 15}, "ac", 15},
		{"a saving of a sixteenth", []Duration{150, 170, 160}, "ab", 170},
		{"a saving of more than a sixteenth", []Duration{150, 171, 160}, "ac", 160},
		{"a far inner member", []Duration{10, 90, 20, 30, 200}, "acd", 30},
	} {
		s := newDistantClient(t, test.trips...)
		if got := receivers(s.lock(1, CallOptions{}), MsgRequest); got != test.want {
			t.Errorf("%s: the Requests go to %q, want %q", test.what, got, test.want)
		}
		if got := s.n.Availability(lockL, letters(len(test.trips))).RoundTrip; got != test.cost*Millisecond {
			t.Errorf("%s: the quorum costs %d ns, want %d ms", test.what, got, test.cost)
		}
	}
}

func TestR64_FarMemberIsUsedIfANearOneIsDown(t *testing.T) {
	s := newDistantClient(t, 10, 180, 15)
	s.n.Hint(s.now, Hint{HintRefused, "c"})
	if got := receivers(s.lock(1, CallOptions{}), MsgRequest); got != "ab" {
		t.Errorf("the Requests go to %q, want \"ab\"", got)
	}
}

func TestR64_JitterDoesNotMoveADistance(t *testing.T) {
	const trip = 100 * Millisecond
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		d, changes := distance{trip: trip * 13 / 10}, 0
		for i := range 10_000 {
			sample := trip + Duration(random.Int64N(int64(trip*15/100))+random.Int64N(int64(trip*15/100)))
			if i%100 == 0 {
				sample = 20 * trip // A packet was lost, or a process stalled.
			}
			before := d.trip
			if d.addSample(sample); d.trip != before {
				changes++
			}
		}
		if changes > 4 || d.trip > trip+trip/15 {
			t.Errorf("seed %d: the distance is %d after %d changes, want about %d after at most 4", seed, d.trip, changes, trip)
		}
	}
}

func TestR64_DistanceFollowsALastingChange(t *testing.T) {
	d := distance{trip: 100}
	for i, sample := range []Duration{300, 210, 200, 250, 900, 220, 230, 240} {
		if d.trip != 100 {
			t.Fatalf("the distance is %d after %d longer samples, want 100", d.trip, i)
		}
		d.addSample(sample)
	}
	if d.trip != 200 {
		t.Errorf("the distance is %d after 8 longer samples, want 200", d.trip)
	}
	if d.addSample(50); d.trip != 50 {
		t.Errorf("the distance is %d after a shorter sample, want 50", d.trip)
	}
}

func TestR65_TokensRequestAMajorityAndLongHoldsAllMembers(t *testing.T) {
	for _, test := range []struct {
		opt  CallOptions
		want string
	}{
		{CallOptions{}, "de"},
		{CallOptions{Token: true, Shared: true}, "de"},
		{CallOptions{Token: true}, "cde"},
		{CallOptions{LongHold: true}, "abcde"},
		{CallOptions{LongHold: true, Try: true}, "abcde"},
		{CallOptions{LongHold: true, Shared: true}, "abcde"},
		{CallOptions{LongHold: true, Limit: 4}, "abcde"},
	} {
		s := newDistantClient(t, 90, 80, 70, 10, 20)
		if got := receivers(s.lock(1, test.opt), MsgRequest); got != test.want {
			t.Errorf("%+v: the Requests go to %q, want %q", test.opt, got, test.want)
		}
	}
}

// The member c has granted another node, and would keep the long hold waiting for its next retry.
func TestR65_ContendedRequestIsRepeatedAsAHolder(t *testing.T) {
	s := newDistantClient(t, 90, 80, 70, 10, 20)
	s.lock(1, CallOptions{LongHold: true})
	s.answer("c", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", Ahead: 1})
	s.grant("d", 1)
	if m := s.one(s.grant("e", 1), "c", MsgRequest); !m.Holding {
		t.Errorf("got %v, want the Request of a holder", &m)
	}
}

// A near member may have granted a far node, whose Yield takes that node's round trip.
func TestR26_TryLockAllowsForTheFarthestMember(t *testing.T) {
	s := newDistantClient(t, 10, 180, 15)
	s.lock(1, CallOptions{Try: true})
	if got, want := s.n.requester.callers.byID[1].tryUntil.Sub(s.now), 360*Millisecond+MaxPace/24; got != want {
		t.Errorf("the TryLock may take %d ns, want %d", got, want)
	}
}

func TestR26_SpareMemberThatHasMissedAReleaseFailsNoTry(t *testing.T) {
	s := newDistantClient(t, 90, 80, 70, 10, 20)
	s.lock(1, CallOptions{LongHold: true, Try: true})
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y", OwnerHolds: true})
	s.wait(50 * Millisecond)
	if failure, failed := s.failed(1); failed {
		t.Errorf("the call has failed as %s", failure)
	}
}

// Only the reply to a repeated Request shows whether the granted node holds the lock.
func TestR26_SlowSpareMemberDelaysNoRetryOfATry(t *testing.T) {
	s := newDistantClient(t, 10, 10, 10, 10, 200)
	s.lock(1, CallOptions{LongHold: true, Try: true})
	s.answer("a", Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Owner: "y"})
	if len(to(s.wait(40*Millisecond), "a", MsgRequest)) == 0 {
		t.Error("the Request was not repeated")
	}
}
