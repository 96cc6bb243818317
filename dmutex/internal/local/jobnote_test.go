package local_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func withMembers(t *testing.T, test func(*testing.T, *rig.Cluster)) {
	t.Helper()
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, test)
}

// runs asks for the job "job" on a node, and reports whether it has run.
func runs(cl *rig.Cluster, node, period string, options ...dmutex.Option) bool {
	cl.T.Helper()
	ran, err := cl.At(node).Mutex("job", options...).DoOnce(cl.T.Context(), dmutex.Schedule{Period: period + " UTC", Attempts: 1}, rig.Succeed)
	if err != nil {
		cl.T.Errorf("%s: %v", node, err)
	}
	return ran
}

func pauseJob(cl *rig.Cluster, node, name string, lasts time.Duration) status.Job {
	cl.T.Helper()
	job, err := proxy.Of(cl.At(node)).PauseJob(cl.T.Context(), name, lasts)
	rig.WantError(cl.T, err, nil)
	return job
}

func resumeJob(cl *rig.Cluster, node string) {
	cl.T.Helper()
	rig.WantError(cl.T, rig.ErrorOf(proxy.Of(cl.At(node)).ResumeJob(cl.T.Context(), "job")), nil)
}

// miss makes a call that cannot start the job.
func miss(cl *rig.Cluster, node, period string) {
	cl.T.Helper()
	held, err := proxy.Of(cl.At(node)).Lock(cl.T.Context(), proxy.Request{Lock: "job"})
	rig.WantError(cl.T, err, nil)
	request := rig.BeginNow(period + " UTC")
	request.CannotRun = "no program"
	if response, err := held.BeginJob(cl.T.Context(), request); response.Run || err != nil {
		cl.T.Errorf("got %+v and %v", response, err)
	}
	rig.MustUnlock(cl.T, held)
}

func TestPausedJobIsSkippedEverywhere(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		first := pauseJob(cl, "a", "job", time.Hour)
		if again := pauseJob(cl, "b", "job", 0); !again.Pause.Since.Equal(first.Pause.Since) || !again.Pause.Until.IsZero() {
			t.Errorf("the pause %v has become %v", first.Pause, again.Pause)
		}
		cl.Do("kill abc, run abc abc, wait")
		rig.WantJobState(cl, "c", status.JobPaused)
		if runs(cl, "a", "daily") || runs(cl, "b", "daily") || runs(cl, "c", "daily") {
			t.Error("the paused job has run")
		}
		rig.WantError(t, rig.ErrorOf(cl.At("a").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "ever"}, nil)), dmutex.ErrBusy, "paused")
		resumeJob(cl, "c")
		if jobs, err := rig.Collect(cl.At("a").Jobs(t.Context(), "")); len(jobs) > 0 || err != nil {
			t.Errorf("after the pause, the jobs are %+v: %v", jobs, err)
		}
		if !runs(cl, "b", "daily") {
			t.Error("the resumed job has not run")
		}
	})
}

// A waiter has read the note before the pause, at any distance from the end of the run ahead of it.
func TestPauseDuringARunStopsItsRetry(t *testing.T) {
	for before := time.Duration(0); before < time.Second; before += 100 * time.Millisecond {
		withMembers(t, func(t *testing.T, cl *rig.Cluster) {
			schedule := dmutex.Schedule{Period: "daily UTC", RetryDelay: -1}
			var retry sync.WaitGroup
			_, _ = cl.At("a").Mutex("job").DoOnce(t.Context(), schedule, func(context.Context, *dmutex.Lease) error {
				retry.Go(func() {
					if ran, err := cl.At("b").Mutex("job").DoOnce(t.Context(), schedule, rig.Succeed); ran || err != nil {
						t.Errorf("a caller from %v before the pause has run: %v, %v", before, ran, err)
					}
				})
				time.Sleep(before)
				if job := pauseJob(cl, "c", "job", 0); job.State != status.JobRunning {
					t.Errorf("the job is %s", job.State)
				}
				return errors.New("the run has failed")
			})
			retry.Wait()
		})
	}
}

