package sim

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// Scenario is a scripted run without randomness. It has either a standalone node, or a few clients
// and members. The clocks are exact, and the lease TTL is one second. A message
// takes one millisecond, and a write takes at most as long. All checkers apply.
type Scenario struct {
	Name  string
	Shows string

	mutant     string        // The deliberate bug that the scenario exposes, or empty.
	caughtBy   string        // The checker that catches the mutant.
	length     node.Duration // The length in lease TTLs.
	spares     int           // The number of spare hosts, which are switched off at first.
	fixed      bool          // The members have a fixed list instead of state directories.
	members    int           // The number of members, if it is not three.
	clients    int           // The number of clients, if it is not two.
	standalone bool          // The only member is a standalone node, so there are no clients.
	membership bool          // The scenario is long, and it concerns the members or the values.
	values     bool          // The scenario is one of valueScenarios.
	locks      int           // The number of locks, if there are several.
	limit      int           // The limit of the semaphore, if there is one.
	watched    bool          // Some node watches the lock.
	plays      func(*script)
}

// Scenarios returns all scenarios. The first ones teach the algorithm.
func Scenarios() []Scenario {
	return slices.Concat(Transcripts(), safetyScenarios(), livenessScenarios(), membershipScenarios(),
		restartScenarios(), speedScenarios(), valueScenarios(), kindScenarios(), earlyTokenScenarios())
}

// safetyScenarios returns the basic scenarios in which only one node may hold the lock.
func safetyScenarios() []Scenario {
	return []Scenario{
		{
			Name:   "handoff",
			Shows:  "two clients want the lock; the second one gets it when the first unlocks",
			length: 1,
			plays:  handoffToWaiter,
		},
		{
			Name:   "deadline",
			Shows:  "a partitioned holder loses the lock at its deadline, before another node acquires it",
			length: 3,
			plays:  holderIsPartitioned,
		},
		{
			Name:    "majority",
			Shows:   "no tree quorum of five members is connected; a majority grants the lock until the partition ends",
			length:  3,
			members: 5,
			plays:   majorityTakesOver,
		},
		{
			Name:   "token",
			Shows:  "a token commit counts the reply of a member that has restarted since",
			length: 6,
			plays:  tokenCommittedByPredecessor,
		},
		{
			Name:     "restarted",
			Shows:    "a holder loses the root, and switches to a leaf that has just restarted",
			length:   6,
			mutant:   "StartingGrantsHolder",
			caughtBy: "exclusion",
			plays:    holderMovesToRestarted,
		},
		{
			Name:     "old-claim",
			Shows:    "the Requests of a previous holder arrive late, and must not move the grant of the next one",
			length:   3,
			mutant:   "MovedForOldClaim",
			caughtBy: "spec",
			plays:    claimArrivesLate,
		},
		{
			Name:     "late-grant",
			Shows:    "a Grant arrives after its member has moved it, and must not count",
			length:   3,
			mutant:   "LateGrantCounts",
			caughtBy: "spec",
			plays:    movedGrantArrivesLate,
		},
	}
}

// livenessScenarios returns the basic scenarios in which a fault must not block the lock.
func livenessScenarios() []Scenario {
	return []Scenario{
		{
			Name:     "substitute",
			Shows:    "a substituted member also gets a Release",
			length:   1,
			mutant:   "NoReleaseOfReplaced",
			caughtBy: "leftover",
			plays:    substitutedKeepsGrant,
		},
		{
			Name:     "lostgrant",
			Shows:    "a waiter whose Grants are lost repeats its Request",
			length:   2,
			mutant:   "QueuedIsFinal",
			caughtBy: "driver",
			plays:    waiterMissesGrants,
		},
		{
			Name:     "deaf",
			Shows:    "a client that receives nothing stops renewing its grants",
			length:   5,
			mutant:   "NoSilence",
			caughtBy: "leftover",
			plays:    deafClientKeepsGrant,
		},
		{
			Name:     "flap",
			Shows:    "each member in turn is partitioned for longer than the lease TTL; the holder keeps the lock",
			length:   6,
			mutant:   "NoProbes",
			caughtBy: "driver",
			plays:    membersPartitionedInTurn,
		},
		{
			Name:     "crashloop",
			Shows:    "a client that crashes each time it waits is skipped",
			length:   1,
			mutant:   "DeadServed",
			caughtBy: "driver",
			plays:    waiterCrashes,
		},
		{
			Name:     "deadwaiter",
			Shows:    "the only waiter dies; a client that asks after the holder has unlocked waits for one round trip",
			length:   1,
			mutant:   "SuspectGranted",
			caughtBy: "driver",
			plays:    onlyWaiterDies,
		},
		{
			Name:     "detour",
			Shows:    "a leaf has granted the lock to a client that crashed; the next waiter uses the other leaf",
			length:   1,
			mutant:   "NoDetour",
			caughtBy: "driver",
			plays:    grantedCrashes,
		},
	}
}

