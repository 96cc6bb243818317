package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// listsOf reads lists such as "abd abc": each letter is a member.
func listsOf(text string) *Lists {
	ls := &Lists{}
	for list := range strings.FieldsSeq(text) {
		ls.Names = append(ls.Names, strings.Split(list, ""))
	}
	return ls
}

// naming returns a message that names these lists, and spells them.
func naming(lists string, m Message) Message {
	m.Lists = listsOf(lists)
	m.List = m.Lists.hash()
	return m
}

// settled has members answer that are past their youth, and know their floors.
func (s *solo) settled(lists string, names ...string) {
	s.tb.Helper()
	for _, name := range names {
		s.answer(name, naming(lists, Message{Type: MsgKeepAliveAck, HighWaterKnown: true}))
	}
}

func (s *solo) setMembers(list string) {
	s.tb.Helper()
	if err := s.n.SetMembers(s.now, strings.Split(list, ""), nil); err != nil {
		s.tb.Fatal(err)
	}
	s.take()
}

func (s *solo) wantNamed(lists string) {
	s.tb.Helper()
	if want := listsOf(lists); s.n.list != want.hash() {
		s.tb.Errorf("it names %v, want %v", s.n.spelled, want)
	}
}

func TestR37_ListsAreSpelledOnlyForWhoMayNotKnowThem(t *testing.T) {
	s := newMember(t, nil)
	old := s.n.list
	if m := s.one(s.request("x", 1, 1), "x", MsgGrant); m.Lists != nil || m.Young {
		t.Errorf("under one list: lists %v, young %v, want neither", m.Lists, m.Young)
	}
	s.setMembers("abd")
	if m := s.one(s.request("x", 1, 1), "x", MsgGrant); m.Lists != nil || !m.Young || m.List != listsOf("abd abc").hash() {
		t.Errorf("lists %v, young %v, want it young, and only the hash of both lists", m.Lists, m.Young)
	}
	for hash, spelled := range map[uint64]bool{old: true, s.n.list: false} {
		s.ask("x", Message{Type: MsgKeepAlive, List: hash})
		if m := s.one(s.all, "x", MsgKeepAliveAck); (m.Lists != nil) != spelled {
			t.Errorf("lists %v, want them spelled: %v", m.Lists, spelled)
		}
	}
}

func TestR38_AnAnswerWithAnUnknownHashRenewsNothing(t *testing.T) {
	s := newSolo(t, "x", 3, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 1)
	s.answer("b", Message{Type: MsgGrant, Lock: "L", ID: s.id(), Number: 1, List: listsOf("ab abc").hash()})
	if s.one(s.all, "b", MsgKeepAlive); s.acquired(1) {
		t.Error("want no lock before the lists are known")
	}
	if s.settled("ab abc", "b"); !s.acquired(1) {
		t.Error("want the lock once they are, without asking again")
	}
}

func TestR38_AHolderNeedsAllListsThatItsMembersName(t *testing.T) {
	for _, newcomersGrant := range []bool{false, true} {
		s := newHolder(t)
		s.settled("ade abc", "a")
		if m := s.one(s.out, "d", MsgRequest); !m.Holding {
			t.Error("want the new members asked at once, by a holder")
		}
		for i := range 16 {
			s.wait(oneT / 8)
			s.settled("ade abc", "a", "b")
			if newcomersGrant {
				s.answer("d", naming("ade abc", Message{Type: MsgGrant, Lock: "L", ID: s.id(), Number: 1}))
			}
			if want := !newcomersGrant && i >= 7; s.lost(1) != want { // earlier answers count for 0.9 T
				t.Fatalf("after %d/8 T, newcomers grant: %v: lost %v, want %v", i+1, newcomersGrant, !want, want)
			}
		}
	}
}

// A member that leaves all lists and comes back must not bring a grant back that was yielded to it.
func TestR38_ListsAreForgottenAndYieldsAreNot(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	s.grant("a", 7)
	id := s.id()
	s.answer("a", Message{Type: MsgInquire, Lock: "L", ID: id, Number: 7})
	for range 80 {
		s.wait(oneT / 32)
		s.settled("bc", "b", "c")
	}
	if len(s.n.lists) != 1 || len(s.n.peers) != 2 || s.id() != id {
		t.Fatalf("it knows %v, want bc alone, and the same request", s.n.spell(anyLists))
	}
	s.settled("abc", "b", "c")
	s.grant("b", 1)
	if s.one(s.grant("a", 7), "a", MsgYield); s.acquired(1) {
		t.Error("want no lock by a grant that was yielded")
	}
}

