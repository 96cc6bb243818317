package node

import (
	"fmt"
	"slices"
	"testing"
)

// Within one incarnation of a member, each grant has a higher number than the previous one.
func TestR1_OneGrantAtATimeWithRisingNumbers(t *testing.T) {
	s := newMember(t, nil)
	first := s.one(s.request("x", 1, 10), "x", MsgGrant)
	out := s.request("y", 1, 20)
	s.none(out, "y", MsgGrant)
	s.one(out, "y", MsgQueued)
	second := s.one(s.release("x", 1), "y", MsgGrant)
	if first.Number == 0 || second.Number <= first.Number {
		t.Errorf("want a higher grant number than %d, got %d", first.Number, second.Number)
	}
	s.release("y", 1)
	if third := s.one(s.request("x", 2, 30), "x", MsgGrant); third.Number <= second.Number {
		t.Errorf("want a higher grant number than %d though the lock was forgotten, got %d", second.Number, third.Number)
	}
}

// The request with the lowest timestamp comes first, except that holders precede all other
// requests.
func TestR2_QueueIsOrderedByHoldingTimestampName(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.request("w", 1, 20)
	s.request("y", 1, 20)
	s.request("z", 1, 10)
	s.ask("v", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 40, Holding: true})
	var got []string
	for holder := "x"; holder != ""; {
		s.release(holder, 1)
		holder = ""
		for _, m := range s.out {
			if m.Type == MsgGrant {
				holder = m.To
				got = append(got, m.To)
			}
		}
	}
	if want := []string{"v", "z", "w", "y"}; !slices.Equal(got, want) {
		t.Errorf("want grants in the order %v, got %v", want, got)
	}
}

// A node that died while it waited does not get the grant. If all waiters are silent, the first one
// that is heard again gets the grant.
func TestR2_SilentWaitersArePassedOver(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	s.wait(s.n.env.timing.suspicion)
	s.keepAlive("z")
	s.one(s.release("x", 1), "z", MsgGrant)
	s.wait(s.n.env.timing.suspicion)
	if out := s.release("z", 1); len(out) > 0 {
		t.Errorf("y is silent: want no grant, got %v", shows(out))
	}
	s.one(s.ask("y", Message{Type: MsgKeepAlive}), "y", MsgGrant)
}

func TestR2_NewRequestIsGrantedAtOnceWhenAllWaitersAreSuspected(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.request("y", 1, 20)
	s.n.Hint(s.now, Hint{HintDisconnected, "y"})
	s.release("x", 1)
	if got := s.n.Status(s.now).Queued; got != 1 {
		t.Errorf("%d requests are queued, want that of y", got)
	}
	if list := s.n.Report(s.now, lockL, "").List; len(list) != 1 || list[0].Granted != 0 || list[0].Queued != 1 {
		t.Errorf("the report has %+v, want one lock without a grant and with one waiter", list)
	}
	s.one(s.request("z", 1, 30), "z", MsgGrant)
	s.keepAlive("y")
	s.one(s.release("z", 1), "y", MsgGrant) // y was alive after all, and has kept its place.
}

// The operating system closes the connections of a process that dies, so the member need not wait
// for silence.
func TestR2_WaitersWithoutAConnectionArePassedOver(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.request("w", 1, 10)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	s.n.Hint(s.now, Hint{HintDisconnected, "w"})
	s.n.Hint(s.now, Hint{HintDisconnected, "y"})
	s.keepAlive("y") // y has reconnected.
	s.one(s.release("x", 1), "y", MsgGrant)
}

// A queued request moves to the front when its requester reports that it holds the lock.
func TestR2_QueuedRequestIsPromotedWhenItHolds(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	s.ask("z", Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 30, Holding: true})
	s.one(s.release("x", 1), "z", MsgGrant)
}

