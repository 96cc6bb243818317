package stories

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// failure provokes one error.
type failure struct {
	want error
	run  func(s *suite, m *dmutex.Mutex) error
}

// failures returns a way to provoke each error that both a node and an agent can return.
func failures() map[string]failure {
	all := failuresOfHealthyCluster()
	maps.Copy(all, failuresUnderLease())
	calls := map[string]func(s *suite, m *dmutex.Mutex) error{
		"TryLock": func(s *suite, m *dmutex.Mutex) error { return second(m.TryLock(s.ctx)) },
		"Lock":    func(s *suite, m *dmutex.Mutex) error { return second(m.Lock(s.within(5 * time.Second))) },
		"canceled Lock": func(s *suite, m *dmutex.Mutex) error {
			ctx, cancel := context.WithCancel(s.ctx)
			time.AfterFunc(5*time.Second, cancel)
			return second(m.Lock(ctx))
		},
		"reader": func(s *suite, _ *dmutex.Mutex) error {
			return s.own.Mutex("x", dmutex.WithShared()).TryDo(s.ctx, nothing)
		},
		"slot": func(s *suite, _ *dmutex.Mutex) error {
			return s.own.Mutex("x", dmutex.WithLimit(2)).TryDo(s.ctx, nothing)
		},
		"LockAll": func(s *suite, m *dmutex.Mutex) error { return second(dmutex.TryLockAll(s.ctx, m, s.own.Mutex("y"))) },
	}
	add := func(state string, want error, prepare func(*suite)) {
		for name, call := range calls {
			all[name+" "+state] = failure{want, func(s *suite, _ *dmutex.Mutex) error { prepare(s); return call(s, s.own.Mutex("x")) }}
		}
	}
	add("when busy", dmutex.ErrBusy, func(s *suite) {
		s.lock(s.other.Mutex("x", dmutex.WithLabel("label")))
		time.Sleep(suiteTTL)
	})
	calls["Peek"] = func(s *suite, m *dmutex.Mutex) error { return second(m.Peek(s.ctx)) }
	calls["Job"] = func(s *suite, m *dmutex.Mutex) error { return second(m.Job(s.ctx)) }
	calls["Values"] = func(s *suite, _ *dmutex.Mutex) error { return firstError(s.own.Values(s.ctx, "")) }
	calls["Jobs"] = func(s *suite, _ *dmutex.Mutex) error { return firstError(s.own.Jobs(s.ctx, "")) }
	calls["Watch"] = func(s *suite, m *dmutex.Mutex) error { return firstError(m.Watch(s.ctx)) }
	calls["Mutex.Inspect"] = func(s *suite, m *dmutex.Mutex) error { return second(m.Inspect(s.ctx)) }
	calls["Locker.Inspect"] = func(s *suite, _ *dmutex.Mutex) error { return second(s.own.Inspect(s.ctx)) }
	add("without a cluster", dmutex.ErrNoQuorum, (*suite).wipeAll)
	waitReady := func(s *suite, _ *dmutex.Mutex) error { return s.own.WaitReady(s.within(time.Second)) }
	all["WaitReady without a cluster"] = failure{dmutex.ErrNotReady, func(s *suite, m *dmutex.Mutex) error { s.wipeAll(); return waitReady(s, m) }}
	calls["WaitReady"] = waitReady
	add("in a partition", dmutex.ErrNoQuorum, func(s *suite) {
		s.Isolate("n01")
		time.Sleep(2 * suiteTTL)
	})
	return all
}

