package local_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/local"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// The member a and the client x hold a lock each, and take turns with a third one. The client keeps
// its first peers.
func TestMembersChangeWhileLocksContinue(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, c := range map[string]struct{ from, steps, to string }{
		"1 to 3":              {"a", "run bc abc, set a abc, wait", "abc"},
		"3 to 5":              {"abc", "run de abcde, set abc abcde, wait, stop bc", "abcde"},
		"3 to 5 by restarts":  {"abc", "run de abcde, run b abcde, wait, run c abcde, wait", "abcde"},
		"3 to 5 and back":     {"abc", "run de abcde, set abc abcde, wait, set abcde abc, wait, stop cde", "abc"},
		"7 to 3 at once":      {"abcdefg", "set abcdefg abc, wait, wait, stop defg", "abc"},
		"3 to 1":              {"abc", "set abc a, wait, stop bc", "a"},
		"a dead member":       {"abc", "kill c, run d abd, set ab abd, wait, stop b", "abd"},
		"a wiped member":      {"abc", "wipe c, run c abc, wait, wait, stop b", "abc"},
		"all three replaced":  {"abc", "run def def, set abc def, wait, wait, wait, stop bc", "def"},
		"a typing error":      {"abc", "set a abz, wait", "abc"},
		"a name never starts": {"abc", "set abc abz, wait", "abc"},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Run(t, rig.Options{Steps: fmt.Sprintf("found %[1]s %[1]s, client x %[1]s, wait", c.from)}, func(t *testing.T, cl *rig.Cluster) {
				a, x := cl.At("a"), cl.At("x")
				leases := []*dmutex.Lease{rig.MustLock(t, a.Mutex("a")), rig.MustLock(t, x.Mutex("x"))}
				defer takeTurns(t, time.Second, a, x)()
				cl.Do(c.steps + ", wait")
				cl.WantVoters("ax", c.to)
				for _, lease := range leases {
					rig.MustUnlock(t, lease)
				}
			})
		})
	}
}

func TestStableConfigurationSendsNoMembershipMessage(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, steps := range []string{
		"found abc abc, client x abc",
		"fixed abc abc, client x abc",
		"found abc abc, client x abc, wait, run d abd, set abc abd, wait", // The former member c keeps running.
		"found abc abc, wait, kill c, client x abc",
	} {
		rig.Run(t, rig.Options{Steps: steps + ", wait"}, func(t *testing.T, cl *rig.Cluster) {
			fixed := cl.At("a").Status().Membership.Fixed
			sent := func() (sum uint64) {
				for _, n := range cl.Hosts.Running() {
					counts := rig.Snapshot(n).Core.Sent
					sum += counts[node.MsgMembership] + counts[node.MsgMembershipReply]
				}
				return sum
			}
			cl.Wake("x")
			time.Sleep(cl.TTL)
			before := sent()
			var token uint64
			for began := time.Now(); time.Since(began) < 9*cl.TTL; time.Sleep(50 * time.Millisecond) {
				for _, name := range rig.Letters("ax") {
					if fixed {
						rig.MustUnlock(t, rig.MustLockWithin(t, cl.At(name).Mutex("l"), time.Second))
					} else {
						token = cl.TokenAbove(token, name, time.Second)
					}
				}
			}
			if before == 0 || sent() != before {
				t.Errorf("%s: %d messages at first and %d later, want some and then no more", steps, before, sent()-before)
			}
		})
	}
}

func TestSetPeersThatFailsChangesNothing(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, client x abc, fixed fg fg, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.Start("s", func(c *dmutex.Config) { c.Peers, c.Role = rig.PeersOf("s"), dmutex.RoleStandalone })
		for _, c := range []struct {
			on, want string
			peers    []dmutex.Peer
		}{
			{"a", "no peers", nil},
			{"a", "listed twice", rig.PeersOf("abb")},
			{"a", "address of peer", append(rig.PeersOf("abc"), dmutex.Peer{Name: "d", Addr: "no port"})},
			{"x", "is on the list of peers", rig.PeersOf("abcx")},
			{"f", "Config.StateDir: a member without a state directory", rig.PeersOf("fgh")},
			{"f", "Config.StateDir", rig.PeersOf("g")},
			{"s", "only member", rig.PeersOf("su")},
			{"s", "only member", rig.PeersOf("u")},
		} {
			before := cl.At(c.on).Status()
			err := cl.At(c.on).SetPeers(c.peers)
			if _, ok := errors.AsType[*dmutex.FieldError](err); !ok || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want a FieldError with %q", c.on, err, c.want)
			}
			if after := cl.At(c.on).Status(); !reflect.DeepEqual(after.Peers, before.Peers) || !reflect.DeepEqual(after.Membership, before.Membership) {
				t.Errorf("%s: the status is now %+v, want %+v", c.want, after, before)
			}
		}
		cl.Stop("a")
		if err := cl.At("a").SetPeers(rig.PeersOf("ab")); !errors.Is(err, dmutex.ErrClosed) {
			t.Errorf("after Close: %v, want ErrClosed", err)
		}
	})
}

