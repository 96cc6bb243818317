//go:build linux

package stack

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// This file has fixed stories of overloads, with three members and the default lease TTL.

// runLoaded runs a story between nodes whose links carry a number of bytes per second.
func runLoaded(t *testing.T, bandwidth int, story func(*overload)) {
	t.Helper()
	testsize.LeaveToCI(t)
	tr := &trace{features: []string{}}
	for pick(tr.random(topology), 3, 3, 5) != 3 {
		tr.seed++
	}
	runTrace(t, tr, func(sim *simulation) {
		sim.settings.ttl = 15 * time.Second
		sim.Net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: time.Millisecond} })
		sim.withOverload(func(o *overload) {
			o.narrow(bandwidth, time.Millisecond)
			story(o)
		})
	})
}

// eachWay runs a story with a client node, and with Connect.
func eachWay(t *testing.T, bandwidth int, story func(*overload, *dmutex.Locker)) {
	t.Helper()
	testsize.LeaveToCI(t)
	for _, way := range []string{"a client node", "Connect"} {
		t.Run(way, func(t *testing.T) {
			runLoaded(t, bandwidth, func(o *overload) { story(o, o.lockers(way)[0]) })
		})
	}
}

// startBurst starts patient calls for new locks, and returns a function that waits for them.
func (o *overload) startBurst(size int, call func(context.Context) error) (wait func()) {
	var calls sync.WaitGroup
	for range size {
		calls.Go(func() {
			if err := o.callWithin(patientTime, call); err != nil {
				o.foundf("overload: a patient caller is not served", "%v", err)
			}
		})
	}
	return calls.Wait
}

func (o *overload) plainLocks(locks *dmutex.Locker) func(context.Context) error {
	return o.callOf(callKinds()[0], locks)
}

func (o *overload) pauseMembers() (resume func()) {
	var pauses []func() func()
	for _, a := range o.agents {
		pauses = append(pauses, a.current.Load().Pause)
	}
	return atOnce(pauses)
}

func TestPauseAtNormalLoadLeavesNothingBehind(t *testing.T) {
	eachWay(t, 50_000, func(o *overload, locks *dmutex.Locker) {
		call := o.plainLocks(locks)
		capacity := o.capacity(call)
		var calls sync.WaitGroup
		defer calls.Wait()
		resume := o.pauseMembers()
		o.offer(&calls, call, capacity*7/10, 5*time.Second, func(error) {})
		resume()
		o.checkRecovery(call, capacity*7/5)
	})
}

func TestBurstOfJobsOnThinLinks(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, way := range []string{"the members", "Connect"} {
		t.Run(way, func(t *testing.T) {
			runLoaded(t, 250_000, func(o *overload) {
				began := time.Now()
				o.runJobs(2000, o.lockers(way))
				t.Logf("2,000 jobs at 2 Mbit/s take %v", time.Since(began))
				if took := time.Since(began); took > 40*time.Second {
					o.foundf("overload: a burst takes too long", "%v", took)
				}
			})
		})
	}
}

// Jobs that wait for admission must cost the members nothing, not even a read of their pause.
func TestFloodOfJobsKeepsItsGoodput(t *testing.T) {
	runLoaded(t, 50_000, func(o *overload) {
		jobs := callKinds()[slices.IndexFunc(callKinds(), func(k callKind) bool { return k.name == "jobs" })]
		call := o.callOf(jobs, o.lockers("the members")[0])
		capacity := o.capacity(call)
		var served atomic.Int64
		var calls sync.WaitGroup
		o.offer(&calls, call, 10*capacity, 2*time.Second, func(error) {})
		o.offer(&calls, call, 10*capacity, 2*time.Second, func(err error) {
			if err == nil {
				served.Add(1)
			}
		})
		if calls.Wait(); int(served.Load()) < capacity {
			o.foundf("overload: more load means less work", "%d calls in 2 s, at a capacity of %d", served.Load(), capacity)
		}
	})
}

