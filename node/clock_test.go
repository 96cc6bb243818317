package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// A timestamp is never behind one that the node has seen. It stays close to the wall time while the
// clocks agree.
func TestR31_TimestampsFollowThoseSeen(t *testing.T) {
	s := newClient(t, 3, nil)
	s.n.SetWallClock(s.now, 5_000_000)
	first := s.one(s.lock(1, CallOptions{}), "a", MsgRequest)
	if first.RequestTime < 5_000_000 || first.RequestTime > 5_000_100 {
		t.Errorf("want a timestamp close to the wall clock, got %d", first.RequestTime)
	}
	s.n.Cancel(s.now, 1)
	s.take()
	for i, m := range []Message{
		{Type: MsgKeepAliveAck, Timestamp: 9_000_000_000_000},
		{Type: MsgKeepAliveAck, RequestTime: 9_500_000_000_000},
	} {
		s.answer("a", m)
		call := CallID(10 + i)
		r := s.one(s.lock(call, CallOptions{}), "a", MsgRequest)
		if seen := max(m.Timestamp, m.RequestTime); r.RequestTime <= seen || r.Timestamp <= seen {
			t.Errorf("want a timestamp above %d, got %d, sent at %d", seen, r.RequestTime, r.Timestamp)
		}
		s.n.Cancel(s.now, call)
		s.take()
	}
	last := s.n.env.clock.highest
	s.n.SetWallClock(s.now, 5) // Set the wall clock back.
	if got := s.n.env.clock.nextTimestamp(s.n.env.now); got <= last {
		t.Errorf("want a timestamp above %d though the wall clock was set back, got %d", last, got)
	}
}

func TestR31_TimestampsHaveARange(t *testing.T) {
	for _, m := range []Message{
		{Timestamp: MaxTimestamp + 1},
		{Timestamp: -1},
		{RequestTime: MaxTimestamp + 1},
		{RequestTime: -MaxTimestamp - 1},
	} {
		s := newMember(t, nil)
		clock := s.n.env.clock.highest
		s.events = nil
		m.Type, m.Lock, m.ID.Counter = MsgRequest, lockL, 1
		if out := s.ask("x", m); len(out) > 0 || s.n.env.clock.highest != clock {
			t.Errorf("%+v: want it dropped, got %v", m, shows(out))
		}
		if len(s.events) != 1 || s.events[0].Type != EventDropped || s.events[0].Peer != "x" || s.events[0].Text == "" {
			t.Errorf("want to be told why, got %+v", s.events)
		}
	}
	s := newMember(t, nil)
	s.request("x", 1, MaxTimestamp)
	if ahead := int64(s.n.env.clock.nextTimestamp(s.n.env.now)) - int64(s.now); ahead != int64(year) {
		t.Errorf("want the clock to follow for a year, got %d ns", ahead)
	}
}

// A timestamp beyond the limit counts only as far as the limit at its arrival. Otherwise, a node
// that sends nothing for a while, such as a resting client, would then get ahead of all others.
func TestR31_TheLimitAppliesOnArrival(t *testing.T) {
	for _, m := range []Message{
		{Type: MsgKeepAliveAck, Timestamp: MaxTimestamp},
		{Type: MsgKeepAliveAck, RequestTime: MaxTimestamp},
	} {
		s := newClient(t, 3, nil)
		s.answer("a", m)
		want := s.n.env.clock.maxTimestamp(s.now) + 1
		if got := s.n.Timestamp(s.now.Add(16 * oneT)); got != want {
			t.Errorf("after %d and %d: the next timestamp is %d, want %d", m.Timestamp, m.RequestTime, got, want)
		}
	}
}

// turns makes all nodes compete for one lock for d, and counts how often each acquires it.
func (c *cluster) turns(d Duration) map[string]int {
	c.tb.Helper()
	turns, calls := map[string]int{}, map[string]CallID{}
	for end := c.now.Add(d); c.now < end; c.run(Millisecond) {
		for _, name := range c.names {
			if c.unlock(name, calls[name]) {
				turns[name]++
				delete(calls, name)
			}
			if _, waits := calls[name]; !waits {
				calls[name] = c.lock(name, lockL)
			}
		}
	}
	return turns
}

func (c *cluster) mustTakeTurns(what string) {
	c.tb.Helper()
	turns := c.turns(5 * oneT)
	least, most := 1<<30, 0
	for _, name := range c.names {
		least, most = min(least, turns[name]), max(most, turns[name])
	}
	if least < 20 || most > 2*least {
		c.tb.Errorf("%s: turns %v, want at least 20 for each, and at most twice as many for any other", what, turns)
	}
}

