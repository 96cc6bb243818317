package stories

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

func TestBusyErrorNamesTheHolder(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		s.lock(s.other.Mutex("a/b", dmutex.WithLabel("rival")))
		for name, kind := range everyKind() {
			m := s.own.Mutex("a/b", kind)
			canceled, cancel := context.WithCancel(s.ctx)
			time.AfterFunc(5*time.Second, cancel)
			for _, c := range []struct{ err, cause error }{
				{m.Do(canceled, nothing), context.Canceled},
				{m.TryDo(s.ctx, nothing), dmutex.ErrBusy},
				{m.Do(s.within(time.Second), nothing), context.DeadlineExceeded},
				{s.own.Mutex("a/b", kind, dmutex.WithMaxWait(time.Minute)).Do(s.ctx, nothing), context.DeadlineExceeded},
			} {
				s.want(c.err, dmutex.ErrBusy, c.cause)
				if busy, ok := errors.AsType[*dmutex.Error](c.err); !ok || busy.Label != "rival" || busy.Lock != "a/b" {
					t.Errorf("%s: got %v, want the label of the holder", name, c.err)
				}
			}
		}
	})
}

func TestNoQuorumErrorNamesTheMissingMembers(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		s.Isolate("n01")
		time.Sleep(suiteTTL)
		m := s.own.Mutex("x")
		canceled, cancel := context.WithCancel(s.ctx)
		time.AfterFunc(5*time.Second, cancel)
		for i, err := range []error{
			m.Do(canceled, nothing), m.TryDo(s.ctx, nothing), m.Do(s.within(time.Second), nothing),
			second(m.Peek(s.ctx)), second(m.Job(s.ctx)), second(m.Inspect(s.ctx)), second(s.own.Inspect(s.ctx)),
		} {
			tooFew, ok := errors.AsType[*dmutex.Error](err)
			if !ok || !slices.Equal(tooFew.Missing, []string{"n02", "n03"}) || !strings.Contains(err.Error(), "n02, n03") {
				t.Errorf("call %d: got %v, want n02 and n03 as missing", i, err)
			}
		}
	})
}

func TestInvalidCallsFailWithoutAWait(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		s.lock(s.other.Mutex("x"))
		reader := s.lock(s.own.Mutex("reader", dmutex.WithShared()))
		writer := s.lock(s.own.Mutex("writer"))
		once := func(schedule dmutex.Schedule, opts ...dmutex.Option) error {
			return second(s.own.Mutex("x", opts...).DoOnce(s.ctx, schedule, nothing))
		}
		lock := func(opts ...dmutex.Option) error { return s.own.Mutex("x", opts...).Do(s.ctx, nothing) }
		bad := s.own.Mutex("a\nb")
		began := time.Now()
		for i, err := range []error{
			bad.Do(s.ctx, nothing), second(bad.Peek(s.ctx)), second(bad.Inspect(s.ctx)), second(bad.Job(s.ctx)), bad.ForgetJob(s.ctx),
			lock(dmutex.WithLimit(0)), lock(dmutex.WithLimit(dmutex.MaxLimit + 1)), lock(dmutex.WithLimit(2), dmutex.WithShared()),
			lock(dmutex.WithTTL(time.Millisecond)), lock(dmutex.WithTTL(time.Minute)), lock(dmutex.WithLabel("\x00")),
			once(dmutex.Schedule{}), once(dmutex.Schedule{Period: "7h"}), once(dmutex.Schedule{Period: "daily", Attempts: -1}),
			once(dmutex.Schedule{Period: "ever"}, dmutex.WithShared()), once(dmutex.Schedule{Period: "ever"}, dmutex.WithLimit(2)),
			second(reader.Token(s.ctx)), second(reader.Value(s.ctx)),
			writer.Update(s.ctx, valueOf(strings.Repeat("x", dmutex.MaxValueBytes+1))),
			s.own.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{}),
			s.own.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann", Successor: "n03"}),
			s.own.Mutex("x").RequestStepDown(s.ctx, dmutex.UnlockRequest{By: "ann", LeaseID: "no ID"}),
			second(dmutex.LockAll(s.ctx)), second(dmutex.LockAll(s.ctx, s.own.Mutex("y"), s.own.Mutex("y"))),
		} {
			if !errors.Is(err, dmutex.ErrInvalid) {
				t.Errorf("call %d: got %v, want ErrInvalid", i, err)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the calls took %v", took)
		}
	})
}

