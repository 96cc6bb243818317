package dmutex

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/value"
)

const day = 24 * time.Hour

// wantRun asks for the job "job" with a window of 12 hours, and checks whether it runs.
func (s *site) wantRun(name string, want bool) {
	s.t.Helper()
	ran, err := s.at(name).DoOnce(s.t.Context(), "job", day/2, func(context.Context) error { return nil }, WithMaxWait(10*s.ttl))
	if ran != want || err != nil {
		s.t.Errorf("%s: ran is %v and the error is %v, want %v and nil", name, ran, err, want)
	}
}

// schedule is a timer that fires on the hosts a, b and c, each by its own wall clock.
type schedule struct {
	ticks          int
	period, window time.Duration
	job            func(run int) error // The first run is 0. A nil job succeeds at once.
}

// follow runs a schedule whose first tick is 2 minutes from now. It returns when each run began,
// counted from that tick, and the errors by host.
func (s *site) follow(plan schedule) (runs []time.Duration, errs map[string][]error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	first := time.Now().Add(2 * time.Minute)
	errs = make(map[string][]error)
	job := func(context.Context) error {
		mu.Lock()
		run := len(runs)
		runs = append(runs, time.Since(first))
		mu.Unlock()
		if plan.job == nil {
			return nil
		}
		return plan.job(run)
	}
	for tick := range plan.ticks {
		for _, host := range letters("abc") {
			wg.Go(func() {
				time.Sleep(time.Until(first) + time.Duration(tick)*plan.period - s.walls[host]%day)
				if _, err := s.at(host).DoOnce(s.t.Context(), "job", plan.window, job); err != nil {
					mu.Lock()
					defer mu.Unlock()
					errs[host] = append(errs[host], err)
				}
			})
		}
	}
	wg.Wait()
	return runs, errs
}

// The record of a success does not depend on the host that ran the job.
func TestJobStaysDone(t *testing.T) {
	for name, c := range map[string]struct{ runner, steps string }{
		"its host is killed":                 {"a", "kill a, wait"},
		"its host reboots":                   {"a", "kill a, run a abc, wait"},
		"its host is partitioned":            {"a", "cut a, wait"},
		"its sidecar exits":                  {"x", "stop x, wait"},
		"all reboot, and its host stays off": {"a", "kill abc, wait, run bc abc, wait"},
		"each disk is replaced":              {"a", "wipe a, run a abc, wait, wait, wipe b, run b abc, wait, wait, wipe c, run c abc, wait, wait"},
	} {
		t.Run(name, func(t *testing.T) {
			atSite(t, "found abc abc, client x abc, wait", func(t *testing.T, s *site) {
				s.wantRun(c.runner, true)
				s.do(c.steps)
				s.wantRun("b", false)
				if jobs, err := s.at("c").Jobs(t.Context()); err != nil || len(jobs) != 1 || jobs[0].Host != c.runner {
					t.Errorf("Jobs returned %+v and %v, want the run on %s", jobs, err, c.runner)
				}
			})
		})
	}
}

// The record of a run on c would look a year old, so the other hosts would run the job again.
// The rule of the documentation decides for every order of the times.
func TestJobIsDueByTheDocumentedRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 2 * time.Second
		w := newWorld(t, 3).startAll()
		defer w.close()
		lease, err := w.node(1).Mutex("job").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		zero := time.Now()
		at := func(seconds int) time.Time { return zero.Add(time.Duration(seconds) * time.Second) }
		for began := 1; began <= 5; began++ {
			if err := lease.recordJob(t.Context(), window, status.Job{Asked: at(1), Began: at(began), Ended: at(began + 2)}); err != nil {
				t.Fatal(err)
			}
			for asked := range 9 {
				want := asked >= 3 && asked >= began
				if check, err := lease.checkJob(t.Context(), window, at(asked), at(9)); check.Due != want || err != nil {
					t.Errorf("asked at %d s, after a run that began at %d s: due is %v and the error is %v", asked, began, check.Due, err)
				}
			}
		}
	})
}

func TestHostWhoseClockIsBehindDoesNotRunAndWarnsWhenItSkips(t *testing.T) {
	atSite(t, "", func(t *testing.T, s *site) {
		s.walls["c"] = -365 * day
		s.do("found abc abc, wait")
		_, err := s.at("c").DoOnce(t.Context(), "job", day/2, func(context.Context) error { return nil })
		wantError(t, err, ErrClocksDisagree, "correct the clock")
		s.wantRun("a", true)
		s.wantRun("b", false)
		s.wantRun("c", false)
		s.do("") // The log is written in the background.
		if got := strings.Count(s.log.String(), "behind the members, so the job may be due"); got != 1 {
			t.Errorf("got %d warnings about the clock, want the one of c", got)
		}
	})
}