// A request with the highest possible timestamp advances the other clocks by at most a year, and
// the nodes keep taking turns.
func TestR31_OneMessageStopsNoClock(t *testing.T) {
	testsize.SkipUnlessFull(t)
	c := readyCluster(t, 7, nil)
	c.forge(Message{Type: MsgRequest, Lock: lockL, ID: RequestID{Counter: 1}, Timestamp: MaxTimestamp, RequestTime: MaxTimestamp})
	c.mustTakeTurns("after a request at 2^62")
	for name, n := range c.nodes {
		if ahead := Duration(int64(n.env.clock.highest) - int64(c.now)); ahead > year+oneT {
			t.Errorf("%s is %d s ahead, want at most a year", name, ahead/Second)
		}
	}
}

// Clients and a minority of members take their turns normally even if their wall clocks are wrong
// by decades.
func TestR31_ClocksDecadesOff(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const decades = 40 * int64(year)
	for what, off := range map[string]map[string]int64{
		"a and x boot in 1970":   {"a": -decades, "x": -decades},
		"a and x boot in 2066":   {"a": decades, "x": decades},
		"a in 1970, x in 2066":   {"a": -decades, "x": decades},
		"only x agrees with a":   {"a": decades},
		"a, b in 1970 and 2066":  {"a": -decades, "b": decades},
		"most members boot late": {"a": -decades, "b": -decades, "c": -decades},
	} {
		c := &cluster{
			tb: t, now: Instant(decades), members: letters(5), nodes: map[string]*Core{}, offset: map[string]Duration{},
			rate: map[string]int64{}, delay: Millisecond, events: map[string][]Event{}, walls: off,
		}
		for _, name := range c.members {
			c.start(name)
		}
		c.run(3 * oneT)
		c.start("x")
		c.mustTakeTurns(what)
	}
}

// A new client sends its request before it has learned the cluster's time. If its wall clock is
// behind, it must not jump the queue each time it starts.
func TestR31_NewClientsWaitTheirTurn(t *testing.T) {
	for _, behind := range []Duration{3600 * Second, 40 * year} {
		c := newCluster(t, 3, nil)
		c.now, c.walls = Instant(50*year), map[string]int64{"x": -int64(behind), "y": -int64(behind)}
		c.run(3 * oneT)
		c.start("x")
		held := c.lock("x", lockL)
		c.run(oneT / 10)
		waits, others := c.lock("a", lockL), 0
		for name, next := "x", "y"; c.event("a", EventAcquired, waits) == nil && others < 20; name, next = next, name {
			c.start(next)
			call := c.lock(next, lockL)
			c.run(oneT / 20)
			c.unlock(name, held)
			c.run(oneT / 20)
			c.nodes[name].Shutdown(c.clock(name))
			c.collect(name)
			held = call
			others++
		}
		if others > 2 {
			t.Errorf("%d s behind: %d clients that came later had the lock first, want at most 2", behind/Second, others)
		}
	}
}

// A delayed report of a member's wall clock does not cost a request its place. The request loses
// its place only if the members agree on a different time.
func TestR31_LateRepliesDoNotSetTheAgreedTime(t *testing.T) {
	s := newClient(t, 3, nil)
	s.lock(1, CallOptions{})
	first := s.id()
	s.waitWith(oneT, "a", "b", "c")
	for _, late := range []Duration{s.n.env.timing.staleAfter, 0} {
		for _, name := range []string{"a", "b"} {
			s.answer(name, Message{Type: MsgKeepAliveAck, Echo: s.now.Add(-late), Wall: Timestamp(9 * oneT)})
		}
		if kept := s.id() == first; kept != (late > 0) {
			t.Errorf("late by %d ms: the request kept its place: %v", late/Millisecond, kept)
		}
	}
}

// All members break ties between equal timestamps in the same way, and no node name is favored.
func TestR2_EqualTimestampsAreDecidedByChance(t *testing.T) {
	s, other := newMember(t, nil), newMember(t, nil)
	first := 0
	for id := range uint64(200) {
		granted := [2]string{}
		for i, m := range []*solo{s, other} {
			m.request("z", id+1, 1)
			for _, name := range [][]string{{"x", "y"}, {"y", "x"}}[i] {
				m.incs[name] = Incarnation{Start: 2, Random: uint64(name[0])}
				m.request(name, id+1, 5)
			}
			m.release("z", id+1)
			granted[i] = m.granted()
			m.release("x", id+1)
			m.release("y", id+1)
		}
		if granted[0] != granted[1] {
			t.Fatalf("id %d: one member prefers %q, another %q", id+1, granted[0], granted[1])
		}
		if granted[0] == "x" {
			first++
		}
	}
	if first < 70 || first > 130 {
		t.Errorf("x was first %d times of 200, want about half", first)
	}
}