func TestFloodOfOneLockEndsNoLease(t *testing.T) {
	testsize.SkipUnlessFull(t)
	eachWay(t, 50_000, func(o *overload, locks *dmutex.Locker) {
		hot := func(ctx context.Context) error { return locks.Mutex("hot").Do(ctx, sleepFor(10*time.Millisecond)) }
		var calls sync.WaitGroup
		o.offer(&calls, hot, 1000, floodTime, func(error) {})
		o.checkRecovery(hot, 50)
		calls.Wait()
	})
}

func TestWaitersOfOneLockStayInOrder(t *testing.T) {
	eachWay(t, 100_000, func(o *overload, locks *dmutex.Locker) {
		defer o.startBurst(3000, o.plainLocks(locks))()
		time.Sleep(time.Millisecond)
		var order []int
		var waiters sync.WaitGroup
		for i := range 500 {
			waiters.Go(func() {
				_ = locks.Mutex("hot").Do(o.ctx, func(context.Context, *dmutex.Lease) error { // The order shows an error.
					order = append(order, i)
					time.Sleep(5 * time.Millisecond)
					return nil
				})
			})
			time.Sleep(time.Microsecond)
		}
		waiters.Wait()
		if len(order) != 500 || !slices.IsSorted(order) {
			o.foundf("overload: waiters overtake each other", "%v", order)
		}
	})
}

// The first calls of Connect bypass its own admission control, and their polls end while they wait
// in the agent.
func TestPollingCallersKeepTheirPlaceInAFloodedAgent(t *testing.T) {
	runLoaded(t, 25_000, func(o *overload) {
		var flood sync.WaitGroup
		defer flood.Wait()
		call := o.plainCall()
		flood.Go(func() {
			for range 1500 {
				flood.Go(o.startBurst(1, call))
				time.Sleep(3 * time.Millisecond)
			}
		})
		time.Sleep(time.Second)
		var order []int
		var callers sync.WaitGroup
		for i := range 7 {
			time.Sleep(400 * time.Millisecond)
			callers.Go(func() {
				_ = o.remote[0].Mutex("hot").Do(o.ctx, func(context.Context, *dmutex.Lease) error { // The order shows an error.
					order = append(order, i)
					return nil
				})
			})
		}
		callers.Wait()
		if len(order) != 7 || !slices.IsSorted(order) {
			o.foundf("overload: waiters overtake each other", "%v", order)
		}
	})
}

func TestPatientHTTPBurstIsServedInFull(t *testing.T) {
	runLoaded(t, 100_000, func(o *overload) {
		call := o.plainCall()
		var waits []func()
		for range 6 { // The model of TCP refuses what exceeds its backlog.
			waits = append(waits, o.startBurst(500, call))
			time.Sleep(10 * time.Millisecond)
		}
		if backlog := o.agents[0].scrape()["dmutex_backlog_calls"]; backlog < 2000 {
			o.foundf("overload: the metric misses waiting calls", "%v", backlog)
		}
		for _, wait := range waits {
			wait()
		}
	})
}