func failuresOfHealthyCluster() map[string]failure {
	return map[string]failure{
		"long TTL": {dmutex.ErrInvalid, func(s *suite, _ *dmutex.Mutex) error {
			return s.own.Mutex("x", dmutex.WithTTL(2*suiteTTL)).Do(s.ctx, nothing)
		}},
		"no attempts": {dmutex.ErrNoAttemptsLeft, func(s *suite, m *dmutex.Mutex) error {
			once := dmutex.Schedule{Period: "ever", Attempts: 1}
			_, _ = m.DoOnce(s.ctx, once, func(context.Context, *dmutex.Lease) error { return io.EOF })
			return second(m.DoOnce(s.ctx, once, nothing))
		}},
		"ended lease": {dmutex.ErrNotHeld, func(s *suite, m *dmutex.Mutex) error {
			lease := s.lock(s.other.Mutex("x"))
			s.want(lease.Unlock())
			return m.ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann", LeaseID: lease.ID()})
		}},
		"no successor": {dmutex.ErrNoSuccessor, func(s *suite, m *dmutex.Mutex) error {
			s.lock(s.other.Mutex("x"))
			return m.RequestStepDown(s.ctx, dmutex.UnlockRequest{By: "ann", Successor: "n03"})
		}},
		"silent holder": {dmutex.ErrHolderSilent, func(s *suite, m *dmutex.Mutex) error {
			lease := s.lock(s.other.Mutex("x"))
			s.Isolate("n02")
			return m.ForceUnlock(s.within(7*time.Second), dmutex.UnlockRequest{By: "ann", LeaseID: lease.ID()})
		}},
	}
}

