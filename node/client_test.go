package node

import (
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant"
)

// Each kind of action is tried on a member's request and on another client's.
func TestR35_ClientCannotActOnOtherNodes(t *testing.T) {
	for _, node := range []string{"b", "x"} {
		c := clusterWithClients(t)
		all := c.contenders(node, "c", node)
		force := c.stepDown(all[0], "")
		force.Kind = ActionForce
		for _, a := range []Action{force, c.stepDown(all[0], ""), c.promotion(all[2])} {
			a.Lock, a.Time = lockL, c.nodes["y"].Timestamp(c.clock("y"))
			c.nodes["y"].Act(c.clock("y"), 1, &a)
			c.collect("y")
			c.run(oneT / 2)
		}
		if c.event(node, EventLost, all[0].call) != nil || c.event(node, EventStepDown, all[0].call) != nil {
			t.Fatalf("a client has ended the lease of %s, or has asked it to step down", node)
		}
		c.mustPassTo(all[0], all[1])
	}
}

func TestR35_OnlyTheRoleDecidesWhoMayAct(t *testing.T) {
	for _, test := range []struct {
		role, name  string
		durable     bool
		directory   uint64
		wantReplies int
	}{
		{"voter of a fixed list", "a", false, 0, 1},
		{"client of a fixed list", "x", false, 0, 0},
		{"voter", "a", true, 0, 1},
		{"learner or former member", "x", true, 99, 1},
		{"client", "x", true, 0, 0},
	} {
		s := newSolo(t, "b", 3, func(c *Config) {
			if test.durable {
				c.PersistentState = voterState("b", configuration(1, "abc"))
			}
		})
		force := Message{Type: MsgAction, Action: ActionForce, Lock: lockL, Holder: "b", ID: RequestID{s.n.env.inc, 9}, Directory: test.directory}
		if got := len(to(s.ask(test.name, force), test.name, MsgActionReply)); got != test.wantReplies {
			t.Errorf("%s: got %d replies, want %d", test.role, got, test.wantReplies)
		}
	}
}

// A client copies the ID of a member's request, and an operator then forces the client's request.
func TestR35_ActionNeedsTheNameOfItsNode(t *testing.T) {
	for _, holder := range []string{"a", "b"} {
		c := clusterWithClients(t)
		call := c.contenders(holder)[0].call
		c.force("a", 1, "x", c.requestID(holder), call)
		c.run(oneT / 2)
		if c.event(holder, EventLost, call) != nil {
			t.Errorf("a Force for x has ended the lease of %s", holder)
		}
	}
}

func TestR36_ClientsCannotUseUpTheLimitsOfMembers(t *testing.T) {
	s := newMember(t, nil)
	inspect := Message{Type: MsgInspect, Round: 1}
	force := Message{Type: MsgAction, Action: ActionForce, Lock: lockL, Holder: "b", ID: RequestID{s.n.env.inc, 9}}
	relayed := Message{Type: MsgRelayed, Lock: lockL, Origin: "y"}
	for i := range 2 * totalRateFactor {
		s.incs["x"] = Incarnation{Start: int64(10 + i), Random: 1}
		if i > 0 { // The first incarnation has no session.
			s.keepAlive("x")
		}
		for range 2 * inspectsPerSecond {
			s.ask("x", inspect)
			s.ask("x", force)
			s.ask("x", relayed)
		}
	}
	s.one(s.ask("a", inspect), "a", MsgInspection)
	s.one(s.ask("a", force), "a", MsgActionReply)
}

// flood is one way in which clients try to pass their limits.
type flood struct {
	variant          string
	names, processes int
	lock             func(i int) string
	want             int // The number of requests that the member admits, as a multiple of Limits.Calls.
}

func floods() []flood {
	plain := func(i int) string { return fmt.Sprint(i) }
	return []flood{
		{"locks", 1, 1, plain, 2},
		{"shares", 1, 1, func(i int) string { return LockName{lockS, RoleShare, 1 + i}.Encode() }, 2},
		{"slots", 1, 1, func(i int) string { return slotName(fmt.Sprint(i/MaxSlots), 1+i%MaxSlots) }, 2},
		{"turns", 1, 1, func(i int) string { return LockName{fmt.Sprint(i), RoleTurn, 0}.Encode() }, 2},
		{"incarnations", 1, 20, plain, 2 * callsPerClient},
		{"one full queue", 1, 20, func(int) string { return "Q" }, 2 * callsPerClient},
		{"names", 20, 1, plain, 2 * callsOfAllClients},
	}
}