// A refusal must not cost a connection, and the status must not wait behind the flood.
func TestFloodedAgentRefusesAtOnceAndKeepsTheConnection(t *testing.T) {
	runLoaded(t, 25_000, func(o *overload) {
		defer o.startBurst(900, o.plainCall())()
		time.Sleep(time.Second)
		conn, err := o.agents[0].machine.Start().Dial(o.ctx, "tcp", o.agents[0].addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		responses := bufio.NewReader(conn)
		const hasty = "POST /v1/locks/hasty/acquire HTTP/1.1\r\nContent-Length: 15\r\n%s\r\n{\"wait_ms\":500}"
		for _, step := range [][2]string{{hasty, `"overloaded"`}, {hasty, `"overloaded"`}, {"GET /v1/status HTTP/1.1\r\n%s\r\n", `"backlog"`}} {
			began := time.Now()
			fmt.Fprintf(conn, step[0], "Host: localhost\r\nAuthorization: Bearer "+apiToken+"\r\n")
			response, err := http.ReadResponse(responses, nil)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(response.Body)
			_ = response.Body.Close()
			if took := time.Since(began); !strings.Contains(string(body), step[1]) || took > 50*time.Millisecond {
				t.Errorf("%.30q gets %s after %v, want %s at once", step[0], body, took, step[1])
			}
		}
	})
}

func TestShortBurstRaisesNoAlarm(t *testing.T) {
	eachWay(t, 100_000, func(o *overload, locks *dmutex.Locker) {
		var calls sync.WaitGroup
		o.offer(&calls, o.plainLocks(locks), 5000, time.Second, func(error) {})
		for range 20 {
			time.Sleep(time.Second / 2)
			if o.reportsOverload() {
				o.foundf("overload: a short burst raises an alarm", "")
			}
		}
		calls.Wait()
	})
}

// The calls that wait for admission must blame an outage, as the other calls do.
func TestOutageIsNotCalledOverload(t *testing.T) {
	eachWay(t, 0, func(o *overload, locks *dmutex.Locker) {
		resume := o.pauseMembers()
		defer o.startBurst(300, o.plainLocks(locks))()
		defer resume()
		time.Sleep(2 * time.Second)
		want := dmutex.ErrNoAgent
		if locks == o.embedded.Locker {
			want = dmutex.ErrNoQuorum
		}
		if err := o.callWithin(time.Second, o.plainLocks(locks)); !errors.Is(err, want) {
			t.Errorf("Lock returns %v, want %v", err, want)
		}
		began := time.Now()
		if _, err := locks.Mutex("try").TryLock(o.ctx); !errors.Is(err, want) || time.Since(began) > 200*time.Millisecond {
			t.Errorf("TryLock returns %v after %v, want %v at once", err, time.Since(began), want)
		}
	})
}

// Admission cannot save a lease on links that are too narrow for a single call.
func TestLossDuringAnOverloadNamesIt(t *testing.T) {
	runLoaded(t, 0, func(o *overload) {
		lease, err := o.embedded.Mutex("short", dmutex.WithTTL(time.Second)).Lock(o.ctx)
		if err != nil {
			t.Fatal(err)
		}
		o.narrow(1500, time.Millisecond)
		// Simultaneous calls can share one write, which this link takes seconds to deliver. The
		// members would then be silent for the whole TTL, exactly as in a partition.
		for range 100 {
			defer o.startBurst(1, o.plainLocks(o.embedded.Locker))()
			time.Sleep(time.Millisecond)
		}
		time.Sleep(3 * time.Second)
		o.narrow(0, time.Millisecond)
		if lost, _ := errors.AsType[*dmutex.Error](lease.Unlock()); lost == nil || lost.Reason != status.ReasonOverloaded {
			t.Errorf("the lease ends with %v, want the reason %q", lost, status.ReasonOverloaded)
		}
	})
}

// The attempt of the lost lease is recorded, but the caller learns of that too late.
func TestJobThatLosesItsLeaseBeforeItsStartAsksAgain(t *testing.T) {
	eachWay(t, 0, func(o *overload, locks *dmutex.Locker) {
		o.eachAgent(func(a *agent) { a.setDisk(lab.Disk{Hangs: true}) })
		var runs atomic.Int32
		var job sync.WaitGroup
		job.Go(func() {
			_, err := locks.Mutex("job", dmutex.WithTTL(time.Second)).DoOnce(o.ctx, dmutex.Schedule{Period: "ever", Attempts: 1},
				func(context.Context, *dmutex.Lease) error {
					runs.Add(1)
					return nil
				})
			if err != nil || runs.Load() != 1 {
				t.Errorf("DoOnce returns %v after %d runs, want one run", err, runs.Load())
			}
		})
		time.Sleep(100 * time.Millisecond)
		resume := o.pauseMembers()
		o.eachAgent(func(a *agent) { a.setDisk(lab.Disk{}) })
		time.Sleep(2 * time.Second)
		resume()
		job.Wait()
	})
}
