package node

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

// emptyCluster starts n nodes with empty state directories, and turns founding on at "a".
func emptyCluster(tb testing.TB, n int) *cluster {
	tb.Helper()
	return emptyClusterWith(tb, n, nil)
}

// emptyClusterWith is like emptyCluster, and lets change alter the configuration of each node.
func emptyClusterWith(tb testing.TB, n int, change func(*Config)) *cluster {
	tb.Helper()
	c := newCluster(tb, 0, change)
	c.disks = map[string]*PersistentState{}
	for _, name := range letters(n) {
		c.join(name, letters(n))
	}
	c.setFounding(true, "a")
	return c
}

// durableCluster returns a cluster of n settled voters with state directories.
func durableCluster(tb testing.TB, n int) *cluster {
	tb.Helper()
	c := emptyCluster(tb, n)
	c.run(2 * oneT)
	c.wantVoters(strings.Join(letters(n), ""), letters(n)...)
	c.setFounding(false, "a")
	c.reset()
	return c
}

// join starts a node with an empty state directory and the given peers.
func (c *cluster) join(name string, peers []string) {
	c.tb.Helper()
	c.members, c.disks[name], c.logs[name] = peers, new(PersistentState), nil
	c.start(name)
}

// setPeers reloads the named nodes.
func (c *cluster) setPeers(peers []string, names ...string) {
	c.tb.Helper()
	for _, name := range names {
		if err := c.nodes[name].SetPeers(c.clock(name), peers, nil); err != nil {
			c.tb.Fatal(err)
		}
		c.collect(name)
	}
}

// setFounding turns founding on or off at the named nodes.
func (c *cluster) setFounding(founding bool, names ...string) {
	c.tb.Helper()
	for _, name := range names {
		c.nodes[name].SetFounding(c.clock(name), founding)
		c.collect(name)
	}
}

// wantVoters checks that the named nodes use a configuration whose voters are the given letters.
func (c *cluster) wantVoters(want string, names ...string) {
	c.tb.Helper()
	for _, name := range names {
		if s := c.membership(name); strings.Join(s.Voters, "") != want {
			c.tb.Fatalf("%s has the status %+v, want the voters %q", name, s, want)
		}
	}
}

func (c *cluster) membership(name string) membership.Status {
	return c.nodes[name].Status(c.clock(name)).Membership
}

// wantPending checks that a node explains its next step with the given clause.
func (c *cluster) wantPending(name, want string) {
	c.tb.Helper()
	if got := c.membership(name).Pending; !slices.Contains(got, want) {
		c.tb.Errorf("%s reports %q, want %q", name, got, want)
	}
}

func TestM1_WipedMemberReturnsAsANewVoter(t *testing.T) {
	c := durableCluster(t, 3)
	held, old := c.lock("a", lockL), c.disks["c"].Membership.Directory
	c.run(oneT)
	c.join("c", letters(3))
	c.run(oneT / 4)
	c.wantPending("a", "c has a new state directory, and joins again once its previous process is silent")
	c.run(4 * oneT)
	config := c.nodes["a"].Configuration()
	if config.Version != 3 || config.Voters[2].Directory == old || !c.nodes["c"].env.isVoter || c.event("a", EventLost, held) != nil {
		t.Errorf("got %+v, want a new directory for c in version 3 and no lost lease", config)
	}
}

func TestM5_StatusNamesTheAdditionThatARemovalWaitsFor(t *testing.T) {
	c := durableCluster(t, 3)
	c.setPeers([]string{"a", "b", "d"}, letters(3)...)
	c.run(oneT)
	c.wantPending("a", "c is to be removed after the addition of d")
}

// A voter responds to the KeepAlive of an unknown directory with a HelloReply. If that reply caused
// another KeepAlive, the two nodes would exchange messages as fast as the network allows.
func TestM1_WipedMemberDoesNotFloodTheVoters(t *testing.T) {
	c := durableCluster(t, 3)
	c.stuck["a"], c.stuck["b"] = true, true // The voters cannot replace the previous directory yet.
	c.join("c", letters(3))
	c.run(2 * oneT)
	if _, byType := c.count(); byType[MsgMembershipReply] > 200 {
		t.Errorf("got %d membership replies within 2T, want at most 200", byType[MsgMembershipReply])
	}
}