// Mutant returns the name of the mutant that the scenario exposes, or the empty string.
func (sc *Scenario) Mutant() string { return sc.mutant }

// Options returns the options that run the scenario, with or without its mutant.
func (sc *Scenario) Options(mutated bool) Options {
	o := Options{
		Seed:        1,
		Members:     cmp.Or(sc.members, 3),
		Clients:     cmp.Or(sc.clients, 2),
		Directories: !sc.fixed,
		Locks:       max(1, sc.locks),
		TTL:         node.Second,
		Unrotated:   true,
		Net:         NetOptions{Delay: node.Millisecond},
		Disk:        DiskOptions{Write: node.Millisecond},
		Faulty:      sc.length * node.Second,
		Change:      ChangeOptions{Spares: sc.spares},
		scenario:    sc,
	}
	o.Kinds.Limit = sc.limit
	if sc.watched {
		o.Kinds.Watchers = 1
	}
	if sc.standalone {
		o.Members = 1
		o.Clients = 0
	}
	if sc.values {
		o.Values = ValueOptions{Use: 1, ClockError: node.Second}
	}
	if mutated {
		o.Mutant = sc.mutant
	}
	return o
}

// These constants number the nodes of a scenario. The middle member is the root of the tree.
const (
	leafA = iota
	root
	leafC
	firstClient
	secondClient
)

// scenarioNodes is the highest number of nodes in a scenario.
const scenarioNodes = 9

// These constants number the nodes of a scenario with five members. The root and its leaf lastOfFive
// are a tree quorum.
const (
	rootOfFive = 3 + iota
	lastOfFive
	firstClientOfFive
	secondClientOfFive
)

// ScenarioStart is the time by which the cluster has fully started.
const ScenarioStart = 3 * node.Second

// perform starts all nodes, founds their cluster, and plays the scenario.
func (s *sim) perform(sc *Scenario) {
	s.healed = true // Disable the random workload.
	for _, p := range s.procs {
		s.start(p)
	}
	if s.opt.hasMembership() {
		s.founders.call(s.procs[0], 2*s.opt.TTL)
	}
	script := &script{sim: s}
	sc.plays(script)
	script.expect(1000*sc.length, func() {
		for who, c := range script.made {
			if c != nil && c.acquired == 0 {
				s.fail("%s never had the lock", s.procs[who].name)
			}
		}
	})
	script.at(1000*sc.length, script.finishScenario)
}

// In handoffToWaiter, the second client requests the lock while the first one holds it.
func handoffToWaiter(s *script) {
	s.lock(100, firstClient)
	s.lock(300, secondClient)
	s.unlock(600, firstClient)
	s.unlock(900, secondClient)
}

// In holderIsPartitioned, the members free the holder's grants only after the holder has lost its
// lease.
func holderIsPartitioned(s *script) {
	s.lock(100, firstClient)
	for member := range firstClient {
		s.partition(300, 3000, firstClient, member)
	}
	s.lock(400, secondClient)
	s.unlock(2500, secondClient)
}

// In majorityTakesOver, the partition takes a path from the root to a leaf, which every tree quorum
// intersects. The members change their votes to the majority, and later back to the tree.
func majorityTakesOver(s *script) {
	s.lock(100, firstClientOfFive)
	s.token(150, firstClientOfFive)
	s.split(200, 1600, rootOfFive, lastOfFive)
	s.lock(300, secondClientOfFive)
	s.unlock(400, firstClientOfFive)
	s.token(1400, secondClientOfFive)
	s.holds(2900, secondClientOfFive)
}

// In holderMovesToRestarted, a holder loses the root and switches to a leaf that has just
// restarted. The leaf's earlier grant is still valid for another client, which lacks only the root.
// The root has restarted too, and its startup wait ends first.
func holderMovesToRestarted(s *script) {
	s.partition(400, 1125, firstClient, leafC) // The client uses the root and the other leaf.
	s.partition(400, 900, secondClient, leafA)
	s.partition(1600, 4000, secondClient, leafA)
	s.lock(700, firstClient)
	s.lock(720, secondClient)
	s.partition(755, 2400, firstClient, root) // The holder cannot reclaim its grant.
	s.restart(760, root)
	s.restart(1120, leafC)
	s.unlock(2500, firstClient)
	s.unlock(4500, secondClient)
}

// In tokenCommittedByPredecessor, a leaf accepts a token and restarts before the root accepts the
// same token. The commit counts the leaf's previous incarnation. The next holder commits at the two
// leaves, so only the ceiling of the restarted leaf makes its token higher.
func tokenCommittedByPredecessor(s *script) {
	s.partition(300, 1400, firstClient, leafC) // The client uses the root and the other leaf.
	s.lock(600, firstClient)
	s.blockOneWay(699, 970, firstClient, root)
	s.token(700, firstClient)
	s.restartWithClockBack(710, leafA, 24*3600*node.Second)
	s.unlock(1400, firstClient)
	s.partition(2200, 4000, secondClient, root)
	s.lock(2700, secondClient)
	s.token(2750, secondClient)
	s.unlock(2900, secondClient)
}

