package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
)

// Scenario is a run in which nothing comes by chance: it is written down. Three members and two
// clients go by clocks that run right, and one message takes T/1000. All checkers look on.
type Scenario struct {
	Name  string
	Shows string

	fault  mutant.Mutant // of the core, which the scenario makes visible; 0: none
	kind   string        // the checker that sees the fault
	length node.Duration // in T
	spares int           // more nodes, which may become members
	plays  func(*script)
}

// Scenarios returns all scenarios: first those that show how locks work.
func Scenarios() []Scenario {
	return slices.Concat([]Scenario{
		{Name: "handover", Shows: "two clients want the lock; the second one gets it when the first unlocks", length: 1, plays: handOver},
		{Name: "deadline", Shows: "a holder is cut off; it loses the lock at its deadline, and only then another gets it", length: 3, plays: holderIsCutOff},
		{
			Name: "restarted", Shows: "a holder loses the root, and goes over to a leaf that has just restarted", length: 6,
			fault: mutant.QuarantineHolding, kind: "exclusion", plays: holderMovesToRestarted,
		},
		{
			Name: "token", Shows: "a token is fixed by the answer of a member that has restarted since", length: 6,
			fault: mutant.HighWaterInQuarantine, kind: "tokens", plays: tokenFixedByFormer,
		},
		{
			Name: "substitute", Shows: "a member that was substituted gives its grant free", length: 1,
			fault: mutant.NoReleaseOfReplaced, kind: "leftover", plays: substitutedKeepsGrant,
		},
		{
			Name: "deaf", Shows: "a client that hears nothing does not keep its grants by talking", length: 5,
			fault: mutant.NoSilence, kind: "leftover", plays: deafClientKeepsGrant,
		},
		{
			Name: "flap", Shows: "one member after the other is cut off for more than T; the holder keeps the lock", length: 6,
			fault: mutant.NoProbes, kind: "driver", plays: membersCutInTurn,
		},
		{
			Name: "crashloop", Shows: "a client that crashes each time it waits is passed over", length: 1,
			fault: mutant.DeadServed, kind: "driver", plays: waiterCrashes,
		},
		{
			Name: "deadwaiter", Shows: "the only waiter dies; a client that asks after the holder has unlocked waits for one round trip", length: 1,
			fault: mutant.SuspectGranted, kind: "driver", plays: onlyWaiterDies,
		},
		{
			Name: "detour", Shows: "a leaf has granted the lock to a client that crashed; the next one goes by the other leaf", length: 1,
			fault: mutant.NoDetour, kind: "driver", plays: grantedCrashes,
		},
	}, listScenarios(), restartScenarios(), speedScenarios())
}

// Fault names the fault of the core that the scenario makes visible, empty when it shows none.
func (sc *Scenario) Fault() string {
	if sc.fault == 0 {
		return ""
	}
	return sc.fault.String()
}

// Options are those of a run of the scenario, with its fault or without.
func (sc *Scenario) Options(broken bool) Options {
	o := Options{
		Seed: 1, Members: 3, Clients: 2 + sc.spares, Locks: 1, TTL: node.Second, NoRotation: true, Net: NetOptions{Delay: node.Millisecond},
		Faulty: sc.length * node.Second, Change: ChangeOptions{Spares: sc.spares}, scenario: sc,
	}
	if broken && sc.fault != 0 {
		o.Mutants = mutant.Of(sc.fault)
	}
	return o
}

// The nodes of a scenario. Of three members the one in the middle is the root of the tree.
const (
	leafA = iota
	root
	leafC
	firstClient
	secondClient
	newA // spares
	newB
	inScenario
)

// script writes down what happens in a scenario. Its times are thousandths of T after ScenarioStart.
type script struct {
	*sim
	made [inScenario]*call // by node: its latest call
}

// ScenarioStart is when the members are out of quarantine, and all is known to all.
const ScenarioStart = 3 * node.Second

// perform starts all nodes, and plays the scenario.
func (s *sim) perform(sc *Scenario) {
	s.healed = true // nobody calls but the script
	for _, p := range s.procs {
		s.start(p)
	}
	script := &script{sim: s}
	sc.plays(script)
	script.at(1000*sc.length, func() {
		for who, c := range script.made {
			if c != nil && c.acquired == 0 {
				s.fail("%s never had the lock", s.procs[who].name)
			}
		}
		s.finished = true
	})
}

// at has f called at that time.
func (s *script) at(when node.Duration, f func()) {
	s.events.put(event{at: moment(ScenarioStart).add(when * s.opt.TTL / 1000), kind: eventDo, do: f})
}

// lock has a node ask for the lock; it holds it until unlock.
func (s *script) lock(when node.Duration, who int) { s.lockWith(when, who, node.CallOptions{}) }

func (s *script) lockWith(when node.Duration, who int, opt node.CallOptions) {
	s.at(when, func() {
		p := s.procs[who]
		p.slots = append(p.slots, slot{last: true})
		c := s.callers.newCall(p, len(p.slots)-1, lockName(0))
		c.scripted, c.livesOn = true, s.opt.Restart.LivesOn > 0
		s.made[who] = c
		s.callers.ask(c, opt)
	})
}

func (s *script) unlock(when node.Duration, who int) {
	s.at(when, func() { s.sim.callers.unlock(s.made[who]) })
}