func failuresUnderLease() map[string]failure {
	lose := func(fault func(*suite)) failure {
		return failure{dmutex.ErrLost, func(s *suite, m *dmutex.Mutex) error {
			lease := s.lock(m)
			time.Sleep(suiteTTL)
			fault(s)
			<-lease.Context().Done()
			return lease.Unlock()
		}}
	}
	return map[string]failure{
		"forced":      lose(func(s *suite) { s.want(s.other.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"})) }),
		"partitioned": lose(func(s *suite) { s.Isolate("n01") }),
		"full disks": {dmutex.ErrNoStorage, func(s *suite, m *dmutex.Mutex) error {
			s.SetDiskFull("n02", true)
			s.SetDiskFull("n03", true)
			time.Sleep(suiteTTL)
			return m.Update(s.ctx, valueOf("1"))
		}},
		"write in a partition": {dmutex.ErrLost, func(s *suite, m *dmutex.Mutex) error {
			lease := s.lock(m)
			time.Sleep(suiteTTL)
			s.Isolate("n01")
			return lease.Update(s.ctx, valueOf("1"))
		}},
	}
}

func firstError[T any](seq iter.Seq2[T, error]) error {
	for _, err := range seq {
		return err
	}
	return nil
}

// wipeAll restarts all members without their state directories.
func (s *suite) wipeAll() {
	for _, name := range s.Names() {
		s.Wipe(name)
	}
	for _, name := range s.Names() {
		s.want(second(s.Restart(name)))
	}
	next := s.Node("n01").Locker
	if s.agent != nil {
		s.serveAgent()
		next = s.connect(suiteToken)
	}
	s.own = next
	time.Sleep(2 * suiteTTL)
}

// Connect promises the errors of a node. The only intended differences are the values of IDs and
// times, the wording and the request ID after a cancellation, and the errors about the agent
// itself.
func TestErrorsAreTheSameThroughAnAgent(t *testing.T) {
	testsize.LeaveToCI(t)
	variable := regexp.MustCompile(`(_id":)"[^"]+"|(_ms":)[\d.]+|[\d.]+m?s\b|T[\d:]+Z`)
	for name, f := range failures() {
		t.Run(name, func(t *testing.T) {
			var bodies []string
			withNodeAndAgent(t, func(t *testing.T, s *suite) {
				err := f.run(s, s.own.Mutex("x"))
				s.want(err, f.want)
				details, ok := errors.AsType[*dmutex.Error](err)
				if !ok || errors.Is(err, dmutex.ErrNoQuorum) && details.Members != 3 {
					t.Errorf("got %#v, want an Error with all its details", err)
				}
				if errors.Is(err, context.Canceled) {
					details.Message, details.RequestID = "", ""
				}
				body, _ := json.Marshal(details)
				bodies = append(bodies, variable.ReplaceAllString(string(body), "$1$2*"))
			})
			if len(slices.Compact(slices.Clone(bodies))) > 1 {
				t.Errorf("the errors differ:\nnode:  %s\nagent: %s", bodies[0], bodies[1])
			}
		})
	}
}

// A waiter may have to ask the holder to release the lock, so it must learn of each holder at once.
func TestProgressIsPrompt(t *testing.T) {
	for kind, option := range everyKind() {
		t.Run(kind, func(t *testing.T) {
			withNodeAndAgent(t, func(t *testing.T, s *suite) {
				var holder atomic.Value
				want := func(name string) {
					if time.Sleep(300 * time.Millisecond); holder.Load() != name {
						t.Errorf("the waiter knows the holder %v, want %s", holder.Load(), name)
					}
				}
				first := s.lock(s.other.Mutex("x"))
				time.Sleep(suiteTTL)
				progress := dmutex.WithProgress(func(w status.Waiting) { holder.Store(w.Holder) })
				done := later(func() error { return s.own.Mutex("x", option, progress).Do(s.ctx, nothing) })
				want("n02")
				s.want(first.Unlock())
				s.want(<-done)
			})
		})
	}
}

// A number without a unit is a time in nanoseconds, which the caller must be able to see.
func TestErrorNamesTheOptionThatCausedIt(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		want := func(err, target error, option string) {
			t.Helper()
			if s.want(err, target); !strings.Contains(fmt.Sprint(err), option) || status.CodeOf(err) == "" {
				t.Errorf("got %v, want a code and %s", err, option)
			}
		}
		s.lock(s.other.Mutex("busy"))
		for _, wait := range []time.Duration{30, time.Second} {
			m := s.own.Mutex("busy", dmutex.WithMaxWait(wait))
			for _, err := range []error{
				m.Do(s.ctx, nothing), m.Lead(s.ctx, nothing), m.Update(s.ctx, valueOf("v")),
				second(dmutex.LockAll(s.ctx, m)), second(m.DoOnce(s.ctx, dmutex.Schedule{Period: "daily"}, nothing)),
			} {
				want(err, context.DeadlineExceeded, fmt.Sprintf("WithMaxWait(%v)", wait))
			}
		}
		m := s.own.Mutex("free", dmutex.WithMaxHold(30))
		want(m.Do(s.ctx, func(ctx context.Context, _ *dmutex.Lease) error { <-ctx.Done(); return nil }), dmutex.ErrLost, "WithMaxHold(30ns)")
	})
}

func TestCallsAfterCloseOrCancelHaveACode(t *testing.T) {
	withNodeAndAgent(t, func(t *testing.T, s *suite) {
		check := func(ctx context.Context, want error) {
			m := s.own.Mutex("x")
			for i, err := range []error{
				m.Do(ctx, nothing), m.TryDo(ctx, nothing), m.Lead(ctx, nothing), m.Update(ctx, valueOf("v")), m.ForgetJob(ctx),
				second(m.Peek(ctx)), second(m.Job(ctx)), second(m.Inspect(ctx)), second(s.own.Inspect(ctx)),
				second(dmutex.LockAll(ctx, m)), second(m.DoOnce(ctx, dmutex.Schedule{Period: "daily"}, nothing)),
				firstError(s.own.Values(ctx, "")), firstError(s.own.Jobs(ctx, "")),
				m.ForceUnlock(ctx, dmutex.UnlockRequest{By: "ann"}), m.RequestStepDown(ctx, dmutex.UnlockRequest{By: "ann"}),
			} {
				if !errors.Is(err, want) || !errors.Is(err, status.CodeOf(err)) {
					t.Errorf("call %d: got %v with the code %q, want %v", i, err, string(status.CodeOf(err)), want)
				}
			}
		}
		ctx, cancel := context.WithCancel(s.ctx)
		cancel()
		check(ctx, context.Canceled)
		s.want(s.own.Mutex("x").Do(ctx, nothing), status.CodeCanceled)
		s.want(s.own.Close(s.ctx))
		check(s.ctx, dmutex.ErrClosed)
	})
}