func TestR39_WhoTakesUpWhichList(t *testing.T) {
	for _, test := range []struct {
		name, from, lists, want string
		young, starts           bool
	}{
		{name: "of a member", from: "a", lists: "abd", want: "abc abd"},
		{name: "only its own one", from: "a", lists: "abd ade", want: "abc abd"},
		{name: "not with a list in common", from: "a", lists: "abd abc", want: "abc"},
		{name: "not of a young one", from: "a", lists: "abd", young: true, want: "abc"},
		{name: "unless both are", from: "a", lists: "abd", young: true, starts: true, want: "abc abd"},
		{name: "not of a client", from: "a", lists: "bcd", want: "abc"},
		{name: "of one that is not on its list", from: "d", lists: "abd", want: "abc abd"},
	} {
		for _, refused := range []bool{false, true} {
			t.Run(test.name, func(t *testing.T) {
				s := newSolo(t, "b", 3, nil)
				if !test.starts {
					s.wait(2 * oneT)
				}
				m := s.fill(test.from, naming(test.lists, Message{Type: MsgKeepAlive, Young: test.young}))
				if refused {
					m.Fingerprint++
				}
				s.n.Step(s.now, m)
				s.wantNamed(test.want)
			})
		}
	}
}

// Beside a majority with its own list, a member waits for the other one to have had its turn.
func TestR39_WhoGoesFirst(t *testing.T) {
	s := newMember(t, nil)
	s.setMembers("abc")
	s.ask("d", naming("abd", Message{Type: MsgKeepAlive}))
	s.settled("abd", "a")
	s.wantNamed("abc")
	s.wait(s.n.timing.replyTimeout)
	s.settled("abd", "a")
	s.wantNamed("abc abd")
}

func TestR39_WithoutRoomAMemberRefuses(t *testing.T) {
	s := newMember(t, nil)
	for i := range MaxLists {
		s.one(s.request("x", 1, 1), "x", MsgGrant)
		s.wait(s.n.timing.replyTimeout)
		s.settled(fmt.Sprintf("a%c", 'd'+i), "a")
	}
	if m := s.one(s.request("x", 1, 1), "x", MsgNotReady); m.Reason != ReasonLists {
		t.Errorf("refused for %v, want %v", m.Reason, ReasonLists)
	}
	s.wait(s.n.timing.sessionTimeout)
	s.one(s.request("x", 1, 1), "x", MsgGrant)
}

func TestR40_WhoHasLeft(t *testing.T) {
	ack, client := Message{Type: MsgKeepAliveAck, HighWaterKnown: true}, Message{Type: MsgNotReady, Reason: ReasonNotMember}
	for name, test := range map[string]struct {
		from, want string
		m          Message
	}{
		"with the new list":     {"a", "abd", naming("abd abc", ack)},
		"with the old one":      {"ac", "abd abc", naming("abc abd", ack)},
		"with a third one":      {"a", "abd abc", naming("abe abc", ack)},
		"not of the old one":    {"d", "abd abc", naming("abd abc", ack)},
		"young":                 {"a", "abd abc", naming("abd abc", Message{Type: MsgKeepAliveAck, HighWaterKnown: true, Young: true})},
		"without floors":        {"a", "abd abc", naming("abd abc", Message{Type: MsgKeepAliveAck})},
		"long ago":              {"a", "abd abc", naming("abd abc", Message{Type: MsgKeepAliveAck, HighWaterKnown: true, Echo: 2_000_000})},
		"one client":            {"c", "abd abc", client},
		"all others as clients": {"ac", "abd", client},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMember(t, nil)
			s.setMembers("abd")
			s.wait(s.n.timing.quarantine)
			for from := range strings.SplitSeq(test.from, "") {
				s.answer(from, test.m)
			}
			s.wantNamed(test.want)
		})
	}
}

func TestR41_FloorsOutliveTheirList(t *testing.T) {
	for _, mark := range []uint64{1 << 50, 0} {
		s := newMember(t, nil)
		s.setMembers("abd")
		s.wait(s.n.timing.quarantine)
		s.answer("a", naming("abd abc", Message{Type: MsgKeepAliveAck, HighWaterKnown: true, HighWater: mark}))
		if got, want := s.n.highWater.of("L"), max(mark, uint64(s.now)/1000); got != want {
			t.Errorf("floor %d, want %d: that of who has left, or the wall clock", got, want)
		}
	}
}

func TestR41_DeadMembersOfAnOldListAreGivenUpOn(t *testing.T) {
	s := newSolo(t, "b", 3, func(c *Config) { c.PersistentState.Lists = *listsOf("abd") })
	s.wait(s.n.timing.quarantine)
	for _, name := range []string{"a", "c"} {
		s.answer(name, Message{Type: MsgHighWater, Round: 1, HighWaterKnown: name == "a"})
	}
	if s.wait(4*oneT - 1); s.n.highWater.known {
		t.Error("want it to wait 4T for d")
	}
	if s.wait(1); !s.n.highWater.known {
		t.Error("want the floors known after 4T")
	}
}

