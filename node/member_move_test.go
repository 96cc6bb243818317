package node

import (
	"slices"
	"testing"
)

// dropsBetween returns a filter that drops all messages from one node to another.
func dropsBetween(from, to string) func(*Message) verdict {
	return func(m *Message) verdict {
		if m.From == from && m.To == to {
			return drop
		}
		return pass
	}
}

// The waiter b has the grant of c, and dies. The holder a needs that grant.
func TestR73_HolderSurvivesTheDeathOfAWaiter(t *testing.T) {
	c := readyCluster(t, 3, nil)
	c.filter = dropsBetween("a", "c")
	call := c.lockWith("a", lockL, CallOptions{LongHold: true})
	c.run(10 * Millisecond)
	c.lockWith("b", lockL, CallOptions{LongHold: true})
	c.run(10 * Millisecond)
	c.crash("b")
	c.filter = nil
	c.run(3 * oneT)
	if c.mustAcquire("a", call); c.event("a", EventLost, call) != nil {
		t.Error("a has lost the lock, although a and c were up")
	}
}

// The members of the path first hear of a Request at different times, on a link that is almost too slow
// for movable grants.
func TestR73_GrantsOfDifferentAgesStillBeginALease(t *testing.T) {
	for _, stagger := range []Duration{oneT / 6, oneT / 4} {
		c := readyCluster(t, 15, nil)
		c.delay = 74 * oneT / 1000
		c.run(oneT)
		var asked []string
		began := c.now
		c.filter = func(m *Message) verdict {
			if m.Type == MsgRequest && m.To != m.From && !slices.Contains(asked, m.To) {
				if c.now < began.Add(Duration(len(asked))*stagger) {
					return drop
				}
				asked = append(asked, m.To)
			}
			return pass
		}
		call := c.lock("o", lockL)
		if c.run(3 * oneT); c.event("o", EventAcquired, call) == nil {
			t.Errorf("with a stagger of %v, the call still waits", stagger)
		}
	}
}

// claimGrant lets x get a movable grant of a solo member, and lets y claim it when the offer has ended.
func claimGrant(t *testing.T, owner, claimant string) *solo {
	t.Helper()
	s := newMember(t, nil)
	s.ask("x", Message{Type: MsgRequest, Lock: owner, ID: RequestID{Counter: 1}, RequestTime: 5, Movable: true})
	claim := Message{Type: MsgRequest, Lock: claimant, ID: RequestID{Counter: 1}, RequestTime: 9, Holding: true, Echo: s.now, ToIncarnation: s.n.env.inc}
	s.wait(s.n.env.timing.treeVoteGap)
	s.ask("y", claim)
	if out := s.ask("y", claim); len(to(out, "y", MsgGrant)) != 0 {
		t.Fatal("the member has moved a grant for a claim from the time of its offer")
	}
	claim.Echo = s.now
	s.one(s.ask("y", claim), "y", MsgGrant)
	return s
}

// If y lies, x may hold the lock. No third node may then get a grant that conflicts with that of x.
func TestR73_MovedGrantReturnsToItsOwner(t *testing.T) {
	share := func(n int) string { return LockName{lockL, RoleShare, n}.Encode() }
	slot := func(n int) string { return slotOfL(n).Encode() }
	for _, names := range [][3]string{
		{lockL, lockL, lockL}, {lockL, share(1), share(2)}, {lockL, slot(1), slot(2)}, {share(1), lockL, lockL}, {slot(1), lockL, slot(1)},
	} {
		for _, restarts := range []bool{false, true} {
			s := claimGrant(t, names[0], names[1])
			if restarts {
				s.restart(Millisecond)
			}
			out := s.ask("z", Message{Type: MsgRequest, Lock: names[2], ID: RequestID{Counter: 1}, RequestTime: 1, Holding: true})
			out = append(out, s.ask("y", Message{Type: MsgRelease, Lock: names[1], ID: RequestID{Counter: 1}})...)
			if len(to(out, "z", MsgGrant)) != 0 || len(to(out, "x", MsgGrant)) != 1 {
				t.Errorf("%q, restart %v: got %v, want a Grant only to x", names, restarts, shows(out))
			}
		}
	}
}

func TestR73_ReservationEndsIfItsOwnerStillWaits(t *testing.T) {
	s := claimGrant(t, lockL, lockL)
	s.ask("x", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 5})
	s.ask("z", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 1})
	s.one(s.ask("y", Message{Type: MsgRelease, Lock: lockL, ID: RequestID{Counter: 1}}), "z", MsgGrant)
}