// A member ignores an ID that was released, or that is lower than a known ID of the same
// incarnation for the same lock.
func TestR3_EndedAndLowerIDsAreIgnored(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 5, 10)
	s.release("x", 5)
	if out := s.request("x", 5, 10); len(out) > 0 {
		t.Errorf("id 5 after its end: want silence, got %v", shows(out))
	}
	s.one(s.request("x", 6, 10), "x", MsgGrant)
	s.request("x", 8, 20)
	if m := s.one(s.request("x", 7, 10), "x", MsgGrant); m.ID.Counter != 8 {
		t.Errorf("id 7 after id 8: want to hear of id 8, got %v", show(&m))
	}
	// An ID must carry the incarnation of its sender.
	other := RequestID{Incarnation: Incarnation{Start: 77}, Counter: 1}
	if out := s.ask("y", Message{Type: MsgRequest, Lock: lockL, ID: other, RequestTime: 1}); len(out) > 0 {
		t.Errorf("an id of another incarnation: want silence, got %v", shows(out))
	}
}

// A Request is also ignored if its Release has overtaken it.
func TestR3_RequestAfterItsReleaseIsIgnored(t *testing.T) {
	s := newMember(t, nil)
	s.release("x", 3)
	if out := s.request("x", 3, 10); len(out) > 0 {
		t.Errorf("want silence, got %v", shows(out))
	}
}

// Ended IDs are remembered in two bounded generations, which rotate over time.
func TestR3_EndedIDsOfManyLocksAreBounded(t *testing.T) {
	s := newMember(t, nil)
	release := func(from, to int) {
		for i := from; i < to; i++ {
			m := Message{Type: MsgRelease, Sent: s.now, Lock: fmt.Sprint("other", i), ID: RequestID{s.inc("x"), 1}}
			s.n.Step(s.now, s.fill("x", m))
		}
	}
	release(0, 2*maxEnded)
	s.release("x", 9)
	release(2*maxEnded, 3*maxEnded)
	if out := s.request("x", 9, 10); len(out) > 0 { // This call also checks the bound.
		t.Errorf("want id 9 remembered while as many others as fit have ended, got %v", shows(out))
	}
}

// An ended ID is remembered for at least T/4 and for less than T/2, however quiet the session is. A
// wrong Release therefore blocks the request that it names for less than T/2.
func TestR3_EndedIDsAreForgotten(t *testing.T) {
	for _, pause := range []Duration{0, oneT / 8, oneT/4 - 1, oneT / 4, 3 * oneT / 8, oneT / 2} {
		for age, remembered := range map[Duration]bool{oneT / 4: true, oneT / 2: false} {
			s := newMember(t, nil)
			s.release("x", 8)
			s.now = s.now.Add(pause)
			s.release("x", 9)
			s.now = s.now.Add(age)
			if out := s.request("x", 9, 10); (len(out) == 0) != remembered {
				t.Errorf("pause %v, age %v: got %v, want remembered = %v", pause, age, shows(out), remembered)
			}
		}
	}
}

// A granted request gets the same Grant again, and a queued request gets Queued again.
func TestR4_RepeatedRequestGetsTheSameAnswer(t *testing.T) {
	s := newMember(t, nil)
	first := s.one(s.request("x", 1, 10), "x", MsgGrant)
	if again := s.one(s.request("x", 1, 10), "x", MsgGrant); again.Number != first.Number {
		t.Errorf("want grant number %d again, got %d", first.Number, again.Number)
	}
	holding := Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 30, Holding: true}
	s.request("y", 1, 20)
	s.ask("z", holding)
	// A late duplicate of a Request from before z held the lock must not cost z its place.
	if m := s.one(s.request("z", 1, 30), "z", MsgQueued); m.Ahead != 1 || m.Owner != "x" {
		t.Errorf("want z queued with 1 ahead behind x, got %d behind %s", m.Ahead, m.Owner)
	}
	s.one(s.release("x", 1), "z", MsgGrant)
}

