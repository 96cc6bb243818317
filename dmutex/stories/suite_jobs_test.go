package stories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func fail(context.Context, *dmutex.Lease) error { return io.EOF }

// timeOf returns how long a call of a job waits before its attempt, rounded to whole seconds.
func (s *suite) timeOf(locks *dmutex.Locker, schedule dmutex.Schedule, f work) time.Duration {
	s.t.Helper()
	asked, waited := time.Now(), time.Duration(-1)
	_, err := locks.Mutex("job").DoOnce(s.t.Context(), schedule, func(ctx context.Context, lease *dmutex.Lease) error {
		waited = time.Since(asked).Round(time.Second)
		return f(ctx, lease)
	})
	if waited < 0 {
		s.t.Errorf("the job did not run: %v", err)
	}
	return waited
}

// The database is away for 20 seconds (dkron-io/dkron#414).
func TestJobOutlastsAnOutageOfItsDatabase(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		back := time.Now().Add(20 * time.Second)
		backup := func(context.Context, *dmutex.Lease) error {
			if time.Now().Before(back) {
				return io.EOF
			}
			return nil
		}
		var wg sync.WaitGroup
		for _, locks := range []*dmutex.Locker{s.own, s.other, s.Node("n03").Locker} {
			wg.Go(func() { _, _ = locks.Mutex("job").DoOnce(s.ctx, dmutex.Schedule{Period: "daily"}, backup) })
		}
		wg.Wait()
		if job, err := s.own.Mutex("job").Job(s.ctx); job.State != status.JobSucceeded || len(job.Runs) != 2 {
			t.Errorf("got %+v and %v, want a failure and a success", job, err)
		}
	})
}

// From the third attempt on, the job has failed on the same host, which then waits a little longer.
func TestRetryDelayDoublesUpToItsLimit(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const second = time.Second
	for _, c := range []struct {
		period string
		delay  time.Duration
		want   []time.Duration
	}{
		{"daily UTC", 0, []time.Duration{30 * second, 62 * second, 122 * second}},
		{"ever", 3 * second, []time.Duration{3 * second, 7 * second, 13 * second}},
		{"ever", -1, []time.Duration{0, 0, 0}},
		{"0,10 0 * * * UTC", 0, []time.Duration{30 * second, 60 * second, 60 * second}},
	} {
		t.Run(fmt.Sprint(c.period, " ", c.delay), func(t *testing.T) {
			withNodeAndAgent(t, func(t *testing.T, s *suite) {
				schedule := dmutex.Schedule{Period: c.period, Attempts: 9, RetryDelay: c.delay}
				if waited := s.timeOf(s.other, schedule, fail); waited != 0 {
					t.Errorf("the first attempt has waited for %v", waited)
				}
				for i, want := range c.want {
					if got := s.timeOf(s.own, schedule, fail); got != want {
						t.Errorf("attempt %d has waited for %v, want %v", i+2, got, want)
					}
				}
			})
		})
	}
}

func TestOnlyARecordedFailureOfThePeriodDelaysAnAttempt(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		schedule := dmutex.Schedule{Period: "5m"}
		lose := func(ctx context.Context, _ *dmutex.Lease) error {
			s.want(s.other.Mutex("job").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"}))
			<-ctx.Done()
			return nil
		}
		want := func(why string, locks *dmutex.Locker, f work, delay time.Duration) {
			t.Helper()
			s.want(s.other.Mutex("job").Do(s.ctx, nothing)) // A forced lease keeps its lock for a while.
			if got := s.timeOf(locks, schedule, f); got != delay {
				t.Errorf("%s: the attempt has waited for %v, want %v", why, got, delay)
			}
		}
		time.Sleep(time.Until(time.Now().Truncate(5 * time.Minute).Add(5*time.Minute - 15*time.Second)))
		want("at first", s.own, fail, 0)
		time.Sleep(10 * time.Second)
		want("in the next period", s.other, fail, 0)
		s.want(s.own.Mutex("job").ForgetJob(s.ctx))
		schedule.Period = "ever"
		want("after ForgetJob", s.own, lose, 0)
		want("after a lost lock", s.other, fail, 0)
		want("after the first failure", s.Node("n03").Locker, nothing, 30*time.Second)
	})
}