func TestFixedListAcceptsOtherAddresses(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "fixed abc abc, client x a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		a := cl.At("a")
		if err := a.SetPeers(append(rig.PeersOf("ab"), dmutex.Peer{Name: "c", Addr: "moved:1"})); err != nil {
			t.Fatal(err)
		}
		if got := a.Status(); got.Peers["c"] != "moved:1" || inNode(a).Network().Addresses()["c"] != "moved:1" || !got.Membership.Fixed {
			t.Errorf("got %+v, want a fixed list in which c has moved", got)
		}
		cl.Do("stop a, wait") // The client has learned the other members from a.
		cl.WantVoters("x", "abc")
		rig.MustUnlock(t, rig.MustLockWithin(t, cl.At("x").Mutex("l"), time.Second))
	})
}

func TestClientFindsTheMembersThroughAFormerOne(t *testing.T) {
	const replaced = "found abc abc, wait, run def def, set abc def, wait, wait, wait, stop ab, kill c, run c def, client x abc, wait"
	rig.Run(t, rig.Options{Steps: replaced}, func(t *testing.T, cl *rig.Cluster) {
		cl.WantVoters("cx", "def")
		if role := cl.At("c").Status().Membership.Role; role != status.RoleClient {
			t.Errorf("the former member is a %s, want a client", role)
		}
		token := cl.TokenAbove(cl.TokenAbove(0, "c", time.Second), "x", time.Second)

		cl.Do("stop c, client y abc, wait")
		if err := cl.At("y").Ready(); !errors.Is(err, dmutex.ErrNoQuorum) {
			t.Errorf("a client whose peers are all gone: %v, want ErrNoQuorum", err)
		}
		cl.Do("set y e")
		cl.TokenAbove(token, "y", time.Second)
	})
}

func TestMajorityIsEnoughForTokens(t *testing.T) {
	for _, how := range []string{"stop", "kill"} {
		rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
			token := cl.TokenAbove(0, "a", time.Second)
			cl.Do("kill c, " + how + " b, wait, run b abc")
			cl.TokenAbove(token, "a", rig.TestTTL)
		})
	}
}

func TestTokensRiseWhateverTheWallClocksSay(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		first := cl.TokenAbove(0, "a", time.Second)
		cl.Walls["b"] = 24 * time.Hour
		cl.Do("kill b, run b abc, wait")
		token := cl.TokenAbove(first, "b", time.Second)
		if token-first > uint64(time.Hour.Microseconds()) {
			t.Errorf("the token has jumped by %d, want no effect of the wall clock", token-first)
		}
		for _, wall := range []time.Duration{0, -time.Hour, 0} {
			cl.Walls = map[string]time.Duration{"a": wall, "b": wall, "c": wall}
			cl.Do("stop abc, wait, run abc abc")
			token = cl.TokenAbove(token, "c", rig.TestTTL)
		}
	})
}

func TestTokenRisesAfterAPowerFailureOfAll(t *testing.T) {
	for down, up := range map[string]string{"a": "bc", "b": "ca", "c": "ab"} {
		rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
			token := cl.TokenAbove(cl.TokenAbove(0, up[:1], time.Second), down, time.Second)
			cl.Do("kill abc")
			for _, name := range rig.Letters(up) {
				cl.Walls[name] = -24 * time.Hour
				cl.Start(name, cl.Settings("run", name, "abc"))
			}
			began := time.Now()
			cl.TokenAbove(token, up[:1], 2*rig.TestTTL)
			t.Logf("without %s, the token took %.2f lease TTLs", down, float64(time.Since(began))/float64(rig.TestTTL))
		})
	}
}

// The only member holds a lock, and the two new nodes cannot reach it.
func TestNewNodesWaitForTheClusterThatTheyJoin(t *testing.T) {
	testsize.LeaveToCI(t)
	for verb, want := range map[string]string{"run": "needs a to find its cluster", "found": "waits for a, which does not answer"} {
		rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
			lease := rig.MustLock(t, cl.At("a").Mutex("l"))
			cl.Split("a", "bc", true)
			cl.Do(verb + " bc abc, wait")
			if err := cl.WantNoLock("b"); !errors.Is(err, dmutex.ErrNoQuorum) || !strings.Contains(err.Error(), "no answer from a") {
				t.Errorf("Lock: %v, want ErrNoQuorum that names a", err)
			}
			if err := cl.At("b").Ready(); rig.ProblemOf(err) != problem.Learner || !strings.Contains(err.Error(), want) {
				t.Errorf("Ready: %v, want the problem learner with %q", err, want)
			}
			time.Sleep(5 * time.Minute)
			cl.WantLogged("b", 1, "warning", "no answer from a")
			cl.Split("a", "bc", false)
			cl.Do("set a abc, wait, wait")
			cl.WantVoters("abc", "abc")
			rig.MustUnlock(t, lease)
		})
	}
}