// send sends 300 requests that claim to hold their locks, and returns how many the member keeps.
func (f flood) send(s *solo) (kept int) {
	for i := range 300 {
		name := fmt.Sprint("x", i%f.names)
		s.incs[name] = Incarnation{Start: int64(10 + i*f.processes/300), Random: 1}
		s.ask(name, Message{Type: MsgRequest, Lock: f.lock(i), ID: RequestID{Counter: uint64(1 + i)}, Holding: true})
	}
	for _, session := range s.n.member.sessions.byKey {
		kept += len(session.requests)
	}
	return kept
}

func TestR32_ClientThatClaimsToHoldIsBounded(t *testing.T) {
	const calls = 3
	limits := func(c *Config) { c.Limits = Limits{Calls: calls, Locks: 100, Queue: 1} }
	for _, f := range floods() {
		s := newMember(t, limits)
		if got := f.send(s); got != f.want*calls {
			t.Errorf("%s: the member keeps %d requests, want %d", f.variant, got, f.want*calls)
		}
		s.one(s.request("a", 1, 1), "a", MsgGrant)
		if f.names == 1 {
			s.one(s.ask("y", Message{Type: MsgRequest, Lock: lockM, ID: RequestID{Counter: 1}}), "y", MsgGrant)
		}
		s.wait(s.n.env.timing.sessionTimeout)
		s.one(s.request("x0", 999, 1), "x0", MsgGrant) // The room returns when the sessions end.
		if mutant.Instrumented() {
			mutated := newMember(t, func(c *Config) { limits(c); mutant.Enable(c, "HoldingUnbounded") })
			if f.send(mutated) == f.want*calls {
				t.Errorf("%s does not catch the mutant", f.variant)
			}
		}
	}
}

// A client has crashed at its limit. Its next process reaches its own limit, half with requests
// that it has since released in vain, and still gets a further grant for each lock that it holds.
func TestR32_HoldersOfAClientFitBesideItsPredecessor(t *testing.T) {
	const calls = 3
	s := newMember(t, func(c *Config) { c.Limits.Calls = calls })
	for _, holding := range []bool{false, true} {
		for process := range int64(2) {
			s.incs["x"] = Incarnation{Start: 10 + process, Random: 1}
			s.ask("x", Message{Type: MsgKeepAlive, Echo: s.now})
			for i := range calls {
				m := Message{Type: MsgRequest, Lock: fmt.Sprint(holding, process, i), ID: RequestID{Counter: 1}, Holding: holding}
				s.one(s.ask("x", m), "x", MsgGrant)
			}
		}
	}
}

func TestR32_WatchesEndWithTheirSession(t *testing.T) {
	s := newMember(t, nil)
	for i := range 3 * maxIncarnations {
		s.incs["x"] = Incarnation{Start: int64(10 + i), Random: 1}
		s.keepAlive("x")
		s.one(s.ask("x", Message{Type: MsgWatch, Lock: fmt.Sprint(i)}), "x", MsgWatchReply)
		if got := len(s.n.member.watchTable.watched); got > maxIncarnations {
			t.Fatalf("%d locks are watched by at most %d sessions with one watch each", got, maxIncarnations)
		}
	}
}

func TestR32_WatchesOfAllClientsHaveALimit(t *testing.T) {
	s := newMember(t, nil)
	for i := range maxWatchers + MaxWatches { // Step skips the invariants, which take too long here.
		name := fmt.Sprint("x", i/MaxWatches)
		s.n.Step(s.now, s.fill(name, Message{Type: MsgKeepAlive}))
		s.n.Step(s.now, s.fill(name, Message{Type: MsgWatch, Lock: fmt.Sprint(i)}))
		s.n.TakeOutput()
	}
	if got := len(s.n.member.watchTable.watched); got != maxWatchers {
		t.Errorf("%d locks are watched, want %d", got, maxWatchers)
	}
	s.keepAlive("a")
	s.one(s.ask("a", Message{Type: MsgWatch, Lock: lockL}), "a", MsgWatchReply)
}

func TestR32_SharesOfOneLockHaveALimitForClients(t *testing.T) {
	s := newMember(t, nil)
	share := func(i int) Message {
		return Message{Type: MsgRequest, Lock: LockName{lockL, RoleShare, 1 + i%MaxShares}.Encode(), ID: RequestID{s.inc("x"), 1}, Holding: true}
	}
	for i := range 3 * maxRequestsPerLock {
		s.n.Step(s.now, s.fill(fmt.Sprint("x", i/MaxShares), share(i)))
		s.n.TakeOutput()
	}
	if got := s.n.member.requestsFor(lockL); got != 2*maxRequestsPerLock {
		t.Errorf("the lock has %d requests, want %d", got, 2*maxRequestsPerLock)
	}
}