// The scheduler of a broken host is a little early, and no host waits for the lock (discoproject/disco#98).
func TestBrokenHostDoesNotTakeEveryPeriod(t *testing.T) {
	withAgent(t, func(t *testing.T, s *suite) {
		try := func(host string, result error) error {
			caller := client.New(client.Config{Token: suiteToken, Host: host, Dial: s.agent.dial})
			defer caller.Close()
			lease, err := caller.TryLock(s.ctx, "job", client.Options{Job: &wire.JobRequest{Period: "1m", Asked: time.Now()}})
			if err != nil {
				return err
			}
			return errors.Join(lease.FinishJob(s.ctx, result), lease.Unlock(s.ctx))
		}
		var succeeded []bool
		for _, result := range []error{nil, nil, nil, io.EOF, nil, nil, nil} {
			time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
			broken := later(func() error { return try("broken", io.EOF) })
			time.Sleep(500 * time.Millisecond)
			succeeded = append(succeeded, try("healthy", result) == nil && result == nil)
			<-broken
		}
		if !slices.Equal(succeeded, []bool{false, true, true, false, false, true, true}) {
			t.Errorf("the successes are %v, want the host that has failed last to go last", succeeded)
		}
	})
}

func TestRetryDelayIsAWaitWithoutTheLock(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		schedule := dmutex.Schedule{Period: "ever"}
		s.timeOf(s.other, schedule, fail)
		failed := time.Now()
		if job, err := s.own.Mutex("job").Job(s.ctx); job.Retry.Sub(failed).Round(time.Second) != 30*time.Second {
			t.Errorf("got %+v and %v, want a retry in 30s", job, err)
		}
		err := second(s.own.Mutex("job", dmutex.WithMaxWait(5*time.Second)).DoOnce(s.ctx, schedule, nil))
		s.want(err, dmutex.ErrBusy, context.DeadlineExceeded)
		if took := time.Since(failed).Round(time.Second); took != 5*time.Second || !strings.Contains(err.Error(), "deferred for 30s, because attempt 1") {
			t.Errorf("got %v after %v, want the reason after 5s", err, took)
		}
		reasons := make(chan string, 99)
		m := s.own.Mutex("job", dmutex.WithMaxHold(time.Second), dmutex.WithProgress(func(w status.Waiting) { reasons <- w.String() }))
		result := later(func() error { return second(m.DoOnce(s.ctx, schedule, fail)) })
		for !strings.Contains(<-reasons, "deferred for 25s") {
		}
		s.wantHeld("job", false)
		if err := <-result; !errors.Is(err, io.EOF) || errors.Is(err, dmutex.ErrLost) {
			t.Errorf("got %v, want only the error of the job", err)
		}
		result = later(func() error { return second(m.DoOnce(s.ctx, schedule, nil)) })
		time.Sleep(time.Second)
		s.want(s.own.Close(s.within(5 * time.Second)))
		s.want(<-result, dmutex.ErrClosed)
		if took := time.Since(failed); took > 40*time.Second {
			t.Errorf("Close has ended the delay only after %v", took)
		}
	})
}

func TestDelayEndsWhenItsFailureIsNoLongerTheLatestRun(t *testing.T) {
	for _, forget := range []bool{true, false} {
		withNodeAndAgent(t, func(t *testing.T, s *suite) {
			s.timeOf(s.other, dmutex.Schedule{Period: "ever"}, fail)
			failed := time.Now()
			time.AfterFunc(7*time.Second, func() {
				if forget {
					s.want(s.other.Mutex("job").ForgetJob(s.ctx))
				} else {
					s.timeOf(s.other, dmutex.Schedule{Period: "ever", RetryDelay: -1}, nothing)
				}
			})
			ran, err := s.own.Mutex("job").DoOnce(s.ctx, dmutex.Schedule{Period: "ever", RetryDelay: time.Minute}, nothing)
			if took := time.Since(failed).Round(time.Second); ran != forget || err != nil || took != 10*time.Second {
				t.Errorf("got %v and %v after %v, want %v after 10s", ran, err, took, forget)
			}
		})
	}
}