// Voters name a new version up to T/3 after they learn it, and an idle node hears from them only
// every T/4. That delay must not make a voter look as if it were stuck at the previous version.
func TestR39_HealthyVoterIsNotBehindDuringAChange(t *testing.T) {
	for phase := range Duration(8) {
		c := durableCluster(t, 5)
		c.run(phase * oneT / 32)
		clear(c.events)
		c.setPeers(letters(4), letters(5)...)
		c.run(2 * oneT)
		c.wantVoters("abcd", letters(4)...)
		for _, name := range letters(4) {
			if slices.ContainsFunc(c.events[name], func(e Event) bool { return e.Type == EventPeerDown && e.Peer != "e" }) {
				t.Errorf("phase %d: %s reports a healthy voter as down", phase, name)
			}
		}
	}
}

// A node that is partitioned during a change never retires the previous configuration. It must not
// count on members that have left that version behind, or it would keep their grants forever.
func TestR40_PartitionedNodeWithdrawsDespiteThePreviousVersion(t *testing.T) {
	c := durableCluster(t, 3)
	c.join("d", letters(4))
	c.run(2 * oneT)
	c.setPeers(letters(4), letters(3)...)
	c.run(oneT / 8)
	c.wantVoters("abcd", letters(4)...)
	c.filter = func(m *Message) verdict { // Node c reaches only b. The two are a majority of version 1.
		if (m.From == "c" || m.To == "c") && m.From != "b" && m.To != "b" {
			return drop
		}
		return pass
	}
	c.run(2 * oneT)
	c.lock("c", lockL)
	c.run(oneT)
	call := c.lock("a", lockL)
	c.run(2 * oneT)
	c.mustAcquire("a", call)
}

// A removed voter never acknowledges a KeepAlive, and may respond to it with another Hello.
func TestR40_HelloOfARemovedVoterCausesNoKeepAlive(t *testing.T) {
	s := newVoter(t)
	next := configuration(2, "ab")
	s.teach("a", next)
	s.write(true)
	s.n.Hint(s.now, Hint{Kind: HintRefused, Peer: "c"})
	s.take()
	hello := &membership.Message{Kind: membership.Hello, Configuration: next}
	s.ask("c", Message{Type: MsgMembership, Version: 2, Membership: hello})
	s.none(s.all, "c", MsgKeepAlive)
}

func TestM1_NodesWithoutAWrittenIDDoNotReplaceEachOther(t *testing.T) {
	s := newSolo(t, "d", 4, func(cfg *Config) { cfg.PersistentState = new(PersistentState) })
	for _, name := range letters(2) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Rival: Incarnation{Start: 9}})
	}
	if s.n.env.stopped {
		t.Error("the node has stopped because of a process that may have another directory")
	}
}

func TestM1_ClientCannotAnnounceAConfiguration(t *testing.T) {
	s := newVoter(t)
	s.ask("y", Message{Type: MsgMembership, Membership: &membership.Message{Kind: membership.Hello, Configuration: configuration(2, "ab")}})
	if s.n.env.disk.writing != nil {
		t.Error("the voter adopts a configuration from a node without a directory")
	}
}

func TestM2_FoundingWaitsForEveryFounder(t *testing.T) {
	c := emptyCluster(t, 3)
	c.crash("c")
	c.run(5 * oneT)
	c.wantVoters("", "a", "b")
	if got := c.membership("a").Unanswered; !slices.Equal(got, []string{"c"}) {
		t.Errorf("a waits for an answer of %q, want c", got)
	}
	c.start("c")
	c.run(c.nodes["c"].env.timing.startupWait + 10*Millisecond)
	c.wantVoters("abc", "a", "b", "c")
}

func TestM2_EmptyNodeWaitsUntilFoundingIsOn(t *testing.T) {
	c := newCluster(t, 0, nil)
	c.disks = map[string]*PersistentState{}
	c.join("a", letters(1))
	if c.run(5 * oneT); !c.membership("a").NeedsFounding {
		t.Errorf("got %+v, want the node to ask for a founding", c.membership("a"))
	}
	c.setFounding(true, "a")
	c.wantVoters("a", "a")
}

