package stories

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

type work = func(context.Context, *dmutex.Lease) error

// everyWayToHold returns the calls that run a function under a lock.
func everyWayToHold() map[string]func(*dmutex.Mutex, context.Context, work) error {
	return map[string]func(*dmutex.Mutex, context.Context, work) error{
		"Do":    (*dmutex.Mutex).Do,
		"TryDo": (*dmutex.Mutex).TryDo,
		"Lead":  (*dmutex.Mutex).Lead,
		"DoOnce": func(m *dmutex.Mutex, ctx context.Context, f work) error {
			return second(m.DoOnce(ctx, dmutex.Schedule{Period: "ever"}, f))
		},
	}
}

// The holder needs four lease TTLs to finish, and then still writes its value.
func TestCloseHoldsTheLockUntilTheFunctionReturns(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, hold := range everyWayToHold() {
		t.Run(name, func(t *testing.T) {
			withNodeAndAgent(t, func(t *testing.T, s *suite) {
				held := later(func() error {
					return hold(s.own.Mutex("x"), s.ctx, func(ctx context.Context, l *dmutex.Lease) error {
						<-ctx.Done()
						s.want(context.Cause(ctx), dmutex.ErrClosed)
						time.Sleep(4 * suiteTTL)
						s.want(l.Update(l.Context(), valueOf("flushed")))
						return io.EOF
					})
				})
				time.Sleep(time.Second)
				began := time.Now()
				closed := later(func() error { return s.own.Close(s.ctx) })
				next := s.lock(s.other.Mutex("x"))
				if took := time.Since(began); took < 4*suiteTTL || took > 4*suiteTTL+time.Second {
					t.Errorf("the next holder has the lock after %v, want it just after %v", took, 4*suiteTTL)
				}
				if v, err := next.Value(s.ctx); string(v.Data) != "flushed" {
					t.Errorf("the next holder finds %q and %v", v.Data, err)
				}
				s.want(<-closed)
				s.want(<-held, io.EOF)
				if job, _ := s.other.Mutex("x").Job(s.ctx); name == "DoOnce" && job.State != status.JobFailed {
					t.Errorf("the job is %s, want its result", job.State)
				}
			})
		})
	}
}

func TestCloseAsksEveryKindOfHolderToStepDown(t *testing.T) {
	withNodeAndAgent(t, func(_ *testing.T, s *suite) {
		var leases dmutex.Leases
		for name, kind := range everyKind() {
			leases = append(leases, s.lock(s.own.Mutex(name, kind)))
		}
		both, err := dmutex.LockAll(s.ctx, s.own.Mutex("p"), s.own.Mutex("q"))
		s.want(err)
		closed := later(func() error { return s.own.Close(s.ctx) })
		for _, lease := range append(leases, both...) {
			<-lease.StepDownRequested()
			time.Sleep(suiteTTL)
			s.wantHeld(lease.Name(), true)
			s.want(lease.Unlock())
			s.wantHeld(lease.Name(), false)
		}
		s.want(<-closed)
	})
}

func TestCloseNeverFreesALockThatIsHeld(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, kind := range everyKind() {
		for _, limit := range []time.Duration{0, 2 * suiteTTL} {
			t.Run(name, func(t *testing.T) {
				withNodeAndAgent(t, func(t *testing.T, s *suite) {
					stuck := s.lock(s.own.Mutex("x", kind))
					time.Sleep(time.Second)
					promised := stuck.Remaining()
					began := time.Now()
					s.want(s.own.Close(s.within(limit)), context.DeadlineExceeded)
					closed := time.Now()
					s.wantLoss(context.Cause(stuck.Context()), stuck, status.ReasonClosed)
					s.wantLoss(stuck.Unlock(), stuck, status.ReasonClosed)
					s.lock(s.other.Mutex("x"))
					if free := time.Since(closed); closed.Sub(began) != limit || free < promised*3/4 || free > suiteTTL*5/4 {
						t.Errorf("Close took %v, and the lock was free %v later, want %v and about %v", closed.Sub(began), free, limit, promised)
					}
					s.want(s.own.Close(s.ctx))
				})
			})
		}
	}
}

