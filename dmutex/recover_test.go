package dmutex

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/status"
)

// catchUpPause is the time between two catch-ups of a member with few values.
const catchUpPause = 300 * time.Second / 16

// recover calls Recover for a member with the given peers. It returns what Recover has asked to
// confirm.
func (cl *cluster) recover(verb, name, peers string, answer bool) (asked status.Recovery, err error) {
	cfg := insecureConfig()
	cfg.LeaseTTL = 3 * time.Second
	cl.settings(verb, name, peers)(&cfg)
	err = Recover(cfg, func(r status.Recovery) bool { asked = r; return answer })
	return asked, err
}

// mustRecover stops a member of the cluster a, b, c, and recovers the cluster on it.
func (cl *cluster) mustRecover(name string) status.Recovery {
	cl.t.Helper()
	cl.stop(name)
	asked, err := cl.recover("run", name, "abc", true)
	if err != nil {
		cl.t.Fatal(err)
	}
	return asked
}

// wantData checks the data of a value, as the named node reads it.
func (cl *cluster) wantData(name, lock, want string) {
	cl.t.Helper()
	if got, err := cl.at(name).Mutex(lock).Peek(cl.t.Context()); err != nil || string(got.Data) != want {
		cl.t.Errorf("%s finds %q in %s and %v, want %q", name, got.Data, lock, err, want)
	}
}

// wantJob checks whether the job "job" runs when the named node requests it.
func (cl *cluster) wantJob(name string, want bool) {
	cl.t.Helper()
	ran, err := cl.at(name).Mutex("job").DoOnce(cl.t.Context(), Schedule{Period: "daily"}, func(context.Context, *Lease) error { return nil })
	if err != nil || ran != want {
		cl.t.Errorf("on %s, the job has run: %v, %v; want %v", name, ran, err, want)
	}
}

func TestRecoverFromALostMajority(t *testing.T) {
	for _, copied := range []bool{false, true} {
		runCluster(t, options{steps: "found abc abc, client x abc, wait, cut a"}, func(t *testing.T, cl *cluster) {
			token := cl.tokenAbove(0, "b", testTTL) // The survivor does not know this token.
			cl.do("wipe bc, heal a, run bc abc, wait")
			_ = cl.wantNoLock("a")
			cl.stop("a")
			if copied {
				cl.disks["a"] = cl.memory("a").Copy()
			}
			asked := cl.mustRecover("a").Membership
			if asked.Configuration != 1 || strings.Join(asked.Voters, "") != "abc" || asked.Cluster != cl.at("b").Status().Membership.Cluster {
				t.Fatalf("the question was about %+v, want version 1 of the cluster", asked)
			}
			if _, err := cl.disk("a").Stat(checkpointFile); err == nil {
				t.Error("the checkpoint still exists")
			}
			cl.do("run a abc, wait, wait")
			cl.wake("x")
			cl.wantVoters("abcx", "abc")
			cl.tokenAbove(token, "x", time.Second)
		})
	}
}

func TestRecoverThatFailsChangesNothing(t *testing.T) {
	runCluster(t, options{steps: "run c abc, stop c, found ab ab, wait, stop a"}, func(t *testing.T, cl *cluster) {
		if _, err := cl.recover("run", "a", "abc", false); err == nil || !strings.Contains(err.Error(), "not confirmed") {
			t.Errorf("got %v, want that the recovery was not confirmed", err)
		}
		for want, try := range map[string][2]string{
			"another node is running": {"run", "b"}, "holds no configuration": {"run", "c"}, "only a member with": {"fixed", "a"},
		} {
			asked, err := cl.recover(try[0], try[1], "abc", true)
			if wantStateDirError(t, err, want); asked.Membership.Voters != nil {
				t.Errorf("%s: Recover has asked for a confirmation", want)
			}
		}
		cl.do("run a ab")
		if statedir.ClockID() == "" { // This system has no clean restarts.
			cl.do("wait")
		}
		cl.wantVoters("ab", "ab")
	})
}

func TestRecoveryKeepsTheWritesThatAMemberHadMissed(t *testing.T) {
	for outage, end := range map[string]string{"stop c": "run c abc", "kill c": "run c abc", "cut c": "heal c"} {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			cl.set("a", "changed", "old")
			cl.set("a", "deleted", "old")
			cl.do(outage + ", wait")
			cl.set("a", "changed", "new")
			cl.set("a", "deleted", "")
			cl.wantJob("a", true)
			written := time.Now()
			cl.do(end)
			time.Sleep(catchUpPause + testTTL)
			cl.do("wipe ab")
			if r := cl.mustRecover("c"); r.Values != 1 || r.Jobs != 1 || r.CaughtUp.Before(written) || r.CaughtUp.After(time.Now()) {
				t.Errorf("%s: got %+v, want a value, a job and a time after %v", outage, r, written)
			}
			cl.do("run abc abc, wait, wait")
			cl.wantData("a", "changed", "new")
			cl.wantData("a", "deleted", "")
			cl.wantJob("b", false)
		})
	}
}