// A first start needs all members, and a node that joins a cluster needs more than a majority too.
func TestNodeWithoutAClusterDoesNotSayThatAMajorityIsEnough(t *testing.T) {
	for _, script := range []string{"found a abc", "found ab abc, wait", "found abc abcde, wait", "run a abc, wait"} {
		rig.Run(t, rig.Options{Steps: script}, func(t *testing.T, cl *rig.Cluster) {
			info, _ := proxy.Of(cl.At("a")).Inspect(t.Context(), "l", "")
			if why := problem.WhyUnavailable(info.Lock); info.Lock.Needed != nil || why == "" {
				t.Errorf("%s: the lock needs %v, and %s", script, info.Lock.Needed, why)
			}
		})
	}
}

// M sleeps through one change, and returns in a partition during the next one.
func TestMemberThatMissedAChangeCausesNoSecondHolder(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found azm azm, wait, kill m, run bc azmbc, set az azmbc, wait, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.WantVoters("a", "abcmz")
		cl.Do("run de azmde, wait, set z azmde")
		cl.Split("abc", "zmde", true)
		cl.Do("kill de, run dem azmde")
		lease := rig.MustLock(t, cl.At("a").Mutex("l"))
		for _, name := range rig.Letters("dmz") {
			_ = cl.WantNoLock(name)
		}
		cl.Split("abc", "zmde", false)
		cl.Do("set abc azmde, wait, wait, wait")
		cl.WantVoters("azmde", "ademz")
		rig.MustUnlock(t, lease)
	})
}

func TestClientWithALongTTLStopsNobody(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc"}, func(t *testing.T, cl *rig.Cluster) {
		x := cl.Start("x", func(c *dmutex.Config) {
			c.Peers, c.Role, c.LeaseTTL = rig.PeersOf("abc"), dmutex.RoleClient, proxy.MaxLeaseTTL
		})
		token := cl.TokenAbove(0, "a", rig.TestTTL)
		cl.Do("kill bc, run bc abc")
		cl.TokenAbove(token, "a", rig.TestTTL)
		lease := rig.MustLock(t, x.Mutex("l"))
		if left := lease.Remaining(); left > rig.TestTTL {
			t.Errorf("the client's lease has %v left, want at most the members' TTL", left)
		}
		rig.MustUnlock(t, lease)
	})
}

// A node that joins a running cluster must never be told to found one.
func TestJoiningNodeWarnsOfNothing(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait, run d abcd, wait, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.WantLogged("d", 0, "warning", "")
		cl.WantLogged("d", 1, "info", "d is listed by 0 of 3 voters")
		if err := cl.At("d").Ready(); rig.ProblemOf(err) != problem.Learner {
			t.Errorf("Ready of a learner: %v, want the problem learner", err)
		}
		cl.TokenAbove(0, "d", time.Second)
	})
}

func TestMembersThatCannotFormOneClusterSayWhy(t *testing.T) {
	for _, c := range []struct{ steps, ofA, ofC string }{
		{"fixed ab abc, found c abc", "c has a state directory", "a has no state directory"},
		{"found abc abc, wait, fixed c abc", "c has no state directory", "a has a state directory"},
		{"fixed ab abc, fixed c abcd", "c belongs to another cluster: it has other peers", "a belongs to another cluster: it has other peers"},
		{"found ab ab, found c c, wait, set abc abc", "c belongs to another cluster", "a belongs to another cluster"},
	} {
		rig.Run(t, rig.Options{Steps: c.steps + ", wait"}, func(t *testing.T, cl *rig.Cluster) {
			for name, want := range map[string]string{"a": c.ofA, "c": c.ofC} {
				if got := strings.Join(rig.Sentences(cl.At(name).Status().Warnings), "\n"); !strings.Contains(got, want) {
					t.Errorf("%s: %s has the warnings %q, want %q", c.steps, name, got, want)
				}
				cl.WantLogged(name, 1, "warning", `msg="`+want)
				cl.WantLogged(name, 0, "warning", "lease TTL") // That advice would mislead.
			}
			if !strings.HasSuffix(c.steps, "fixed c abcd") {
				rig.MustLock(t, cl.At("a").Mutex("l"))
			} else if err := cl.WantNoLock("a"); !errors.Is(err, dmutex.ErrConfigMismatch) { // R44: neither list grants locks.
				t.Errorf("%s: a has got %v, want ErrConfigMismatch", c.steps, err)
			}
			if strings.HasPrefix(c.steps, "found ab ab") { // Two clusters have their own locks.
				return
			}
			for _, err := range []error{cl.WantNoLock("c"), cl.At("c").Ready()} {
				if !errors.Is(err, dmutex.ErrConfigMismatch) || !strings.Contains(err.Error(), c.ofC) {
					t.Errorf("%s: got %v, want ErrConfigMismatch with %q from Lock and from Ready", c.steps, err, c.ofC)
				}
			}
		})
	}
}

