package node

import (
	"fmt"
	"slices"
	"testing"
)

// requestPart sends the member a Request for lock L, or for one of its shares or slots.
func (s *solo) requestPart(name string, part LockName, time Timestamp) []Message {
	s.tb.Helper()
	return s.ask(name, Message{Type: MsgRequest, Lock: part.Encode(), ID: RequestID{Counter: 1}, RequestTime: time})
}

func slotOfL(number int) LockName { return LockName{lockL, RoleSlot, number} }

// forEachPair calls f with each pair of the names of a lock, and with whether they conflict.
func forEachPair(t *testing.T, f func(t *testing.T, first, second LockName, conflicting bool)) {
	t.Helper()
	parts := []LockName{{Lock: lockL}, {lockL, RoleShare, 1}, slotOfL(1), slotOfL(MaxSlots), {lockL, RoleTurn, 0}}
	for _, first := range parts {
		for _, second := range parts {
			t.Run(fmt.Sprint(first, second), func(t *testing.T) { f(t, first, second, conflict(first.Encode(), second.Encode())) })
		}
	}
}

func TestR1_OnlyConflictingRequestsWaitInquireAndValidate(t *testing.T) {
	forEachPair(t, func(t *testing.T, first, second LockName, conflicting bool) {
		if first.Conflicts(second) != conflicting || first.Conflicts(LockName{lockM, second.Role, second.Number}) {
			t.Errorf("Conflicts is wrong, want %v and false for another lock", conflicting)
		}
		s := newMember(t, nil)
		g := s.one(s.requestPart("x", first, 20), "x", MsgGrant)
		out := s.requestPart("y", second, 10)
		if !conflicting {
			s.one(out, "y", MsgGrant)
			s.none(out, "x", MsgInquire)
			s.none(slices.Concat(out, s.wait(oneT/2)), "x", MsgValidate)
			return
		}
		if q := s.one(out, "y", MsgQueued); q.Owner != "x" {
			t.Errorf("the waiter is queued behind %q, want x", q.Owner)
		}
		for range 2 { // The poll repeats both messages.
			s.one(out, "x", MsgInquire)
			s.one(out, "x", MsgValidate)
			out = s.wait(s.n.env.timing.retry)
		}
		s.keepAlive("y")
		s.one(s.ask("x", Message{Type: MsgYield, Lock: g.Lock, ID: g.ID, Number: g.Number}), "y", MsgGrant)
		s.one(s.ask("y", Message{Type: MsgGoodbye}), "x", MsgGrant)
	})
}

func TestR1_CheckpointWithConflictingGrantsIsInvalid(t *testing.T) {
	forEachPair(t, func(t *testing.T, first, second LockName, conflicting bool) {
		var cp Checkpoint
		for _, name := range []LockName{first, second} {
			cp.Member.Sessions = append(cp.Member.Sessions, savedSession{Grants: []savedGrant{{Lock: name.Encode(), Number: 1}}})
		}
		if cp.grantsValid() == conflicting {
			t.Errorf("the grants count as valid: %v", conflicting)
		}
	})
}

func TestR21_WaiterLearnsThatTheOwnerOfAConflictingGrantIsDisconnected(t *testing.T) {
	forEachPair(t, func(t *testing.T, first, second LockName, conflicting bool) {
		s := newMember(t, nil)
		s.requestPart("x", first, 10)
		s.requestPart("y", second, 20)
		s.n.member.handleDisconnect("x")
		if out := s.take(); !conflicting {
			s.none(out, "y", MsgQueued)
		} else if !s.one(out, "y", MsgQueued).OwnerDisconnected {
			t.Error("the Queued does not report the disconnection")
		}
	})
}

func TestR9_SlotThatOvertakesAnExclusiveWaiterIsValidated(t *testing.T) {
	s := newMember(t, nil)
	g := s.one(s.requestPart("x", slotOfL(1), 10), "x", MsgGrant)
	s.request("w", 1, 30)
	s.one(s.requestPart("y", slotOfL(2), 20), "y", MsgValidate)
	s.ask("x", Message{Type: MsgRelease, Lock: g.Lock, ID: g.ID})
	s.none(s.out, "w", MsgGrant)
}