func TestM2_FoundingEndsWithTheSwitchOrTheProcess(t *testing.T) {
	for name, end := range map[string]func(*cluster){
		"turned off": func(c *cluster) { c.setFounding(false, "a") },
		"crash":      func(c *cluster) { c.start("a") },
		"clean restart": func(c *cluster) {
			old := c.nodes["a"]
			cfg := old.env.cfg
			cfg.PersistentState = c.disks["a"]
			var err error
			if c.nodes["a"], err = Resume(cfg, suspend(old, c.clock("a")), c.clock("a"), int64(c.now)); err != nil {
				c.tb.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := emptyCluster(t, 3)
			c.crash("c")
			c.run(2 * oneT)
			end(c)
			c.start("c")
			c.run(5 * oneT)
			c.wantVoters("", letters(3)...)
		})
	}
}

// The driver may turn founding off late, for example after a pause of its process.
func TestM2_OverdueTimerFoundsNothingWhenFoundingEnds(t *testing.T) {
	c := emptyCluster(t, 1)
	c.now = c.now.Add(2 * oneT) // The startup wait has ended, but the node has not noticed that.
	c.setFounding(false, "a")
	c.run(oneT)
	c.wantVoters("", "a")
}

func TestM2_FoundingAtEveryMemberGivesOneCluster(t *testing.T) {
	c := emptyCluster(t, 3)
	c.setFounding(false, "a")
	c.run(2 * oneT)
	c.setFounding(true, letters(3)...)
	c.setFounding(false, letters(3)...) // Each member has already written its proposal.
	c.run(oneT / 8)
	c.wantVoters("abc", letters(3)...)
	if a, b := c.membership("a"), c.membership("b"); a.Cluster != b.Cluster {
		t.Errorf("got the clusters %x and %x, want one", a.Cluster, b.Cluster)
	}
}

func TestM2_WipedMajorityFoundsNothing(t *testing.T) {
	c := durableCluster(t, 3)
	cluster := c.membership("c").Cluster
	c.crash("c")
	c.join("a", letters(3))
	c.join("b", letters(3))
	c.setFounding(true, "a", "b")
	c.run(5 * oneT)
	c.wantVoters("", "a", "b")
	c.start("c")
	if c.run(5 * oneT); c.membership("a").Cluster != cluster {
		t.Errorf("got %+v, want the cluster %x", c.membership("a"), cluster)
	}
}

// Member "b" has written a proposal with the previous directory of "c". It withdraws only while
// founding is on, so "a" must name it.
func TestM2_FoundingSurvivesAWipedFounder(t *testing.T) {
	c := emptyCluster(t, 3)
	c.run(oneT)
	c.stuck["c"] = true
	c.run(oneT)
	c.wantPending("a", "the first start waits for c")
	c.stuck["c"] = false
	c.join("c", letters(3))
	c.run(4 * oneT)
	c.wantPending("a", `the first start waits for b, which is part of an unfinished first start: run init there too`)
	c.setFounding(true, "b")
	c.run(oneT)
	c.wantVoters("abc", "a", "b", "c")
}

// A withdrawal changes a directory ID, which makes every proposal with the previous ID hopeless.
// Founders that proposed again at once could therefore make each other withdraw without end.
func TestM2_FounderWaitsAfterAWithdrawal(t *testing.T) {
	c := emptyCluster(t, 3)
	c.setFounding(true, "b")
	c.run(oneT)
	c.stuck["c"] = true
	c.run(oneT)
	c.stuck["c"] = false
	c.join("c", letters(3))
	previous := c.disks["a"].Membership.Directory
	for c.disks["a"].Membership.Directory == previous {
		c.run(Millisecond)
	}
	c.filter = func(m *Message) verdict { return when(m.Membership != nil && m.Membership.Configuration != nil, drop) }
	if c.run(oneT/4 - 2*Millisecond); c.disks["a"].Membership.Configuration != nil {
		t.Errorf("a has proposed %v within T/4 of its withdrawal", c.disks["a"].Membership.Configuration)
	}
}