func TestCloseEndsWaitingCallsAtOnce(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		rival := s.lock(s.other.Mutex("x"))
		m := s.own.Mutex("x")
		waiting := []<-chan error{
			later(func() error { return m.Do(s.ctx, nothing) }),
			later(func() error { return m.Lead(s.ctx, nothing) }),
			later(func() error { return second(dmutex.LockAll(s.ctx, s.own.Mutex("a"), m)) }),
			later(func() (last error) {
				for _, last = range m.Watch(s.ctx) {
					continue
				}
				return last
			}),
		}
		time.Sleep(time.Second)
		began := time.Now()
		s.want(s.own.Close(s.ctx))
		for _, result := range waiting {
			s.want(<-result, dmutex.ErrClosed)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("Close took %v", took)
		}
		for _, err := range []error{m.TryDo(s.ctx, nothing), second(m.Peek(s.ctx)), second(m.Inspect(s.ctx)), s.own.WaitReady(s.ctx)} {
			s.want(err, dmutex.ErrClosed)
		}
		s.want(rival.Unlock())
		s.wantHeld("x", false)
		s.wantHeld("a", false)
	})
}

func TestCloseDoesNotWaitForALostLease(t *testing.T) {
	withNodeAndAgent(t, func(_ *testing.T, s *suite) {
		lost := s.lock(s.own.Mutex("x"))
		s.lock(s.own.Mutex("overdue", dmutex.WithMaxHold(time.Second)))
		closed := later(func() error { return s.own.Close(s.within(2 * suiteTTL)) })
		s.want(s.other.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"}))
		s.want(<-closed)
		s.wantLoss(lost.Unlock(), lost, status.ReasonForced)
	})
}

func TestLeadCampaignsAgainAfterEachTerm(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		operator := s.other.Mutex("x")
		request := dmutex.UnlockRequest{By: "ann"}
		ends := []func(){
			func() { s.want(operator.RequestStepDown(s.ctx, request)) },
			func() { s.want(operator.ForceUnlock(s.ctx, request)) },
			func() {
				s.Isolate("n01")
				time.AfterFunc(3*suiteTTL, s.Heal)
			},
		}
		var last uint64
		err := s.own.Mutex("x").Lead(s.ctx, func(ctx context.Context, l *dmutex.Lease) error {
			token, err := l.Token(ctx)
			if err != nil || token <= last {
				t.Errorf("got the token %d and %v after %d", token, err, last)
			}
			last = token
			if len(ends) == 0 {
				return io.EOF
			}
			ends[0]()
			ends = ends[1:]
			<-ctx.Done()
			return dmutex.ErrInvalid // The result of a term that has ended is discarded.
		})
		s.want(err, io.EOF)
		s.wantHeld("x", false)
	})
}

func TestLeadHandsOffOnlyAfterItsFunctionHasReturned(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		ctx, cancel := context.WithCancel(s.ctx)
		leaders := make(chan string, 4)
		lead := func(name string) work {
			return func(ctx context.Context, _ *dmutex.Lease) error {
				leaders <- name
				<-ctx.Done()
				time.Sleep(2 * suiteTTL)
				leaders <- "nobody"
				return ctx.Err()
			}
		}
		own := later(func() error { return s.own.Mutex("x").Lead(ctx, lead("own")) })
		time.Sleep(time.Second)
		other := later(func() error { return s.other.Mutex("x").Lead(ctx, lead("other")) })
		time.Sleep(time.Second)
		s.want(s.own.Mutex("x").RequestStepDown(s.ctx, dmutex.UnlockRequest{By: "ann", Successor: "n02"}))
		if got := [3]string{<-leaders, <-leaders, <-leaders}; got != [3]string{"own", "nobody", "other"} {
			t.Errorf("the leaders were %q", got)
		}
		cancel()
		s.want(<-own, context.Canceled)
		s.want(<-other, context.Canceled)
	})
}

func TestLeadReturnsTheErrorsThatARetryCannotCure(t *testing.T) {
	withNodeAndAgent(t, func(_ *testing.T, s *suite) {
		s.want(s.own.Mutex("").Lead(s.ctx, nothing), dmutex.ErrInvalid)
		s.want(s.own.Mutex("x", dmutex.WithTTL(time.Hour)).Lead(s.ctx, nothing), dmutex.ErrInvalid)
		s.lock(s.other.Mutex("x"))
		s.want(s.own.Mutex("x", dmutex.WithMaxWait(time.Second)).Lead(s.ctx, nothing), dmutex.ErrBusy, context.DeadlineExceeded)
	})
}

func TestWaitReadySaysWhatIsMissing(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		s.Isolate("n01")
		time.Sleep(suiteTTL)
		err := s.own.WaitReady(s.within(time.Second))
		s.want(err, dmutex.ErrNoQuorum, context.DeadlineExceeded)
		if tooFew, ok := errors.AsType[*dmutex.Error](err); !ok || len(tooFew.Missing) != 2 {
			t.Errorf("got %v, want the two missing members", err)
		}
		ready := later(func() error { return s.own.WaitReady(s.ctx) })
		synctest.Wait()
		s.Heal()
		s.want(<-ready)
		s.want(s.own.Mutex("x").TryDo(s.ctx, nothing))
	})
}