// A higher ID from the same incarnation ends the earlier request, whether it is granted or queued.
// The head of the queue then gets the grant.
func TestR5_LaterIDEndsTheEarlierOne(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.request("y", 1, 20)
	out := s.request("x", 2, 30)
	s.one(out, "y", MsgGrant)
	s.one(out, "x", MsgQueued)
	// The superseding request competes for the grant like any other.
	out = s.request("y", 2, 40)
	s.one(out, "x", MsgGrant)
	s.request("y", 3, 25) // A queued request is superseded too.
	s.one(s.release("x", 2), "y", MsgGrant)
	if q := len(s.n.member.locks[lockL].queue); q != 0 {
		t.Errorf("want nobody left in the queue, got %d", q)
	}
}

// The superseding request may itself be the head of the queue.
func TestR5_LaterIDWithTheLowestTimestampIsGranted(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.request("y", 1, 20)
	out := s.request("x", 2, 10)
	s.one(out, "x", MsgGrant)
	s.none(out, "y", MsgGrant)
}

// A member repeats Inquire for as long as a waiting request has priority over the granted one.
func TestR6_InquireWhileALowerTimestampWaits(t *testing.T) {
	s := newMember(t, nil)
	granted := s.one(s.request("x", 1, 20), "x", MsgGrant)
	s.none(s.request("z", 1, 30), "x", MsgInquire)
	s.none(s.wait(s.n.env.timing.retry), "x", MsgInquire)
	if m := s.one(s.request("y", 1, 10), "x", MsgInquire); m.Number != granted.Number {
		t.Errorf("want an Inquire for grant %d, got %d", granted.Number, m.Number)
	}
	s.one(s.wait(s.n.env.timing.retry), "x", MsgInquire)
	s.release("y", 1)
	s.none(s.wait(2*s.n.env.timing.retry), "x", MsgInquire)
}

// A Yield with the current grant number queues the request again and passes the grant on. A Yield
// with any other number is ignored.
func TestR7_YieldCountsOnlyWithTheCurrentNumber(t *testing.T) {
	s := newMember(t, nil)
	yield := func(number uint64) []Message {
		return s.ask("x", Message{Type: MsgYield, Lock: lockL, ID: RequestID{Counter: 1}, Number: number})
	}
	first := s.one(s.request("x", 1, 20), "x", MsgGrant)
	s.request("y", 1, 10)
	if out := yield(first.Number + 1); len(out) > 0 {
		t.Errorf("a Yield of a grant that was never given: want silence, got %v", shows(out))
	}
	s.one(yield(first.Number), "y", MsgGrant)
	second := s.one(s.release("y", 1), "x", MsgGrant) // x has stayed in the queue.
	s.request("z", 1, 10)
	if out := yield(first.Number); len(out) > 0 {
		t.Errorf("a late Yield of the former grant: want silence, got %v", shows(out))
	}
	s.one(yield(second.Number), "z", MsgGrant)
}

// A Release ends its ID permanently, whether the request is granted or queued, and whatever the
// grant number is.
func TestR8_ReleaseEndsItsIDAndNoOther(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 2, 10)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	if out := s.release("x", 1); len(out) > 0 {
		t.Errorf("Release of an earlier id: want silence, got %v", shows(out))
	}
	s.release("y", 1) // y is queued.
	out := s.ask("x", Message{Type: MsgRelease, Lock: lockL, ID: RequestID{Counter: 2}, Number: 77})
	s.one(out, "z", MsgGrant)
	s.none(out, "y", MsgGrant)
	foreign := RequestID{Incarnation: Incarnation{Start: 1, Random: 1}, Counter: 1}
	if out := s.ask("z", Message{Type: MsgRelease, Lock: lockL, ID: foreign}); len(out) > 0 || s.n.member.locks[lockL] == nil {
		t.Errorf("Release of an id of another incarnation: want no effect, got %v", shows(out))
	}
}