// A founder may have committed the proposal although the others have not heard of it. If the others
// withdrew after a wrong edit of their peers, that cluster would lose its majority for good.
func TestM2_EditOfThePeersAloneDoesNotWithdrawAProposal(t *testing.T) {
	c := emptyCluster(t, 3)
	c.setFounding(true, "b", "c")
	c.filter = func(m *Message) verdict {
		if m.From == "a" && m.Membership != nil && m.Membership.Configuration != nil {
			return drop
		}
		return pass
	}
	c.run(2 * oneT)
	c.wantVoters("abc", "a")
	c.setFounding(false, "b", "c")
	c.crash("a")
	c.setPeers([]string{"b", "c"}, "b", "c")
	c.run(3 * oneT)
	c.filter = nil
	c.start("a")
	c.setPeers(letters(3), "b", "c")
	c.run(2 * oneT)
	if !c.nodes["b"].env.isVoter || !c.nodes["c"].env.isVoter {
		t.Errorf("b and c have the status %+v and %+v, want voters", c.membership("b"), c.membership("c"))
	}
}

func TestM2_NoFoundingBesideAClusterWithOtherSettings(t *testing.T) {
	c := durableCluster(t, 3)
	c.change = func(cfg *Config) { cfg.Drift = testDrift / 2 }
	c.join("a", letters(1))
	c.setFounding(true, "a")
	c.run(5 * oneT)
	c.wantVoters("", "a")
}

func TestM3_ClientFollowsFromItsOldPeers(t *testing.T) {
	c := durableCluster(t, 3)
	c.start("x")
	held := c.lock("x", lockL)
	c.run(3 * Millisecond)
	c.mustAcquire("x", held) // Learning the first configuration costs no round trip.
	first := c.token("x", held, oneT/8)
	next := []string{"d", "e", "f"}
	for _, name := range next {
		c.join(name, next)
	}
	c.setPeers(next, "a", "b", "c")
	c.run(12 * oneT)
	c.wantVoters("def", "x", "d", "a")
	c.wantPending("d", "a is removed and may be switched off")
	c.unlock("x", held)
	for _, name := range letters(3) {
		c.crash(name)
	}
	call := c.lock("x", lockL)
	c.run(oneT / 8)
	if token := c.token("x", call, oneT/8); first == 0 || token <= first || c.event("x", EventLost, held) != nil {
		t.Errorf("got token %d after %d, want a higher one and no lost lease", token, first)
	}
}

func TestM3_ClientMovesToANewCluster(t *testing.T) {
	c := durableCluster(t, 3)
	c.start("x")
	c.run(oneT)
	for _, name := range letters(3) {
		c.join(name, letters(3))
	}
	c.setFounding(true, "a")
	call := c.lock("x", lockL)
	c.run(3 * oneT)
	c.mustAcquire("x", call)
}

// foundOther starts a second cluster.
func (c *cluster) foundOther(names ...string) {
	c.tb.Helper()
	for _, name := range names {
		c.join(name, names)
	}
	c.setFounding(true, names[0])
	c.run(2 * oneT)
}

func TestM3_ClientFollowsCorrectedPeersToAnotherCluster(t *testing.T) {
	c := durableCluster(t, 3)
	c.foundOther("d", "e", "f")
	c.start("x")
	held := c.lock("x", lockL)
	c.run(oneT)
	c.setPeers(letters(3), "x")
	c.run(2 * oneT)
	c.wantVoters("def", "x") // The grants of a, b and c must not extend a lease of the other cluster.
	c.unlock("x", held)
	c.run(oneT / 2)
	c.wantVoters("abc", "x")
}

func TestM3_ClientDoesNotFollowOneReusedHost(t *testing.T) {
	c := durableCluster(t, 3)
	c.start("x")
	c.setPeers(letters(2), "a", "b", "c")
	c.run(3 * oneT)
	c.foundOther("c")
	c.filter = func(m *Message) verdict { return when(m.From == "x" && m.To != "c", drop) }
	c.run(20 * oneT) // The client rests for up to 16T (R71).
	if c.wantVoters("ab", "x"); len(c.membership("x").Conflicts) != 1 {
		t.Errorf("got %+v, want a warning about c", c.membership("x"))
	}
}

func TestM4_StableClusterSendsNoMembershipMessage(t *testing.T) {
	c := durableCluster(t, 3)
	c.start("b") // Not even a crash causes one.
	c.run(10 * oneT)
	if total, byType := c.count(); total > 0 {
		t.Errorf("the cluster sends %v, want only KeepAlives", byType)
	}
}