// With c down, the members cannot tell that the clock of b is wrong. A record that b wrote would
// have expired for everyone else.
func TestJobFailsWhileTheClocksOfTheMembersDisagree(t *testing.T) {
	atSite(t, "", func(t *testing.T, s *site) {
		s.walls["b"] = -365 * day
		s.do("found abc abc, wait, kill c, wait")
		for _, name := range []string{"a", "b"} {
			ran, err := s.at(name).DoOnce(t.Context(), "job", day/2, func(context.Context) error { return nil })
			if wantError(t, err, ErrClocksDisagree, "synchronize the clocks"); ran {
				t.Errorf("the job ran on %s", name)
			}
		}
	})
}

// All connections stall from just before the window ends until after the next tick.
func TestDueJobRunsAfterAnOutage(t *testing.T) {
	atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
		for at, offline := range map[time.Duration]bool{19 * time.Second: true, 65 * time.Second: false} {
			time.AfterFunc(2*time.Minute+at, func() { s.net.SetOffline("a", offline); s.net.SetOffline("b", offline) })
		}
		if runs, errs := s.follow(schedule{ticks: 3, period: time.Minute, window: 20 * time.Second}); len(runs) != 3 || len(errs) > 0 {
			t.Errorf("the job ran at %v with the errors %v, want 3 runs", runs, errs)
		}
	})
}

func TestJobRunsAgainIfItsSuccessWasNotRecorded(t *testing.T) {
	for name, c := range map[string]struct {
		fault, repair string
		cause         error
	}{
		"its host dies":           {"kill a", "wait", ErrLost},
		"its host is partitioned": {"cut a", "wait, heal a", ErrLost},
		"the disks are full":      {"fill abc", "kill abc, free abc, run abc abc, wait", ErrDiskFailed},
	} {
		t.Run(name, func(t *testing.T) {
			atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
				ran, err := s.at("a").DoOnce(t.Context(), "job", day/2, func(context.Context) error { s.do(c.fault); return nil })
				if !ran || !errors.Is(err, ErrNotMarked) || !errors.Is(err, c.cause) {
					t.Errorf("ran is %v and the error is %v, want ErrNotMarked and %v", ran, err, c.cause)
				}
				s.do(c.repair)
				s.wantRun("b", true)
			})
		})
	}
}

// A record from the future is ignored (O4), and an unreadable one makes the call fail (O7).
func TestJobWithADoubtfulRecord(t *testing.T) {
	atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
		now, future := time.Now(), time.Now().Add(day/2+2*time.Minute)
		for i, run := range []status.Job{{Asked: future, Began: now}, {Asked: now, Began: future}} {
			lease := proxyLease{mustLock(t, s.at("a").Mutex("job"))}
			err := lease.RecordJob(t.Context(), day/2, run)
			_, late := lease.CheckJob(t.Context(), day/2, now.Add(-proxy.MaxJobWait-time.Second), now)
			wantError(t, late, ErrClocksDisagree, "more than 7 days ago")
			if err = errors.Join(err, lease.Unlock()); err != nil {
				t.Fatal(err)
			}
			s.wantRun("b", true)
			s.wantRun("b", false)
			s.wantLogged("b", i+1, "warning", "check the clock of a")
		}
		if err := s.at("a").Mutex("job").update(t.Context(), value.SpaceJob, setTo("garbage")); err != nil {
			t.Fatal(err)
		}
		if _, err := s.at("b").DoOnce(t.Context(), "job", day, nil); err == nil || !strings.Contains(err.Error(), "forget the job") {
			t.Errorf("got %v, want an error with advice", err)
		}
	})
}

// Go parses this time, but cannot encode it. One such job would make the whole list unavailable.
func TestJobWithAnInvalidTimeIsUnreadable(t *testing.T) {
	job := decodeJob("job", []byte(`{"host":"a","asked":"2026-03-04T03:00:00Z","began":"2026-03-04T03:00:00+24:00"}`))
	if job != (status.Job{Name: "job"}) {
		t.Errorf("got %+v, want only the name", job)
	}
}