// In substitutedKeepsGrant, a client replaces a leaf of its quorum by another member while that
// leaf is unreachable. No message is lost afterwards, so no member may have a grant left after the
// last Unlock.
func substitutedKeepsGrant(s *script) {
	s.partition(0, 305, secondClient, leafC)
	s.lock(300, firstClient)
	s.lock(310, secondClient) // The second client uses the root and the other leaf.
	s.partition(450, 790, secondClient, leafA)
	s.unlock(800, firstClient)
	s.unlock(825, secondClient)
	s.expect(830, s.checkLeftover)
}

func waiterMissesGrants(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.lose(290, 310, func(m *node.Message) bool { return m.Type == node.MsgGrant })
	s.unlock(300, firstClient)
	s.holds(1000, secondClient)
	s.unlock(1100, secondClient)
}

// In deafClientKeepsGrant, the root misses a Release, and the client receives nothing from the root
// afterwards. The client's KeepAlives must not preserve the session and its grant forever.
func deafClientKeepsGrant(s *script) {
	s.lock(300, firstClient)
	s.blockOneWay(390, 410, firstClient, root)
	s.blockOneWay(390, 4900, root, firstClient)
	s.unlock(400, firstClient)
	s.expect(4000, s.checkLeftover)
}

// In membersPartitionedInTurn, two of the three members are connected at any time.
func membersPartitionedInTurn(s *script) {
	s.lock(100, firstClient)
	for i, member := range []int{leafA, root, leafC, root} {
		from := node.Duration(500 + 1100*i)
		for other := range s.procs {
			if other != member {
				s.partition(from, from+1100, member, other)
			}
		}
	}
	s.holds(5800, firstClient)
}

// In waiterCrashes, a supervisor restarts the crashing client at once.
func waiterCrashes(s *script) {
	s.lock(100, firstClient)
	s.lock(200, secondClient)
	s.restart(300, secondClient)
	s.lock(400, secondClient)
	s.restart(500, secondClient)
	s.lock(600, leafA)
	s.unlock(900, firstClient)
}

// In grantedCrashes, a client crashes with the grant of a leaf while it waits for the root.
func grantedCrashes(s *script) {
	s.lock(100, firstClient) // The first client uses the root and a leaf.
	s.partition(190, 310, secondClient, leafA)
	s.lock(200, secondClient)
	s.restart(300, secondClient)
	s.lock(600, leafC)
	s.unlock(900, firstClient)
}

// In onlyWaiterDies, the members know that the waiter is dead when the holder unlocks
// (olric-data/olric#253).
func onlyWaiterDies(s *script) {
	s.lockWith(100, firstClient, node.CallOptions{LongHold: true})
	s.lock(200, secondClient)
	s.restart(300, secondClient)
	s.unlock(400, firstClient)
	s.lock(450, firstClient)
	s.holds(453, firstClient)
}

// claimArrivesLate hides from m02 that client0 has unlocked, and that client1 holds the lock (R73).
func claimArrivesLate(s *script) {
	s.delay(100, 850, node.MsgRequest, firstClient, leafC)
	s.drop(100, 900, node.MsgRelease, firstClient, leafC)
	s.lockWith(100, firstClient, node.CallOptions{LongHold: true})
	s.unlock(400, firstClient)
	s.drop(400, 1000, node.MsgRequest, secondClient, leafA)
	s.lockWith(410, secondClient, node.CallOptions{LongHold: true})
	s.drop(411, 1000, node.MsgRequest, secondClient, leafC)
	s.drop(411, 1000, node.MsgValidateReply, secondClient, leafC)
	s.holds(1500, secondClient)
	s.unlock(1500, secondClient)
}

// movedGrantArrivesLate delays the Grant of m02 to client1 until client0 has had that grant (R73).
func movedGrantArrivesLate(s *script) {
	s.delay(100, 130, node.MsgRequest, firstClient, leafC)
	s.lockWith(100, firstClient, node.CallOptions{LongHold: true})
	s.drop(100, 1000, node.MsgRequest, secondClient, leafA)
	s.delay(100, 900, node.MsgGrant, leafC, secondClient)
	s.drop(100, 1000, node.MsgInquire, leafC, secondClient)
	s.lockWith(110, secondClient, node.CallOptions{LongHold: true})
	s.drop(111, 1000, node.MsgRequest, secondClient, leafC)
	s.unlock(850, firstClient)
	s.holds(1500, secondClient)
	s.unlock(1500, secondClient)
}