func TestM4_AcceptedValueIsFinishedAfterTheEditIsUndone(t *testing.T) {
	c := durableCluster(t, 3)
	c.filter = func(m *Message) verdict {
		return when(m.Membership != nil && m.Membership.Kind == membership.Accepted, drop)
	}
	c.setPeers(letters(2), "a", "b", "c")
	c.run(oneT / 8)
	c.setPeers(letters(3), "a", "b", "c")
	c.filter = nil
	c.run(6 * oneT)
	if c.wantVoters("abc", "a"); c.membership("a").Version != 3 {
		t.Errorf("got version %d, want c removed in version 2 and added in version 3", c.membership("a").Version)
	}
}

func TestM5_NameJoinsWhenAMajorityListsIt(t *testing.T) {
	c := durableCluster(t, 3)
	c.join("d", letters(4))
	c.setPeers(letters(4), "a")
	c.run(4 * oneT)
	c.wantVoters("abc", "a", "d")
	c.wantPending("b", "d is listed by 1 of 3 voters, and joins when 2 list it")
	c.setPeers(letters(4), "b")
	c.run(oneT / 8)
	c.wantVoters("abcd", "a", "b", "c", "d")
}

func TestM5_NoStepLeavesTheClusterWithoutAMajority(t *testing.T) {
	c := durableCluster(t, 3)
	c.crash("b")
	c.run(oneT)
	c.setPeers(letters(2), "a", "c")
	c.run(5 * oneT)
	c.wantVoters("abc", "a")
	c.wantPending("a", "the next step waits until a majority of the resulting voters is up and can write to its disks")
}

func TestM5_LearnerThatCannotBeDialedIsNotAdded(t *testing.T) {
	c := durableCluster(t, 1)
	c.filter = func(m *Message) verdict { return when(m.To == "b" && !m.Type.FromMember(), drop) }
	c.join("b", letters(2))
	c.setPeers(letters(2), "a")
	c.run(4 * oneT)
	c.wantVoters("a", "a", "b")
	c.wantPending("a", "b is to be added, but this node cannot reach it: check its address, and that firewalls let TCP through")
	c.filter = nil
	c.run(oneT / 2)
	c.wantVoters("ab", "a", "b")
}

func TestM5_LatePromiseDoesNotReviveAnUndoneEdit(t *testing.T) {
	c := durableCluster(t, 1)
	c.join("b", letters(2))
	c.run(2 * oneT)
	c.full["a"] = true
	c.setPeers(letters(2), "a")
	c.run(oneT)
	c.setPeers(letters(1), "a")
	c.crash("b")
	c.run(oneT)
	c.full["a"] = false
	c.run(4 * oneT)
	c.wantVoters("a", "a")
}

func TestM5_NoStepReliesOnAFullDisk(t *testing.T) {
	c := durableCluster(t, 3)
	c.full["c"] = true // No write has failed yet, so c still reports that it is ready.
	c.filter = func(m *Message) verdict {
		return when(m.From == "c" && m.Membership != nil && !m.Membership.Ready, drop)
	}
	c.setPeers([]string{"a", "c"}, "a", "b")
	c.run(4 * oneT)
	c.wantVoters("abc", "a", "b")
}

func TestM6_SurvivorRecovers(t *testing.T) {
	c := durableCluster(t, 3)
	call := c.lock("b", lockL)
	c.run(oneT / 8)
	first := c.token("b", call, oneT/8)
	recovered, err := c.disks["a"].Recover("a", 0, 5)
	if err != nil {
		t.Fatal(err)
	}
	c.disks["a"] = &recovered
	c.join("b", letters(3))
	c.join("c", letters(3))
	c.start("a")
	c.run(5 * oneT)
	c.wantVoters("abc", "a", "b", "c")
	call = c.lock("c", lockL)
	c.run(oneT / 8)
	if token := c.token("c", call, oneT/8); token <= first+recoveryGap/2 {
		t.Errorf("got token %d after %d, want a jump of about 2^32", token, first)
	}
}