// holds says that a node must have the lock at that time.
func (s *script) holds(when node.Duration, who int) {
	s.at(when, func() {
		if c := s.made[who]; !c.holds || s.callers.calls[c.id] != c {
			s.fail("%s has not got the lock", s.procs[who].name)
		}
	})
}

func (s *script) token(when node.Duration, who int) {
	s.at(when, func() { s.callers.wantToken(s.made[who]) })
}

// cut cuts one way, or both, from one moment to another.
func (s *script) cut(from, to node.Duration, a, b int, both bool) {
	s.at(from, func() {
		s.sim.faults.cutFor((to-from)*s.opt.TTL/1000, func(x, y *process) bool {
			return x == s.procs[a] && y == s.procs[b] || both && x == s.procs[b] && y == s.procs[a]
		})
	})
}

// restart has a process lose its memory, and its wall clock be set back.
func (s *script) restart(when node.Duration, who int, back node.Duration) {
	s.at(when, func() {
		p := s.procs[who]
		s.stop(p, "CRASHES")
		s.made[who] = nil
		p.wallOff -= back
		s.start(p)
	})
}

// The second client asks while the first one holds.
func handOver(s *script) {
	s.lock(100, firstClient)
	s.lock(300, secondClient)
	s.unlock(600, firstClient)
	s.unlock(900, secondClient)
}

// Nobody hears from the holder any more, so its members free their grants, later than it has
// given up the lock.
func holderIsCutOff(s *script) {
	s.lock(100, firstClient)
	for member := range firstClient {
		s.cut(300, 3000, firstClient, member, true)
	}
	s.lock(400, secondClient)
	s.unlock(2500, secondClient)
}

// A holder loses the root and goes over to a leaf that has just restarted. What the leaf
// granted before still counts for another client, which needs only the root, whose
// quarantine is over first.
func holderMovesToRestarted(s *script) {
	s.cut(400, 1125, firstClient, leafC, true) // so it has the root and the other leaf
	s.cut(400, 900, secondClient, leafA, true)
	s.cut(1600, 4000, secondClient, leafA, true)
	s.lock(700, firstClient)
	s.lock(720, secondClient)
	s.restart(760, root, 0)
	s.restart(1120, leafC, 0)
	s.unlock(2500, firstClient)
	s.unlock(4500, secondClient)
}

// A leaf takes a token, restarts, and reads the floors of the others before the root has
// taken the same token, which is fixed by the answer of the former incarnation. The next
// holder commits at the two leaves.
func tokenFixedByFormer(s *script) {
	s.cut(300, 1400, firstClient, leafC, true) // so it has the root and the other leaf
	s.lock(600, firstClient)
	s.cut(699, 970, firstClient, root, false)
	s.token(700, firstClient)
	s.restart(710, leafA, 24*3600*node.Second)
	s.unlock(1400, firstClient)
	s.cut(2200, 4000, secondClient, root, true)
	s.lock(2700, secondClient)
	s.token(2750, secondClient)
	s.unlock(2900, secondClient)
}

// A leaf is asked, does not answer for a while, and is substituted. No message is lost
// after that, so no member may keep anything once all is given back.
func substitutedKeepsGrant(s *script) {
	s.cut(0, 305, secondClient, leafC, true)
	s.lock(300, firstClient)
	s.lock(310, secondClient) // from the root and the other leaf
	s.cut(450, 790, secondClient, leafA, true)
	s.unlock(800, firstClient)
	s.unlock(815, secondClient)
	s.at(820, func() { s.checkLeftover() })
}

// The root does not hear that a client has unlocked, and the client hears nothing of the root
// from then on. Its KeepAlives must not keep the session, and with it the grant, for ever.
func deafClientKeepsGrant(s *script) {
	s.lock(300, firstClient)
	s.cut(390, 410, firstClient, root, false)
	s.cut(390, 4900, root, firstClient, false)
	s.unlock(400, firstClient)
	s.at(4000, func() { s.checkLeftover() })
}

// At each moment two of three members are connected.
func membersCutInTurn(s *script) {
	s.lock(100, firstClient)
	for i, member := range []int{leafA, root, leafC, root} {
		from := node.Duration(500 + 1100*i)
		for other := range s.procs {
			if other != member {
				s.cut(from, from+1100, member, other, true)
			}
		}
	}
	s.holds(5800, firstClient)
}

// A supervisor starts the client again at once.
func waiterCrashes(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.restart(300, secondClient, 0)
	s.lock(400, secondClient)
	s.restart(500, secondClient, 0)
	s.lock(600, leafA)
	s.unlock(900, firstClient)
}

// The client gets the grant of a leaf, and waits for that of the root.
func grantedCrashes(s *script) {
	s.lock(100, firstClient) // by the root and a leaf
	s.cut(190, 310, secondClient, leafA, true)
	s.lock(200, secondClient)
	s.restart(300, secondClient, 0)
	s.lock(600, leafC)
	s.unlock(900, firstClient)
}

// The members know that the waiter is dead when the holder unlocks (olric-data/olric#253).
func onlyWaiterDies(s *script) {
	s.lockWith(100, firstClient, node.CallOptions{LongHold: true})
	s.lock(200, secondClient)
	s.restart(300, secondClient, 0)
	s.unlock(400, firstClient)
	s.lock(450, firstClient)
	s.holds(453, firstClient)
}