func TestJobHasAWholePeriodAfterItsPause(t *testing.T) {
	for _, lasts := range []time.Duration{0, time.Minute} {
		withMembers(t, func(t *testing.T, cl *rig.Cluster) {
			runs(cl, "a", "10s")
			pauseJob(cl, "a", "job", lasts)
			time.Sleep(55 * time.Second)
			rig.WantJobState(cl, "b", status.JobPaused)
			time.Sleep(5 * time.Second)
			resumeJob(cl, "c")
			time.Sleep(9 * time.Second)
			rig.WantJobState(cl, "b", status.JobSucceeded)
			time.Sleep(11 * time.Second)
			rig.WantJobState(cl, "b", status.JobOverdue)
		})
	}
}

func TestPauseCostsARunNoRoundTrip(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		const oneWay = 150 * time.Millisecond
		cl.SetDelays("a", oneWay, "b", "c")
		time.Sleep(10 * time.Second)
		for i := range 10 {
			began := time.Now()
			_, _ = cl.At("a").Mutex(fmt.Sprint(i)).DoOnce(t.Context(), dmutex.Schedule{Period: "daily UTC"}, func(context.Context, *dmutex.Lease) error {
				if took := time.Since(began); took >= 5*oneWay {
					t.Errorf("job %d has begun after %v, want two round trips", i, took)
				}
				return nil
			})
		}
	})
}

func TestMissUsesNoAttemptAndEndsWithTheNext(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		for runsBefore := range 2 {
			miss(cl, "a", "20s")
			miss(cl, "b", "20s")
			if job := rig.WantJobState(cl, "c", status.JobFailed); len(job.Runs) != runsBefore || job.Miss.Detail != "no program" {
				t.Errorf("after a miss, the job is %+v", job)
			}
			if !runs(cl, "b", "20s") {
				t.Error("the miss has used the attempt")
			}
			miss(cl, "a", "20s")
			rig.WantJobState(cl, "c", status.JobSucceeded)
			time.Sleep(20 * time.Second)
		}
		for range 2 { // The second miss has no run before it.
			miss(cl, "a", "20s")
			rig.WantError(t, cl.At("b").Mutex("job").ForgetJob(t.Context()), nil)
			if job, err := cl.At("c").Mutex("job").Job(t.Context()); job.Name != "" || err != nil {
				t.Errorf("the forgotten job is %+v: %v", job, err)
			}
		}
	})
}

// The records and the notes end their pages at different names, and the notes of long names have another order.
func TestListHasEachJobOnceWithItsNote(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		var want []string
		var all sync.WaitGroup
		for i := range 240 {
			name := fmt.Sprintf("%d/%s%03d", i%3, strings.Repeat("é", []int{0, 97, 120}[i%3]), i)
			hasRun, isPaused := i%5 < 2, i%5 > 0
			want = append(want, fmt.Sprint(name, hasRun, isPaused))
			all.Go(func() {
				if hasRun {
					_, _ = cl.At("a").Mutex(name).DoOnce(t.Context(), dmutex.Schedule{Period: "daily UTC"}, rig.Succeed)
				}
				if isPaused {
					pauseJob(cl, "b", name, 0)
				}
			})
		}
		all.Wait()
		slices.Sort(want)
		for _, prefix := range []string{"", "1/", "2/" + strings.Repeat("é", 120) + "1"} {
			var got []string
			for q := (wire.JobQuery{Prefix: prefix, Limit: 1}); ; {
				list, err := proxy.Of(cl.At("c")).ListJobs(t.Context(), q)
				rig.WantError(t, err, nil)
				for _, j := range list.Jobs {
					got = append(got, fmt.Sprint(j.Name, len(j.Runs) > 0, j.State == status.JobPaused))
				}
				if q.After = list.Next; q.After == "" {
					break
				}
			}
			if want := slices.DeleteFunc(slices.Clone(want), func(s string) bool { return !strings.HasPrefix(s, prefix) }); !slices.Equal(got, want) {
				t.Errorf("the prefix %.10q has %d jobs, want %d, or they differ", prefix, len(got), len(want))
			}
		}
	})
}