func TestR42_TheRecordHasOwnListsOnly(t *testing.T) {
	s := newMember(t, nil)
	s.settled("abe", "a")
	before, err := s.n.PersistentStateWith([]string{"d", "b", "a"}, nil)
	s.setMembers("abd")
	record := s.n.PersistentState()
	if want := listsOf("abd abc"); err != nil || before.Lists.hash() != want.hash() || record.Lists.hash() != want.hash() {
		t.Errorf("recorded %v before (%v) and %v after, want %v", &before.Lists, err, &record.Lists, want)
	}
	newSolo(t, "b", 4, func(c *Config) { c.PersistentState = record }).wantNamed("abcd abd abc")
}

func TestR43_AMemberKeepsItsGrantsAndItsFormerList(t *testing.T) {
	s := newMember(t, nil)
	s.request("x", 1, 1)
	s.setMembers("abd")
	s.one(s.request("y", 1, 2), "y", MsgQueued)
	s.wait(s.n.timing.quarantine - 1)
	s.settled("abd abc", "a")
	s.wantNamed("abd abc")
	if err := s.n.SetMembers(s.now, []string{"a", "d"}, nil); err == nil {
		t.Error("want an error for a list that leaves it out")
	}
	var err error
	for i := 0; err == nil; i++ {
		err = s.n.SetMembers(s.now, []string{"a", "b", fmt.Sprint(i)}, nil)
	}
	if len(s.n.lists) != MaxLists/2 {
		t.Errorf("it took %d lists in a row, want %d", len(s.n.lists), MaxLists/2)
	}
}

func TestR44_AClientTellsWhatMembersSaidAndNoHearsay(t *testing.T) {
	s := newClient(t, 3, nil)
	s.wait(oneT)
	s.settled("ade", "a")
	s.answer("b", naming("fg", Message{Type: MsgNotReady, Reason: ReasonNotMember}))
	s.one(s.all, "f", MsgKeepAlive)
	if m := s.one(s.ask("y", Message{Type: MsgKeepAlive}), "y", MsgNotReady); m.Lists.String() != "[[a d e]]" {
		t.Errorf("it tells %v, want ade", m.Lists)
	}
}

func TestR45_TheQuarantineLastsByTheLongestT(t *testing.T) {
	recorded := newSolo(t, "b", 3, func(c *Config) { c.PersistentState.Quarantine = 5 * oneT })
	recorded.wait(2 * oneT)
	heard := newSolo(t, "b", 3, nil)
	heard.wait(2 * oneT)
	m := heard.fill("x", Message{Type: MsgKeepAlive, Quarantine: 5 * oneT})
	m.Fingerprint++
	heard.n.Step(heard.now, m)
	for s, long := range map[*solo]Duration{recorded: 5 * oneT, heard: heard.n.timing.quarantine} {
		s.wait(3*oneT - 1)
		s.one(s.request("y", 1, 1), "y", MsgNotReady)
		during := s.n.PersistentState().Quarantine
		s.wait(1)
		s.one(s.request("y", 1, 1), "y", MsgGrant)
		if got, want := []Duration{during, s.n.PersistentState().Quarantine}, []Duration{long, s.n.timing.quarantine}; !slices.Equal(got, want) {
			t.Errorf("recorded %v, want %v", got, want)
		}
	}
}

func TestR45_AMemberWithARecordGoesOnGranting(t *testing.T) {
	s := newMember(t, func(c *Config) { c.PersistentState.Quarantine = oneT })
	m := s.fill("x", Message{Type: MsgKeepAlive, Quarantine: 5 * oneT})
	m.Fingerprint++
	s.n.Step(s.now, m)
	s.one(s.request("y", 1, 1), "y", MsgGrant)
}

func TestR41_NewMembersJoinBesideADeadOne(t *testing.T) {
	for lists, want := range map[string]bool{"abc": true, "abcde abc": false} {
		s := newSolo(t, "d", 5, nil)
		s.settled("abc", "a")
		s.wait(s.n.timing.quarantine)
		for _, name := range []string{"a", "c"} {
			s.answer(name, naming(lists, Message{Type: MsgHighWater, Round: 1, HighWaterKnown: true}))
		}
		if s.n.highWater.known != want {
			t.Errorf("a and c name %s: floors known %v, want %v", lists, !want, want)
		}
	}
}

func TestR45_AFormerMemberIsYoungByItsFormerT(t *testing.T) {
	s := newSolo(t, "x", 3, func(c *Config) { c.PersistentState.Quarantine = 5 * oneT })
	s.wait(5*oneT - 1)
	if !s.one(s.ask("a", Message{Type: MsgKeepAlive}), "a", MsgNotReady).Young {
		t.Error("want it young: what it granted as a member may still count")
	}
}