// The job always fails on n01, whose four callers arrive first (dkron-io/dkron#1585). It may have
// failed once on the healthy host before.
func TestHostThatHasFailedLetsAnotherGoFirst(t *testing.T) {
	for _, delay := range testsize.First(1, []time.Duration{0, -1, 5 * time.Second, 1 << 62}) {
		for i, link := range []time.Duration{time.Millisecond, 150 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond} {
			failedBefore := i / 2
			t.Run(fmt.Sprint(delay, " ", link), func(t *testing.T) {
				withNodeAndAgent(t, func(t *testing.T, s *suite) {
					s.SetLink(dmutextest.Link{Delay: link})
					schedule := dmutex.Schedule{Period: "10m", RetryDelay: delay}
					for range failedBefore {
						s.timeOf(s.other, schedule, fail)
					}
					var wg sync.WaitGroup
					var once sync.Once
					call := func(locks *dmutex.Locker, f work) {
						for range 4 {
							wg.Go(func() { _, _ = locks.Mutex("job").DoOnce(s.ctx, schedule, f) })
						}
					}
					call(s.own, func(context.Context, *dmutex.Lease) error {
						once.Do(func() { call(s.other, nothing) })
						time.Sleep(4 * link)
						return io.EOF
					})
					wg.Wait()
					job, err := s.own.Mutex("job").Job(s.ctx)
					if job.State != status.JobSucceeded || job.Latest().Attempt != 2+failedBefore {
						t.Errorf("got %+v and %v, want a success after one attempt on n01", job, err)
					}
				})
			})
		}
	}
}

// After a power cut, a scheduler may start before the agent listens (dkron-io/dkron#256).
func TestJobWaitsForItsAgent(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, late := range []time.Duration{4 * time.Second, 299 * time.Second, 301 * time.Second} {
		withAgent(t, func(t *testing.T, s *suite) {
			began := time.Now()
			locks := lab.Connect(client.New(client.Config{Token: suiteToken, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if time.Since(began) < late {
					return nil, errors.New("connection refused")
				}
				return s.agent.dial(ctx, network, addr)
			}}))
			defer locks.Close(s.ctx)
			s.want(locks.Mutex("job").Do(t.Context(), nothing), dmutex.ErrNoAgent)
			began = time.Now()
			ran, err := locks.Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, nothing)
			took := time.Since(began).Truncate(time.Second)
			if inTime := late < 5*time.Minute; ran != inTime || errors.Is(err, dmutex.ErrNoAgent) == inTime || took != min(late, 5*time.Minute) {
				t.Errorf("with an agent that is %v late, got %v and %v after %v", late, ran, err, took)
			}
		})
	}
}

func TestJobGivesUpFiveMinutesAfterItsAgentHasDied(t *testing.T) {
	withAgent(t, func(t *testing.T, s *suite) {
		defer s.lock(s.other.Mutex("job")).Unlock()
		began := time.Now()
		time.AfterFunc(time.Minute, s.agent.stop)
		s.want(second(s.own.Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, nil)), dmutex.ErrNoAgent)
		if took := time.Since(began).Round(time.Second); took != 6*time.Minute {
			t.Errorf("the call has ended after %v, want 6m", took)
		}
	})
}

func TestWaitThatEndsJustAfterARetryDelayIsNoOutage(t *testing.T) {
	withClients(t, 2, func(t *testing.T, _ *lab.Cluster, clients []*dmutex.Node) {
		schedule := dmutex.Schedule{Period: "ever", RetryDelay: time.Second}
		for wait := time.Second - 4*roundTrip; wait < time.Second+4*roundTrip; wait += roundTrip / 2 {
			name := wait.String()
			if err := second(clients[0].Mutex(name).DoOnce(t.Context(), schedule, fail)); !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			err := second(clients[1].Mutex(name, dmutex.WithMaxWait(wait)).DoOnce(t.Context(), schedule, fail))
			timedOut := errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, dmutex.ErrNoQuorum)
			if !errors.Is(err, io.EOF) && !timedOut {
				t.Errorf("after %v: got %v, want an attempt, or a timeout that blames no member", wait, err)
			}
		}
	})
}

func (s *suite) setDisksFull(full bool) {
	for _, name := range s.Names() {
		s.SetDiskFull(name, full)
	}
}