// Early tokens advance with time, so they leave an old state directory behind by more than
// recoveryGap within 50 days. A large reserve lets a few tokens cover that time.
func TestM6_TokensRiseAfterRecoveryFromAnOldDirectory(t *testing.T) {
	c := durableCluster(t, 3)
	old := *c.disks["a"]
	c.crash("a")
	c.nodes["b"].env.cfg.Limits.TokenReserve, c.nodes["c"].env.cfg.Limits.TokenReserve = 1<<30, 1<<30
	var last uint64
	var elapsed Duration
	for last <= old.Ceiling+recoveryGap+1<<20 {
		if elapsed += year / 128; elapsed > year {
			t.Fatalf("the tokens have only reached %d after a year", last)
		}
		c.setWall("b", elapsed)
		c.setWall("c", elapsed)
		call := c.lockWith("b", lockL, CallOptions{Token: true})
		c.run(oneT / 4)
		last = c.token("b", call, oneT/8)
		c.unlock("b", call)
		c.run(oneT) // The cached lock is released.
	}
	c.crash("b")
	c.crash("c")
	recovered, err := old.Recover("a", int64(c.now.Add(elapsed)), 5)
	if err != nil {
		t.Fatal(err)
	}
	c.disks["a"] = &recovered
	c.start("a")
	c.run(5 * oneT)
	call := c.lock("a", lockL)
	c.run(oneT / 8)
	if token := c.token("a", call, oneT/8); token <= last {
		t.Errorf("got token %d after %d", token, last)
	}
}

func TestR43_MemberWithAFullDiskIsSubstituted(t *testing.T) {
	c := durableCluster(t, 3)
	c.join("d", letters(4))
	c.run(2 * oneT)
	c.full["c"] = true // It is the root of the tree of four.
	held := c.lock("a", lockL)
	c.setPeers(letters(4), "a", "b", "c")
	c.run(4 * oneT)
	call := c.lock("b", lockM)
	c.run(oneT)
	c.mustAcquire("b", call)
	if s := c.nodes["a"].Status(c.clock("a")); !s.Peers[2].Behind || c.event("a", EventLost, held) != nil {
		t.Errorf("got %+v, want c behind and no lost lease", s.Peers[2])
	}
}

// The members grant under the new version, so a waiter that cannot write that version can never use
// their grants. Its request has the earlier timestamp, so no Inquire makes it yield them. The
// request must be withdrawn at once, or else a caller that retries would block the lock constantly.
func TestR43_WaiterWithAFullDiskBlocksNobody(t *testing.T) {
	c := durableCluster(t, 5)
	c.full["d"] = true
	c.setPeers(letters(4), letters(5)...)
	c.run(4 * oneT)
	c.wantVoters("abcd", "a", "b", "c")
	stale := c.lock("d", lockL)
	c.run(10 * Millisecond)
	healthy := c.lock("b", lockL)
	c.run(10 * Millisecond)
	c.mustAcquire("b", healthy)
	c.unlock("b", healthy)
	c.full["d"] = false
	c.run(oneT)
	c.mustAcquire("d", stale)
}

// The members "b" and "c" are a quorum of version 1, and neither of them can write version 2. Their
// requests must not wait for "a", which grants only under version 2.
func TestR43_WaiterBypassesAMemberThatIsAhead(t *testing.T) {
	c := durableCluster(t, 3)
	c.full["c"] = true
	c.join("d", letters(4))
	c.setPeers(letters(4), letters(3)...)
	for end := c.now.Add(10 * oneT); c.nodes["a"].env.latest().Version == 1 && c.now < end; {
		c.run(Millisecond / 2)
	}
	c.full["b"] = true
	c.run(4 * oneT)
	c.wantVoters("abc", "b", "c")
	call := c.lock("b", lockL)
	c.run(oneT)
	c.mustAcquire("b", call)
}

// A holder gets many replies in each lease TTL from a member that cannot write the latest version.
// Exactly one of those replies must cause a Hello.
func TestR43_MemberThatIsBehindGetsOneHelloInEachTTL(t *testing.T) {
	c := durableCluster(t, 5)
	c.full["d"] = true
	c.setPeers(letters(4), letters(5)...)
	c.run(4 * oneT)
	c.lock("a", lockL)
	c.sent = nil
	c.run(4 * oneT)
	hellos := 0
	for _, m := range c.sent {
		if m.From == "a" && m.To == "d" && m.Type == MsgMembership {
			hellos++
		}
	}
	if hellos != 4 {
		t.Errorf("a has sent %d Hellos to d in four lease TTLs, want 4", hellos)
	}
}