func TestNoUserHasTheLockOfANote(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		rig.WantError(t, rig.ErrorOf(cl.At("a").Mutex("\uFDD0job").Lock(t.Context())), dmutex.ErrInvalid, "reserved")
	})
}

func TestNoEventNamesTheLockOfANote(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		var events atomic.Int64
		proxy.Of(cl.At("a")).Subscribe(func(e status.Event) {
			if events.Add(1); strings.Contains(e.Lock, "\uFDD0") {
				t.Errorf("got the event %+v", e)
			}
		})
		miss(cl, "a", "daily")
		pauseJob(cl, "a", "job", 0)
		if events.Load() == 0 {
			t.Error("the job's own lock has no events")
		}
	})
}

func TestMissThatCannotBeRecordedIsLogged(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		runs(cl, "a", "10s")
		time.Sleep(10 * time.Second)
		cl.Do("fill abc")
		miss(cl, "a", "10s")
		time.Sleep(time.Second)
		if log := cl.Log.String(); !strings.Contains(log, problem.MissUnrecorded) {
			t.Errorf("the log is %s", log)
		}
	})
}

// The members fail at any point of a call, which may be reading or writing the note then.
func TestErrorsNameTheJobAndNotItsNote(t *testing.T) {
	for after := 5 * time.Millisecond; after < 100*time.Millisecond; after += 10 * time.Millisecond {
		for _, patience := range []time.Duration{after, 200 * time.Millisecond, time.Minute} {
			withMembers(t, func(t *testing.T, cl *rig.Cluster) {
				cl.SetDelays("a", 10*time.Millisecond, "b", "c")
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				var call sync.WaitGroup
				call.Go(func() {
					if _, err := proxy.Of(cl.At("a")).PauseJob(ctx, "job", 0); strings.Contains(fmt.Sprint(err), `\ufdd0`) {
						t.Errorf("after %v of %v: %v", after, patience, err)
					}
				})
				time.Sleep(after)
				cl.Do("kill bc")
				call.Wait()
			})
		}
	}
}

func TestOneSlowMemberDelaysNoJob(t *testing.T) {
	for _, slow := range []string{"b", "c"} {
		withMembers(t, func(t *testing.T, cl *rig.Cluster) {
			cl.SetDelays("a", time.Millisecond, "b", "c")
			time.Sleep(10 * time.Second)
			cl.SetDelays("a", 400*time.Millisecond, slow)
			if began := time.Now(); !runs(cl, "a", "daily") || time.Since(began) > 100*time.Millisecond {
				t.Errorf("with a slow %s, the job takes %v", slow, time.Since(began))
			}
		})
	}
}

// A node fails at any point of its pause, and may leave the lock of the note held until its lease expires.
func TestPauseNamesTheCallThatBlocksIt(t *testing.T) {
	blocked := 0
	for after := 5 * time.Millisecond; after < 100*time.Millisecond; after += 10 * time.Millisecond {
		withMembers(t, func(t *testing.T, cl *rig.Cluster) {
			cl.SetDelays("c", 10*time.Millisecond, "a", "b")
			var call sync.WaitGroup
			target := proxy.Of(cl.At("c"))
			call.Go(func() { _, _ = target.PauseJob(t.Context(), "job", 0) })
			time.Sleep(after)
			cl.Do("kill c")
			call.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := proxy.Of(cl.At("a")).ResumeJob(ctx, "job"); err != nil {
				rig.WantError(t, err, dmutex.ErrBusy, `job "job" is busy: c is pausing the job`)
				blocked++
			}
		})
	}
	if blocked == 0 {
		t.Error("no call has found the note locked")
	}
}