// While a request waits, the member sends Validate to the owner of the grant every T/4, and also
// when a new request arrives.
func TestR9_ValidateWhileSomebodyWaits(t *testing.T) {
	s := newMember(t, nil)
	granted := s.one(s.request("x", 1, 10), "x", MsgGrant)
	s.none(s.wait(2*s.n.env.timing.retry), "x", MsgValidate)
	if m := s.one(s.request("y", 1, 20), "x", MsgValidate); m.Number != granted.Number {
		t.Errorf("want Validate of grant %d, got %d", granted.Number, m.Number)
	}
	s.none(s.wait(s.n.env.timing.retry-1), "x", MsgValidate)
	s.one(s.wait(1), "x", MsgValidate)
	s.release("y", 1)
	s.none(s.wait(2*s.n.env.timing.retry), "x", MsgValidate)
}

// A grant that passes to the head of a queue is also validated after T/4.
func TestR9_ValidateAfterAHandoff(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 10)
	s.request("y", 1, 20)
	s.request("z", 1, 30)
	s.wait(s.n.env.timing.retry / 2)
	s.release("x", 1)
	s.none(s.wait(s.n.env.timing.retry-1), "y", MsgValidate)
	s.one(s.wait(1), "y", MsgValidate)
}

// The reply "ended" frees the grant. Without a reply, only the session timeout frees it.
func TestR9_OnlyTheReplyEndedFreesTheGrant(t *testing.T) {
	s := newMember(t, nil)
	granted := s.one(s.request("x", 1, 10), "x", MsgGrant)
	s.request("y", 1, 20)
	for range 8 { // For 2T both nodes stay alive, but the Validates get no reply.
		s.none(s.wait(s.n.env.timing.retry), "y", MsgGrant)
		s.keepAlive("x", "y")
	}
	reply := Message{Type: MsgValidateReply, Lock: lockL, ID: RequestID{Counter: 1}, RequestTime: 10, Number: granted.Number, State: StateWaiting}
	s.none(s.ask("x", reply), "y", MsgGrant)
	if m := s.one(s.request("y", 1, 20), "y", MsgQueued); m.OwnerHolds {
		t.Error("want Queued that does not say that the owner holds")
	}
	reply.State, reply.Label, reply.Since = StateHolding, "job", 2*oneT
	s.none(s.ask("x", reply), "y", MsgGrant)
	if m := s.one(s.request("y", 1, 20), "y", MsgQueued); !m.OwnerHolds || m.Owner != "x" || m.Label != "job" || m.Since != 2*oneT {
		t.Errorf("want Queued that says that a job of x holds since 2 T, got %q %q %v since %d", m.Owner, m.Label, m.OwnerHolds, m.Since)
	}
	reply.ID.Counter, reply.State = 7, StateEnded
	s.none(s.ask("x", reply), "y", MsgGrant)
	reply.ID.Counter = 1
	s.one(s.ask("x", reply), "y", MsgGrant)
	if out := s.request("x", 1, 10); len(out) > 0 {
		t.Errorf("a Request of the id that is over: want silence, got %v", shows(out))
	}
}

// With three contenders, the yielded grant can go to a different node than the one that the Inquire
// named.
func TestR7_YieldIsAnsweredWithTheNewOwner(t *testing.T) {
	s := newMember(t, nil)
	granted := s.one(s.request("x", 1, 30), "x", MsgGrant)
	s.one(s.request("y", 1, 20), "x", MsgInquire)
	s.request("z", 1, 10)
	out := s.ask("x", Message{Type: MsgYield, Lock: lockL, ID: granted.ID, Number: granted.Number})
	if m := s.one(out, "x", MsgQueued); m.Owner != "z" || m.Ahead != 2 {
		t.Errorf("x hears of %q and %d before it, want z and 2", m.Owner, m.Ahead)
	}
}