func TestSurvivorWithAFastClockDoesNotSeemNewer(t *testing.T) {
	runCluster(t, options{}, func(t *testing.T, cl *cluster) {
		cl.walls["c"] = 2 * time.Minute
		cl.do("found abc abc, wait")
		if got := cl.mustRecover("c").CaughtUp; got.IsZero() || got.After(time.Now()) {
			t.Errorf("c has caught up at %v, want a time before %v", got, time.Now())
		}
	})
}

func TestRecoverRefusesAMemberThatNeverHadTheValues(t *testing.T) {
	for _, end := range []string{"stop a", "kill a", "stop cb, wait, stop a", "stop abc, run a abc, wait, stop a"} {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			cl.set("a", "l", "v")
			token := cl.tokenAbove(0, "a", testTTL)
			cl.do("wipe ab, run ab abc, wait, " + end)
			_, err := cl.recover("run", "a", "abc", true)
			wantStateDirError(t, err, "a member that has them, such as c;")

			cl.do("wipe c")
			if r, err := cl.recover("run", "a", "a", true); err != nil || !r.CaughtUp.IsZero() {
				t.Fatalf("%s: got %+v and %v, want a recovery without values", end, r, err)
			}
			cl.do("run a a, wait")
			cl.tokenAbove(token, "a", testTTL)
		})
	}
}

func TestCopiesOfAllDirectoriesNameTheWayOut(t *testing.T) {
	for _, members := range []string{"a", "abc"} {
		runCluster(t, options{steps: "found " + members + " " + members + ", wait"}, func(t *testing.T, cl *cluster) {
			cl.set("a", "l", "v")
			cl.do("stop " + members)
			for _, name := range letters(members) {
				cl.disks[name] = cl.memory(name).Copy()
			}
			cl.do("run " + members + " " + members + ", wait, wait")
			for _, name := range letters(members) {
				cl.wantWarning(name, "dmutex recover")
				wantError(t, cl.wantNoLock(name), ErrNoQuorum, "dmutex recover")
				for _, m := range cl.at(name).Status().Members {
					if m.State != status.StateJoining {
						t.Errorf("%s shows %s as %s, want it joining", name, m.Name, m.State)
					}
				}
			}
			cl.mustRecover("a")
			cl.do("run a " + members + ", wait, wait")
			cl.wantVoters(members, members)
			cl.wantData("a", "l", "v")
		})
	}
}

// One backup is restored repeatedly, with other recoveries in between.
func TestVersionsAndTokensRiseWithEachRestore(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, client x abc, wait"}, func(t *testing.T, cl *cluster) {
		cl.set("a", "l", "v")
		backup, token := cl.memory("a").Copy(), uint64(0)
		for round := range 9 {
			from := []*testbed.MemoryDisk{backup, cl.memory("a"), cl.memory("a")}[round%3].Copy()
			cl.do("wipe abc")
			cl.disks["a"] = from
			cl.mustRecover("a")
			cl.do("run abc abc, wait, wait, wait")
			cl.wake("x")
			cl.wantVoters("abcx", "abc")
			cl.wantData("x", "l", "v")
			token = cl.tokenAbove(token, "x", time.Second)
		}
	})
}

// The operator recovers on a member with an old backup, and then notices that c had the better
// copy.
func TestLogThatWasSetAsideCanBeRecovered(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
		backup := cl.memory("a").Copy()
		cl.set("a", "l", "v")
		cl.do("wipe ab")
		cl.disks["a"] = backup
		cl.mustRecover("a")
		cl.do("run a abc, wait, wait, wait")
		cl.wantData("c", "l", "")
		cl.wantLogged("c", 1, "warning", "the previous values were set aside")

		cl.do("wipe a, stop c")
		if asked, _ := cl.recover("run", "c", "abc", false); len(asked.SetAside) != 1 {
			t.Errorf("got %+v, want the log that was set aside", asked)
		}
		best := cl.memory("c").Copy()
		if err := best.Rename(regexp.MustCompile(`values\.log\.\w+\.old`).FindString(cl.log.String()), statedir.LogFile); err != nil {
			t.Fatal(err)
		}
		cl.disks["c"] = best
		cl.mustRecover("c")
		cl.do("run c c, wait")
		cl.wantData("c", "l", "v")
	})
}