// A request with its own TTL makes KeepAlives frequent. Whoever sends them under another version,
// they must not cause more membership messages than those of an ordinary holder.
func TestR72_FrequentKeepAlivesCauseFewHellos(t *testing.T) {
	for name, m := range map[string]Message{
		"a voter":           {From: "a", Type: MsgKeepAlive, Version: 2},
		"a client":          {From: "y", Type: MsgKeepAlive, Version: 2},
		"an unknown voter":  {From: "d", Type: MsgKeepAlive, Version: 2, Directory: 4},
		"a probe":           {From: "y", Type: MsgInspect, Version: 2},
		"another cluster":   {From: "y", Type: MsgKeepAlive, Version: 1, Cluster: 99},
		"another directory": {From: "a", Type: MsgKeepAlive, Version: 1, Directory: 99},
	} {
		c := durableCluster(t, 3)
		c.crash("a")
		b := c.nodes["b"]
		m.To, m.FromIncarnation, m.Fingerprint = "b", Incarnation{Start: 1, Random: 1}, b.env.fingerprint
		m.Cluster = cmp.Or(m.Cluster, b.env.latest().Cluster)
		if disk := c.disks[m.From]; disk != nil {
			m.Directory = cmp.Or(m.Directory, disk.Membership.Directory)
		}
		for range 200 {
			b.Step(c.clock("b"), m)
			c.collect("b")
			c.run(oneT / 200)
		}
		_, sent := c.count()
		if got := sent[MsgMembership] + sent[MsgMembershipReply]; got < 8 || got > 16 {
			t.Errorf("%s: b has sent %d membership messages within T, want 8 to 16", name, got)
		}
	}
}

// The limit on Hellos applies to each process, so a restarted client learns the configuration at
// once. The member remembers a bounded number of processes, and only briefly.
func TestR72_EachProcessIsInformed(t *testing.T) {
	c := emptyClusterWith(t, 1, func(cfg *Config) { cfg.Limits.Clients = 1 })
	c.run(2 * oneT)
	c.reset()
	a := c.nodes["a"]
	const processes = 2 * quorum.MaxMembers
	for i := range int64(processes) {
		a.Step(c.clock("a"), Message{
			Type: MsgKeepAlive, From: "y", To: "a", FromIncarnation: Incarnation{Start: i + 1}, Fingerprint: a.env.fingerprint,
		})
		c.collect("a")
	}
	if _, sent := c.count(); sent[MsgMembershipReply] != processes {
		t.Errorf("a has informed %d processes, want %d", sent[MsgMembershipReply], processes)
	}
	if got := len(a.env.informed.processes); got > 1+quorum.MaxMembers {
		t.Errorf("a remembers %d processes, want at most %d", got, 1+quorum.MaxMembers)
	}
	if c.run(oneT / 2); a.env.informed.processes != nil {
		t.Errorf("a still remembers %d processes", len(a.env.informed.processes))
	}
}

func TestR44_FixedListRefusesOthers(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"has other peers":       func(cfg *Config) { cfg.Members = letters(4) },
		"has a state directory": func(cfg *Config) { cfg.PersistentState = new(PersistentState) },
	} {
		c := readyCluster(t, 3, nil)
		c.change = change
		c.start("c")
		c.run(oneT / 2)
		call := c.lock("c", lockL)
		c.run(oneT / 2)
		if e := c.event("c", EventFailed, call); e == nil || e.Failure != FailMismatch {
			t.Errorf("%s: the call ends with %+v, want %v", want, e, FailMismatch)
		}
		kinds := map[string]membership.ConflictKind{"has other peers": membership.OtherPeers, "has a state directory": membership.HasDirectory}
		if got := c.membership("a").Conflicts; len(got) != 1 || got[0].Kind != kinds[want] {
			t.Errorf("a reports %v, want that c %s", got, want)
		}
		if err := c.nodes["a"].SetPeers(c.clock("a"), letters(4), nil); !errors.Is(err, ErrFixedList) {
			t.Errorf("SetPeers returns %v, want %v", err, ErrFixedList)
		}
	}
}