func TestR58_WaiterForOneSlotDelaysOnlyConflictingRequests(t *testing.T) {
	s := newMember(t, nil)
	g := s.one(s.requestPart("x", slotOfL(1), 10), "x", MsgGrant)
	s.one(s.requestPart("y", slotOfL(1), 20), "y", MsgQueued)
	s.one(s.requestPart("z", slotOfL(2), 30), "z", MsgGrant)
	s.one(s.requestShare("z", 30), "z", MsgGrant)
	s.one(s.request("w", 1, 40), "w", MsgQueued)
	s.ask("z", Message{Type: MsgGoodbye})
	out := s.ask("x", Message{Type: MsgRelease, Lock: g.Lock, ID: g.ID})
	s.one(out, "y", MsgGrant)
	s.none(out, "w", MsgGrant)
}

func TestR58_LaterRequestsWaitBehindAnExclusiveWaiter(t *testing.T) {
	for name, leave := range map[string]func(s *solo) []Message{
		"releases": func(s *solo) []Message { return s.release("w", 1) },
		"is silent": func(s *solo) []Message {
			s.wait(oneT / 4)
			s.keepAlive("y", "z")
			return s.wait(oneT / 4)
		},
	} {
		t.Run("until it "+name, func(t *testing.T) {
			s := newMember(t, nil)
			s.requestPart("x", slotOfL(1), 10)
			s.request("w", 1, 20)
			for _, q := range []Message{s.one(s.requestPart("y", slotOfL(2), 30), "y", MsgQueued), s.one(s.requestShare("z", 30), "z", MsgQueued)} {
				if q.Owner != "w" || q.OwnerHolds {
					t.Errorf("%s is queued behind %q, which holds: %v; want the waiter w", q.To, q.Owner, q.OwnerHolds)
				}
			}
			out := leave(s)
			s.one(out, "y", MsgGrant)
			s.one(out, "z", MsgGrant)
		})
	}
}

func TestR32_QueueBehindSlotsIsLimited(t *testing.T) {
	s := newMember(t, func(c *Config) { c.Limits.Queue = 1 })
	s.requestPart("x", slotOfL(1), 10)
	s.one(s.request("w", 1, 20), "w", MsgQueued)
	s.one(s.request("v", 1, 30), "v", MsgNotReady)
	for slot := 2; slot <= 4; slot++ { // Each slot has a queue of its own.
		s.one(s.requestPart("y", slotOfL(slot), 40), "y", MsgQueued)
	}
}

func TestR9_ExclusiveGrantIsValidatedOnceForAllSlots(t *testing.T) {
	s := newMember(t, nil)
	s.request("w", 1, 10)
	var out []Message
	for slot := range MaxSlots {
		out = append(out, s.requestPart("y", slotOfL(slot+1), 20)...)
	}
	s.one(out, "w", MsgValidate)
	s.one(s.wait(s.n.env.timing.retry), "w", MsgValidate)
}

func TestR59_SlotHasTheTreeOfItsLock(t *testing.T) {
	n := readyCluster(t, 7, nil).nodes["a"]
	for i := range 10 {
		lock := fmt.Sprint("L", i)
		want, _ := n.Tree(lock)
		if got, _ := n.Tree(slotName(lock, i+1)); got.Root() != want.Root() {
			t.Errorf("a slot of %s has the root %d, want %d", lock, got.Root(), want.Root())
		}
	}
}

// The callers on x and y wait for the turn before the exclusive caller arrives, and b after it.
func TestR59_SlotsAndExclusiveCallersAreServedInOrder(t *testing.T) {
	c, calls := fullSemaphore(t, "x", "x", "x", "y", "y")
	writer, late := c.askSlot("c", 0), c.askSlot("b", 3)
	for _, call := range calls {
		c.mustAcquire(call.node, call.id)
		c.mustWait(writer.node, writer.id)
		c.unlock(call.node, call.id)
		c.run(oneT / 50)
	}
	c.mustAcquire(writer.node, writer.id)
	c.run(2 * oneT)
	c.mustWait(late.node, late.id)
	c.unlock(writer.node, writer.id)
	c.run(oneT / 50)
	c.mustAcquire(late.node, late.id)
}

// The call requests the busy slots too, but must not report that all slots are taken.
func TestR59_CallBehindAnExclusiveWaiterReportsThatWaiter(t *testing.T) {
	c, calls := fullSemaphore(t)
	c.unlock(calls[0].node, calls[0].id)
	c.askSlot("x", 0)
	for range 10 { // The calls begin at different slots.
		call := c.askSlot("y", 3)
		c.nodes["y"].Cancel(c.clock("y"), call.id)
		c.collect("y")
		if e := c.event("y", EventFailed, call.id); e == nil || e.Wait.Owner != "x" || e.Wait.Limit != 0 {
			t.Fatalf("got %+v, want a failure that names the exclusive caller on x", e)
		}
	}
}