func TestNestedCallDoesNotWaitForItself(t *testing.T) {
	for name, hold := range everyWayToHold() {
		t.Run(name, func(t *testing.T) {
			withNodeAndAgent(t, func(_ *testing.T, s *suite) {
				s.want(hold(s.own.Mutex("x"), s.ctx, func(ctx context.Context, _ *dmutex.Lease) error {
					for _, kind := range everyKind() {
						s.want(s.own.Mutex("x", kind).Do(ctx, nothing), dmutex.ErrInvalid)
					}
					s.want(s.own.Mutex("x").Update(ctx, valueOf("")), dmutex.ErrInvalid)
					return s.own.Mutex("y").Do(ctx, func(ctx context.Context, _ *dmutex.Lease) error {
						s.want(s.own.Mutex("x").Lead(ctx, nothing), dmutex.ErrInvalid)
						return nil
					})
				}))
			})
		})
	}
}

func TestLeaseAfterUnlock(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		type key struct{}
		lease, err := s.own.Mutex("x").Lock(context.WithValue(s.ctx, key{}, "v"))
		s.want(err)
		ctx := lease.Context()
		token, err := lease.Token(s.ctx)
		s.want(errors.Join(err, lease.Unlock()))
		for _, err := range []error{context.Cause(ctx), lease.Unlock(), lease.Update(s.ctx, valueOf("late"))} {
			s.want(err, dmutex.ErrNotHeld)
		}
		if again, err := lease.Token(s.ctx); again != token || err != nil || lease.Remaining() != 0 || ctx.Value(key{}) != "v" {
			t.Errorf("got the token %d, %v and %v left, want %d and nothing left", again, err, lease.Remaining(), token)
		}
		s.want(s.own.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"}), dmutex.ErrNotHeld)
	})
}

func TestHolderLearnsWhyItHasLostTheLock(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		forced := s.lock(s.own.Mutex("forced"))
		s.want(s.other.Mutex("forced").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"}))
		if lost := s.wantLoss(forced.Unlock(), forced, status.ReasonForced); lost.By != "ann" {
			t.Errorf("got %v, want the operator", lost)
		}

		overdue := s.lock(s.own.Mutex("overdue", dmutex.WithMaxHold(time.Minute)))
		<-overdue.Context().Done()
		s.wantLoss(overdue.Update(s.ctx, valueOf("late")), overdue, status.ReasonOverdue)
		s.wantHeld("overdue", true)
		time.Sleep(suiteTTL)
		s.wantHeld("overdue", false)
		s.wantLoss(overdue.Unlock(), overdue, status.ReasonOverdue)

		partitioned := s.lock(s.own.Mutex("partitioned"))
		time.Sleep(time.Second)
		s.Isolate("n01")
		s.lock(s.other.Mutex("partitioned"))
		lost := s.wantLoss(context.Cause(partitioned.Context()), partitioned, status.ReasonPartitioned)
		if !slices.Equal(lost.Missing, []string{"n02", "n03"}) || time.Duration(lost.Since) < suiteTTL/2 {
			t.Errorf("got %v, want the missing members", lost)
		}
	})
}

func TestLockAllHoldsAllLocksOrNone(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		mutexes := []*dmutex.Mutex{s.own.Mutex("z", dmutex.WithLimit(3)), s.own.Mutex("a"), s.own.Mutex("m", dmutex.WithShared())}
		rival := s.lock(s.other.Mutex("z"))
		s.want(second(dmutex.TryLockAll(s.ctx, mutexes...)), dmutex.ErrBusy)
		s.wantHeld("a", false)
		force := func() { s.want(s.other.Mutex("a").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"})) }
		time.AfterFunc(time.Second, force) // LockAll then starts again.
		time.AfterFunc(time.Minute, func() { s.want(rival.Unlock()) })
		held, err := dmutex.LockAll(s.ctx, mutexes...)
		if err != nil || held[0].Slot() == 0 || held[1].Name() != "a" || held.Context().Err() != nil {
			t.Fatalf("got %v and %v, want valid leases in the order of the arguments", held, err)
		}
		s.want(s.own.Mutex("m").Do(held.Context(), nothing), dmutex.ErrInvalid)
		force()
		<-held.Context().Done()
		s.wantLoss(held.Unlock(), held[1], status.ReasonForced)
		s.wantHeld("z", false)
	})
}

