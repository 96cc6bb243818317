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
func (s *site) recover(verb, name, peers string, answer bool) (asked status.Recovery, err error) {
	cfg := insecureConfig()
	cfg.LeaseTTL = 3 * time.Second
	s.settings(verb, name, peers)(&cfg)
	err = Recover(cfg, func(r status.Recovery) bool { asked = r; return answer })
	return asked, err
}

// mustRecover stops a member of the cluster a, b, c, and recovers the cluster on it.
func (s *site) mustRecover(name string) status.Recovery {
	s.t.Helper()
	s.stop(name)
	asked, err := s.recover("run", name, "abc", true)
	if err != nil {
		s.t.Fatal(err)
	}
	return asked
}

// wantData checks the data of a value, as the named node reads it.
func (s *site) wantData(name, lock, want string) {
	s.t.Helper()
	if got, err := s.at(name).Mutex(lock).Peek(s.t.Context()); err != nil || string(got.Data) != want {
		s.t.Errorf("%s finds %q in %s and %v, want %q", name, got.Data, lock, err, want)
	}
}

// wantJob checks whether the job "job" runs when the named node requests it.
func (s *site) wantJob(name string, want bool) {
	s.t.Helper()
	ran, err := s.at(name).Mutex("job").DoOnce(s.t.Context(), Schedule{Period: "daily"}, func(context.Context, *Lease) error { return nil })
	if err != nil || ran != want {
		s.t.Errorf("on %s, the job has run: %v, %v; want %v", name, ran, err, want)
	}
}

func TestRecoverFromALostMajority(t *testing.T) {
	for _, copied := range []bool{false, true} {
		atSite(t, "found abc abc, client x abc, wait, cut a", func(t *testing.T, s *site) {
			token := s.tokenAbove(0, "b", testTTL) // The survivor does not know this token.
			s.do("wipe bc, heal a, run bc abc, wait")
			_ = s.wantNoLock("a")
			s.stop("a")
			if copied {
				s.disks["a"] = s.memory("a").Copy()
			}
			asked := s.mustRecover("a").Membership
			if asked.Configuration != 1 || strings.Join(asked.Voters, "") != "abc" || asked.Cluster != s.at("b").Status().Membership.Cluster {
				t.Fatalf("the question was about %+v, want version 1 of the cluster", asked)
			}
			if _, err := s.disk("a").Stat(checkpointFile); err == nil {
				t.Error("the checkpoint still exists")
			}
			s.do("run a abc, wait, wait")
			s.wake("x")
			s.wantVoters("abcx", "abc")
			s.tokenAbove(token, "x", time.Second)
		})
	}
}

func TestRecoverThatFailsChangesNothing(t *testing.T) {
	atSite(t, "run c abc, stop c, found ab ab, wait, stop a", func(t *testing.T, s *site) {
		if _, err := s.recover("run", "a", "abc", false); err == nil || !strings.Contains(err.Error(), "not confirmed") {
			t.Errorf("got %v, want that the recovery was not confirmed", err)
		}
		for want, try := range map[string][2]string{
			"another node is running": {"run", "b"}, "holds no configuration": {"run", "c"}, "only a member with": {"fixed", "a"},
		} {
			asked, err := s.recover(try[0], try[1], "abc", true)
			if wantStateDirError(t, err, want); asked.Membership.Voters != nil {
				t.Errorf("%s: Recover has asked for a confirmation", want)
			}
		}
		s.do("run a ab")
		if statedir.ClockID() == "" { // This system has no clean restarts.
			s.do("wait")
		}
		s.wantVoters("ab", "ab")
	})
}

func TestRecoveryKeepsTheWritesThatAMemberHadMissed(t *testing.T) {
	for outage, end := range map[string]string{"stop c": "run c abc", "kill c": "run c abc", "cut c": "heal c"} {
		atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
			s.set("a", "changed", "old")
			s.set("a", "deleted", "old")
			s.do(outage + ", wait")
			s.set("a", "changed", "new")
			s.set("a", "deleted", "")
			s.wantJob("a", true)
			written := time.Now()
			s.do(end)
			time.Sleep(catchUpPause + testTTL)
			s.do("wipe ab")
			if r := s.mustRecover("c"); r.Values != 1 || r.Jobs != 1 || r.CaughtUp.Before(written) || r.CaughtUp.After(time.Now()) {
				t.Errorf("%s: got %+v, want a value, a job and a time after %v", outage, r, written)
			}
			s.do("run abc abc, wait, wait")
			s.wantData("a", "changed", "new")
			s.wantData("a", "deleted", "")
			s.wantJob("b", false)
		})
	}
}