// A rolling deploy grows a fixed list from three members to five. The quorums {b, c} and {a, d, e} of
// the two lists do not intersect.
func TestR44_StoryOfTwoLists(t *testing.T) {
	overlaps := func(bug string) (overlap bool) {
		c := readyCluster(t, 3, func(cfg *Config) { mutant.Enable(cfg, bug) })
		c.lockWith("b", lockL, CallOptions{LongHold: true})
		c.run(oneT)
		c.change = func(cfg *Config) { cfg.Members = letters(5); mutant.Enable(cfg, bug) }
		for _, name := range []string{"d", "e", "a"} {
			c.start(name)
			c.run(2 * oneT)
		}
		for range 20 {
			c.lock("a", lockM)
			c.run(oneT / 2)
			overlap = overlap || c.nodes["a"].requester.table.holding+c.nodes["b"].requester.table.holding > 0
		}
		c.start("b")
		c.start("c")
		c.run(4 * oneT)
		call := c.lock("e", lockL)
		c.run(oneT)
		c.mustAcquire("e", call)
		return overlap
	}
	if overlaps("") {
		t.Error("a lock is held while the lists differ")
	}
	if mutant.Instrumented() && !overlaps("OtherListIgnored") {
		t.Error("the story does not catch the mutant")
	}
}

// A voter that was down during several changes has no address of any other current voter, so it
// cannot ask for the configuration. The other voters must send the configuration to it.
func TestR43_ReturningVoterLearnsTheConfiguration(t *testing.T) {
	t.Run("with an old version", func(t *testing.T) { testReturningVoter(durableCluster(t, 3)) })
	t.Run("with no version", func(t *testing.T) {
		c := emptyCluster(t, 3)
		c.setFounding(true, "b", "c")
		c.filter = func(m *Message) verdict { // The founder "c" misses the commit of version 1.
			if m.To == "c" && m.Membership != nil &&
				(m.Membership.Configuration.Committed() || c.disks["c"].Membership.Configuration != nil) {
				return drop
			}
			return pass
		}
		c.run(3 * oneT)
		c.wantVoters("abc", "a", "b")
		if c.nodes["c"].env.latest().Committed() {
			t.Fatal("c has learned version 1")
		}
		testReturningVoter(c)
	})
}

func testReturningVoter(c *cluster) {
	c.filter = func(m *Message) verdict { // Only a reply can be sent without an address.
		from := c.nodes[m.From]
		if m.Type.FromMember() || from.env.peer(m.To) != nil || slices.Contains(from.env.membership.Peers(), m.To) {
			return pass
		}
		return drop
	}
	c.crash("c")
	c.join("d", letters(5))
	c.join("e", letters(5))
	c.setPeers(letters(5), "a", "b")
	c.run(12 * oneT)
	c.setPeers([]string{"c", "d", "e"}, "a", "b", "d", "e")
	c.run(12 * oneT)
	c.wantVoters("cde", "d", "e")
	c.crash("a")
	c.crash("b")
	c.members = letters(3)
	c.start("c")
	c.run(4 * oneT)
	c.wantVoters("cde", "c")
}

// Member "a" has been removed and switched off, so "c" never hears a later version from it. Node
// "c" must not keep the grant of "b" while it waits for "a".
func TestR43_WaiterWithAFullDiskIgnoresARemovedMember(t *testing.T) {
	c := durableCluster(t, 3)
	c.full["c"] = true
	c.join("d", letters(5))
	c.join("e", letters(5))
	c.setPeers(letters(5), letters(3)...)
	c.run(10 * oneT)
	c.setPeers([]string{"b", "c", "d", "e"}, "b", "c", "d", "e")
	c.run(6 * oneT)
	c.wantVoters("bcde", "b")
	c.crash("a")
	c.start("c")
	c.run(4 * oneT)
	c.lock("c", lockL)
	c.run(10 * Millisecond)
	healthy := c.lock("b", lockL)
	c.run(10 * Millisecond)
	c.mustAcquire("b", healthy)
	if got := c.nodes["c"].env.stats.Withdrawals; got != 1 {
		t.Errorf("c has counted %d withdrawals, want 1", got)
	}
}