func TestOnlyANewVoterWaitsUntilItIsSettled(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait, run d abcd, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.Do("set abc abcd")
		for _, name := range rig.Letters("ad") {
			if got := cl.At(name).Status(); got.Membership.Configuration != 2 || got.Membership.Settled || got.Ready != (name == "a") {
				t.Errorf("%s has %+v and is ready: %v, want an unsettled voter of version 2", name, got.Membership, got.Ready)
			}
		}
		if err := cl.At("d").Ready(); rig.ProblemOf(err) != problem.Unsettled {
			t.Errorf("the new voter reports %v, want that it is unsettled", err)
		}
		time.Sleep(rig.TestTTL * 11 / 10)
		cl.WantVoters("abcd", "abcd")
		cl.Do("kill d, wait")
		cl.WantVoters("abc", "abcd") // Readiness does not depend on a spare member.
	})
}

// An autoscaler replaces the next member as soon as this one is ready.
func TestNewVoterIsNotReadyBeforeItHasTheValues(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		const copyTime = 5 * rig.TestTTL
		rig.Set(cl, "a", "l", "kept")
		cl.Disks["d"] = withFault(cl.Disk("d"), hangs("append", copyTime))
		cl.Do("run d abcd, wait, set abc abcd")
		time.Sleep(2 * rig.TestTTL)
		if got := statusOf(cl.At("d")); !got.Settled || !got.LacksValues {
			t.Fatalf("d has %+v, want a settled voter that lacks the values", got)
		}
		if err := cl.At("d").Ready(); rig.ProblemOf(err) != problem.Unsettled {
			t.Errorf("the voter without the values reports %v, want that it is still joining", err)
		}
		time.Sleep(2 * copyTime)
		cl.WantVoters("abcd", "abcd")
	})
}

// A rolling restart stops the next member at the moment at which this one is ready.
func TestReadyMemberAcceptsTokens(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait, kill a, run a abc"}, func(t *testing.T, cl *rig.Cluster) {
		for began := time.Now(); cl.At("a").Ready() != nil && time.Since(began) < 2*rig.TestTTL; {
			time.Sleep(time.Millisecond)
		}
		var accepts bool
		inNode(cl.At("a")).Step(func(l *local.Loop) { accepts = l.Core().Report(l.Now(), "", "").AcceptsTokens })
		if !accepts {
			t.Error("the member does not accept tokens yet")
		}
	})
}

// Right after a change, the two nodes number the members differently.
func TestInspectDuringAChange(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found cde cde, wait, run a acde, wait"}, func(t *testing.T, cl *rig.Cluster) {
		lease := rig.MustLock(t, cl.At("e").Mutex("l"))
		defer rig.MustUnlock(t, lease)
		if info, _ := cl.At("c").Inspect(t.Context()); info.Health != status.HealthWarning || !slices.Equal(info.Membership.Learners, rig.Letters("a")) {
			t.Errorf("got %s with %+v, want a warning and the learner a", info.Health, info.Membership)
		}
		cl.Do("set cde acde")
		for range 20 {
			info, err := cl.At("a").Inspect(t.Context())
			if err != nil || len(info.Members) != 4 || len(info.Locks) != 1 || info.Locks[0].Holders[0].Node != "e" || len(info.Locks[0].Holders[0].Granted) < 2 {
				t.Fatalf("got %+v, %v, want 4 members and the lock of e", info, err)
			}
			time.Sleep(rig.TestTTL / 8)
		}
	})
}

func TestLogHasEachVersionAndForgetsARemovedMember(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait, stop c, wait, run d abd, set ab abd, wait, wait"}, func(t *testing.T, cl *rig.Cluster) {
		time.Sleep(40 * time.Second)
		for version, voters := range []string{"a, b, c", "a, b", "a, b, d"} {
			cl.WantLogged("a", 1, "info", fmt.Sprintf("configuration %d is committed: the voters are %s, and this node is a voter", version+1, voters))
		}
		cl.WantLogged("a", 1, "info", "c is removed and may be switched off")
		cl.WantLogged("a", 1, "warning", " does not answer")
		cl.WantLogged("a", 0, "info", "answers again")
	})
}