// endWithFullDisks runs a job that fills all disks and returns result. It calls then a minute after
// the end of the job, and returns for how long DoOnce has continued after that end.
func (s *suite) endWithFullDisks(ctx context.Context, result error, then func()) (time.Duration, error) {
	var ended time.Time
	_, err := s.own.Mutex("job").DoOnce(ctx, dmutex.Schedule{Period: "ever"}, func(context.Context, *dmutex.Lease) error {
		s.setDisksFull(true)
		ended = time.Now()
		time.AfterFunc(time.Minute, then)
		return result
	})
	return time.Since(ended), err
}

func TestResultIsRecordedWhenTheDisksRecover(t *testing.T) {
	for want, result := range map[status.JobState]error{status.JobSucceeded: nil, status.JobFailed: io.EOF} {
		withNodeAndAgent(t, func(t *testing.T, s *suite) {
			took, err := s.endWithFullDisks(s.ctx, result, func() { s.setDisksFull(false) })
			s.want(err, result)
			if took < time.Minute || took > time.Minute+suiteTTL {
				t.Errorf("DoOnce returned %v after the job, but the disks recovered after a minute", took)
			}
			if job, err := s.other.Mutex("job").Job(s.ctx); job.Latest().State != want {
				t.Errorf("got %+v and %v, want the state %s", job, err, want)
			}
		})
	}
}

func TestRetriesOfAResultEnd(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, c := range map[string]struct {
		event func(s *suite, cancel func())
		after time.Duration
		cause error
	}{
		"at the time limit": {func(*suite, func()) {}, 10 * time.Minute, dmutex.ErrNoStorage},
		"after the context": {func(_ *suite, cancel func()) { cancel() }, 61250 * time.Millisecond, dmutex.ErrNoStorage},
		"a lease TTL after a step-down": {
			func(s *suite, _ func()) {
				s.want(s.other.Mutex("job").RequestStepDown(s.ctx, dmutex.UnlockRequest{By: "ann"}))
			},
			61250*time.Millisecond + suiteTTL, dmutex.ErrNoStorage,
		},
		"when Close gives up": {
			func(s *suite, _ func()) { _ = s.own.Close(s.within(5 * time.Second)) }, 65 * time.Second, dmutex.ErrLost,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNodeAndAgent(t, func(t *testing.T, s *suite) {
				ctx, cancel := context.WithCancel(s.ctx)
				defer cancel()
				took, err := s.endWithFullDisks(ctx, nil, func() { c.event(s, cancel) })
				s.want(err, dmutex.ErrNotRecorded, c.cause)
				if took < c.after || took > c.after+time.Second/2 {
					t.Errorf("DoOnce returned %v after the job, want %v", took, c.after)
				}
			})
		})
	}
}

// Cron reports a job only when its call has ended.
func TestJobWithoutAQuorumFailsWhenItsPeriodHasEnded(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		s.Kill("n02")
		s.Kill("n03")
		asked := time.Now()
		end := asked.Truncate(15 * time.Minute).Add(15*time.Minute - 10*time.Second)
		var wg sync.WaitGroup
		for period, want := range map[string]time.Duration{"1m": 10 * time.Minute, "15m UTC": end.Sub(asked)} {
			wg.Go(func() {
				ran, err := s.own.Mutex(period).DoOnce(s.ctx, dmutex.Schedule{Period: period}, fail)
				took := time.Since(asked)
				if ran || !errors.Is(err, dmutex.ErrNoQuorum) || !strings.Contains(err.Error(), "before its period ended") ||
					took < want || took > want+time.Second {
					t.Errorf("%s: got %v after %v, want no quorum after %v", period, err, took, want)
				}
			})
		}
		wg.Wait()
	})
}

func TestJobWaitsForAHolderBeyondItsPeriod(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		holder, err := s.other.Mutex("job").Lock(s.ctx)
		s.want(err)
		time.AfterFunc(10*time.Minute, func() { s.Isolate("n01") }) // A short outage does not end the wait.
		time.AfterFunc(10*time.Minute+20*time.Second, s.Heal)
		time.AfterFunc(11*time.Minute, func() { _ = holder.Unlock() })
		if waited := s.timeOf(s.own, dmutex.Schedule{Period: "1m"}, fail); waited != 11*time.Minute {
			t.Errorf("the job has run after %v, want 11 minutes", waited)
		}
	})
}