func TestJobsAreListedAndForgotten(t *testing.T) {
	atSite(t, "found abc abc, client x abc, wait", func(t *testing.T, s *site) {
		const count = 250 // With long names, the list has several pages.
		name := func(i int) string { return fmt.Sprintf("%0*d", MaxLockNameBytes, i) }
		asked := time.Now()
		var wg sync.WaitGroup
		for i := range count {
			wg.Go(func() {
				_, _ = s.at("a").DoOnce(t.Context(), name(i), day, func(context.Context) error { time.Sleep(time.Second); return nil })
			})
		}
		wg.Wait()
		s.wantRun("a", true)
		s.set("b", "job", "") // The lock's own value is separate from the job's record.
		s.wantRun("b", false)
		if err := s.at("x").ForgetJob(t.Context(), "job"); err != nil {
			t.Error(err)
		}
		jobs, err := s.at("x").Jobs(t.Context())
		if err != nil || len(jobs) != count {
			t.Fatalf("got %d jobs and %v, want %d", len(jobs), err, count)
		}
		for i, job := range jobs {
			if job.Name != name(i) || job.Host != "a" || !job.Asked.Equal(asked) || !job.Began.After(asked) || job.Ended.Sub(job.Began) != time.Second {
				t.Fatalf("job %d is %+v, want a run of one second on a", i, job)
			}
		}
		s.wantRun("b", true)
		if _, err := s.at("a").DoOnce(t.Context(), "job", 0, nil); err == nil {
			t.Error("a window of zero was accepted")
		}
	})
}

func TestLimitsOfAJobAreExact(t *testing.T) {
	atSite(t, "found a a, wait", func(t *testing.T, s *site) {
		const limit = day + jobClockSlack
		lease := proxyLease{mustLock(t, s.at("a").Mutex("job"))}
		for _, c := range []struct {
			last, waited, clock time.Duration // The times count from the members' time.
			due, warns          bool
			err                 error
		}{
			{last: limit},
			{last: limit + 1, due: true, warns: true},
			{clock: limit, due: true},
			{clock: limit + 1, err: ErrClocksDisagree},
			{clock: -limit},
			{clock: -limit - 1, warns: true},
			{last: -3 * day, clock: -limit, due: true},
			{last: -3 * day, clock: -limit - 1, err: ErrClocksDisagree},
			{waited: proxy.MaxJobWait},
			{waited: proxy.MaxJobWait + 1, err: ErrClocksDisagree},
		} {
			now := s.at("a").Now()
			wantError(t, lease.RecordJob(t.Context(), day, status.Job{Host: "h", Asked: now.Add(c.last), Began: now.Add(c.last)}), nil)
			check, err := lease.CheckJob(t.Context(), day, now.Add(c.clock-c.waited), now.Add(c.clock))
			if check.Due != c.due || (check.Warning != "") != c.warns || !errors.Is(err, c.err) || err == nil && !c.due && check.Last.Host != "h" {
				t.Errorf("%+v: got %+v and %v", c, check, err)
			}
			record, _ := lease.read(t.Context(), value.SpaceJob)
			if got := record.Expires.Sub(now); got != 8*day {
				t.Errorf("the record expires after %v, want the window plus 7 days", got)
			}
		}
		for own, want := range map[time.Duration]time.Duration{0: 7 * day, day: day, 8 * day: 7 * day} {
			m := s.at("a").Mutex("other", WithMaxWait(own))
			if err := unlocked(m.lockForJob(t.Context(), day)); err != nil || m.opts.maxWait != want {
				t.Errorf("a limit of %v became %v with %v, want %v", own, m.opts.maxWait, err, want)
			}
		}
	})
}

func TestJobCountsFromItsCallAndWarnsOfALongWait(t *testing.T) {
	atSite(t, "found a a, wait", func(t *testing.T, s *site) {
		a, failure := s.at("a"), errors.New("the job failed")
		wantError(t, errorOf(a.DoOnce(t.Context(), "job", time.Second, func(context.Context) error { return failure })), failure)
		for _, c := range []struct{ wait, warnings int }{{900, 0}, {3000, 1}} {
			blocker, asked, wait := mustLock(t, a.Mutex("job")), time.Now(), time.Duration(c.wait)*time.Millisecond
			time.AfterFunc(wait, func() { _ = blocker.Unlock() })
			wantError(t, errorOf(a.DoOnce(t.Context(), "job", time.Second, succeed, WithMaxWait(time.Minute))), nil)
			if job, err := a.Job(t.Context(), "job"); err != nil || job.Name != "job" || !job.Asked.Equal(asked) || job.Began.Sub(asked) != wait {
				t.Errorf("got %+v and %v, want a run that was asked for at %v and waited %v", job, err, asked, wait)
			}
			s.do("")
			s.wantLogged("a", c.warnings, "warning", "longer than its window")
		}
	})
}