func TestSurvivorWithAFastClockDoesNotSeemNewer(t *testing.T) {
	atSite(t, "", func(t *testing.T, s *site) {
		s.walls["c"] = 2 * time.Minute
		s.do("found abc abc, wait")
		if got := s.mustRecover("c").CaughtUp; got.IsZero() || got.After(time.Now()) {
			t.Errorf("c has caught up at %v, want a time before %v", got, time.Now())
		}
	})
}

func TestRecoverRefusesAMemberThatNeverHadTheValues(t *testing.T) {
	for _, end := range []string{"stop a", "kill a", "stop cb, wait, stop a", "stop abc, run a abc, wait, stop a"} {
		atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
			s.set("a", "l", "v")
			token := s.tokenAbove(0, "a", testTTL)
			s.do("wipe ab, run ab abc, wait, " + end)
			_, err := s.recover("run", "a", "abc", true)
			wantStateDirError(t, err, "a member that has them, such as c;")

			s.do("wipe c")
			if r, err := s.recover("run", "a", "a", true); err != nil || !r.CaughtUp.IsZero() {
				t.Fatalf("%s: got %+v and %v, want a recovery without values", end, r, err)
			}
			s.do("run a a, wait")
			s.tokenAbove(token, "a", testTTL)
		})
	}
}

func TestCopiesOfAllDirectoriesNameTheWayOut(t *testing.T) {
	for _, members := range []string{"a", "abc"} {
		atSite(t, "found "+members+" "+members+", wait", func(t *testing.T, s *site) {
			s.set("a", "l", "v")
			s.do("stop " + members)
			for _, name := range letters(members) {
				s.disks[name] = s.memory(name).Copy()
			}
			s.do("run " + members + " " + members + ", wait, wait")
			for _, name := range letters(members) {
				s.wantWarning(name, "dmutex recover")
				wantError(t, s.wantNoLock(name), ErrNoQuorum, "dmutex recover")
				for _, m := range s.at(name).Status().Members {
					if m.State != status.StateJoining {
						t.Errorf("%s shows %s as %s, want it joining", name, m.Name, m.State)
					}
				}
			}
			s.mustRecover("a")
			s.do("run a " + members + ", wait, wait")
			s.wantVoters(members, members)
			s.wantData("a", "l", "v")
		})
	}
}

// One backup is restored repeatedly, with other recoveries in between.
func TestVersionsAndTokensRiseWithEachRestore(t *testing.T) {
	atSite(t, "found abc abc, client x abc, wait", func(t *testing.T, s *site) {
		s.set("a", "l", "v")
		backup, token := s.memory("a").Copy(), uint64(0)
		for round := range 9 {
			from := []*testbed.MemoryDisk{backup, s.memory("a"), s.memory("a")}[round%3].Copy()
			s.do("wipe abc")
			s.disks["a"] = from
			s.mustRecover("a")
			s.do("run abc abc, wait, wait, wait")
			s.wake("x")
			s.wantVoters("abcx", "abc")
			s.wantData("x", "l", "v")
			token = s.tokenAbove(token, "x", time.Second)
		}
	})
}

// The operator recovers on a member with an old backup, and then notices that c had the better
// copy.
func TestLogThatWasSetAsideCanBeRecovered(t *testing.T) {
	atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
		backup := s.memory("a").Copy()
		s.set("a", "l", "v")
		s.do("wipe ab")
		s.disks["a"] = backup
		s.mustRecover("a")
		s.do("run a abc, wait, wait, wait")
		s.wantData("c", "l", "")
		s.wantLogged("c", 1, "warning", "the previous values were set aside")

		s.do("wipe a, stop c")
		if asked, _ := s.recover("run", "c", "abc", false); len(asked.SetAside) != 1 {
			t.Errorf("got %+v, want the log that was set aside", asked)
		}
		best := s.memory("c").Copy()
		if err := best.Rename(regexp.MustCompile(`values\.log\.\w+\.old`).FindString(s.log.String()), statedir.LogFile); err != nil {
			t.Fatal(err)
		}
		s.disks["c"] = best
		s.mustRecover("c")
		s.do("run c c, wait")
		s.wantData("c", "l", "v")
	})
}