func TestUpdateKeepsTheExpiryThatItReceives(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		m := s.own.Mutex("v/x")
		expires := time.Now().Add(time.Minute + time.Nanosecond)
		s.want(m.Update(s.ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("1"), Expires: expires} }))
		s.want(m.Update(s.ctx, func(v dmutex.Value) dmutex.Value {
			v.Data[0]++
			return v
		}))
		if v, err := m.Peek(s.ctx); string(v.Data) != "2" || !v.Expires.Equal(expires) {
			t.Errorf("got %+v and %v, want 2 until %v", v, err, expires)
		}
		s.want(s.own.Mutex("w").Update(s.ctx, valueOf("other")))
		var names []string
		for info, err := range s.own.Values(s.ctx, "v/") {
			s.want(err)
			names = append(names, info.Name)
		}
		time.Sleep(2 * time.Minute)
		if v, err := m.Peek(s.ctx); v.Data != nil || err != nil || !slices.Equal(names, []string{"v/x"}) {
			t.Errorf("got %+v and %v after the expiry, and the list %q", v, err, names)
		}
	})
}

func TestConcurrentUpdatesOfALeaseLoseNothing(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		lease := s.lock(s.own.Mutex("x"))
		grow := func(v dmutex.Value) dmutex.Value { return dmutex.Value{Data: append(v.Data, 'x')} }
		update := func() error { return lease.Update(s.ctx, grow) }
		for _, result := range []<-chan error{later(update), later(update), later(update)} {
			s.want(<-result)
		}
		if v, err := lease.Value(s.ctx); string(v.Data) != "xxx" {
			t.Errorf("got %q and %v", v.Data, err)
		}
	})
}

func TestDoOnceRecordsEachAttempt(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		m := s.own.Mutex("jobs/x")
		want := func(ctx context.Context, attempts int, f work, wantRan bool, state status.JobState, wantErr ...error) {
			t.Helper()
			ran, err := m.DoOnce(ctx, dmutex.Schedule{Period: "ever", Attempts: attempts}, f)
			s.want(err, wantErr...)
			if job, _ := m.Job(s.ctx); ran != wantRan || job.State != state {
				t.Errorf("got %v and the state %s, want %v and %s", ran, job.State, wantRan, state)
			}
		}
		ctx, cancel := context.WithCancel(s.ctx)
		want(ctx, 0, func(context.Context, *dmutex.Lease) error { cancel(); return nil }, true, status.JobFailed, dmutex.ErrNotRecorded)
		want(s.ctx, 0, func(context.Context, *dmutex.Lease) error { return io.EOF }, true, status.JobFailed, io.EOF)
		func() {
			defer func() { _ = recover() }()
			want(s.ctx, 0, func(context.Context, *dmutex.Lease) error { panic("bug") }, true, "")
		}()
		want(s.ctx, 0, nil, false, status.JobFailed, dmutex.ErrNoAttemptsLeft)
		want(s.ctx, 4, nothing, true, status.JobSucceeded)
		want(s.ctx, 9, nil, false, status.JobSucceeded)
		for prefix, count := range map[string]int{"": 1, "jobs/": 1, "other": 0} {
			for _, err := range s.own.Jobs(s.ctx, prefix) {
				s.want(err)
				count--
			}
			if count != 0 {
				t.Errorf("the list under %q lacks %d jobs", prefix, count)
			}
		}
		s.want(m.ForgetJob(s.ctx))
		want(s.ctx, 1, nothing, true, status.JobSucceeded)
	})
}

func TestWaiterAndWatcherSeeTheHolder(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		rival := s.lock(s.other.Mutex("x", dmutex.WithLabel("rival")))
		for holders, err := range s.own.Mutex("x").Watch(s.ctx) {
			if err != nil || len(holders) != 1 || holders[0].Label != "rival" {
				t.Errorf("got %+v and %v", holders, err)
			}
			break
		}
		progress := func(w status.Waiting) {
			if w.Label == "rival" {
				_ = rival.Unlock() // Only the first call succeeds.
			}
		}
		lease := s.lock(s.own.Mutex("x", dmutex.WithProgress(progress)))
		lock, err := s.own.Mutex("x").Inspect(s.ctx)
		cluster, clusterErr := s.own.Inspect(s.ctx)
		s.want(errors.Join(err, clusterErr))
		if len(lock.Holders) != 1 || lock.Holders[0].LeaseID != lease.ID() || len(cluster.Locks) != 1 {
			t.Errorf("got %+v and %+v, want the lease %s", lock, cluster.Locks, lease.ID())
		}
	})
}
