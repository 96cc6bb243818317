//go:build linux

package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// This file has the run in which load is the only fault. Virtual time has no CPU, so narrow links
// and slow disks set the capacity.

const (
	// hastyTime is the longest deadline of the calls of a flood.
	hastyTime = time.Second
	// floodTime outlasts the time after which the status must report an overload.
	floodTime = 10 * time.Second
	// recoveryTime is how long after a flood calls must be normal again. LIMITS.md promises it.
	recoveryTime = 10 * time.Second
	// minBytesPerTTL is what a link must carry within a lease TTL during a burst of jobs. LIMITS.md
	// states it.
	minBytesPerTTL = 750_000
	// patientTime is the deadline of the calls that must succeed under any load.
	patientTime = 2 * time.Minute
)

// callKind is one kind of new work. Each call gets a new name.
type callKind struct {
	name string
	call func(ctx context.Context, locks *dmutex.Locker, name string) error
}

func callKinds() []callKind {
	do := func(opts ...dmutex.Option) func(context.Context, *dmutex.Locker, string) error {
		return func(ctx context.Context, locks *dmutex.Locker, name string) error {
			return locks.Mutex(name, opts...).Do(ctx, sleepFor(0))
		}
	}
	return []callKind{
		{"locks", do()},
		{"long holds", do(dmutex.WithLongHold(), dmutex.WithToken())},
		{"slots", do(dmutex.WithLimit(4))},
		{"readers", func(ctx context.Context, locks *dmutex.Locker, _ string) error {
			return do(dmutex.WithShared())(ctx, locks, "popular")
		}},
		{"tries", func(ctx context.Context, locks *dmutex.Locker, name string) error {
			return locks.Mutex(name).TryDo(ctx, sleepFor(0))
		}},
		{"updates", func(ctx context.Context, locks *dmutex.Locker, name string) error {
			return locks.Mutex(name).Update(ctx, setTo(name))
		}},
		{"reads", func(ctx context.Context, locks *dmutex.Locker, name string) error {
			_, err := locks.Mutex(name).Peek(ctx)
			return err
		}},
		{"jobs", func(ctx context.Context, locks *dmutex.Locker, name string) error {
			_, err := locks.Mutex(name).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, sleepFor(0))
			return err
		}},
	}
}

// overload is a cluster with established leaders, and the means to overload it.
type overload struct {
	*simulation

	embedded *dmutex.Node     // A client node on the machine c2.
	remote   []*dmutex.Locker // One Locker of Connect for each member, on its machine.
	deadline time.Duration    // The deadline of the calls of the flood.
	serial   atomic.Int64
}

// runOverload offers a healthy cluster a light load on distant links. It then floods the cluster with
// one kind of call, and starts a burst of jobs.
func (sim *simulation) runOverload() {
	d := sim.random("overload")
	sim.settings.ttl = pick(d, ttl, 15*time.Second)
	sim.withOverload(func(o *overload) {
		o.serveLightLoad(sim.random("light load"))
		bandwidth, diskLatency := 25_000+d.IntN(25_000), d.between(time.Millisecond, 100*time.Millisecond)
		o.narrow(bandwidth, diskLatency)
		way, kind, call := o.drawCall(d)
		o.deadline = pick(sim.random("deadline"), hastyTime, hastyTime, 200*time.Millisecond, 50*time.Millisecond)
		sim.notef("PHASE a flood of %s through %s, with a deadline of %v", kind, way, o.deadline)
		o.flood(call, pick(d, 3, 5, 10), kind != "tries")
		sim.notef("PHASE a burst of jobs")
		o.narrow(max(bandwidth, minBytesPerTTL/int(sim.membersTTL().Seconds())), diskLatency)
		o.runJobs(100, o.lockers(way))
	})
}

// withOverload boots the cluster, and checks that no leader loses its lease during the story.
func (sim *simulation) withOverload(story func(*overload)) {
	sim.setLimits(lab.Limits{})
	sim.MaxConns = 20_000
	for _, a := range sim.agents {
		a.machine.Busy = 0 // It would make the step of a waiting call a thousand times as expensive.
	}
	defer sim.stop()
	if !sim.boot() {
		return
	}
	o := &overload{simulation: sim, deadline: hastyTime}
	for _, a := range sim.agents[:len(sim.members)] {
		c := a.newLocalCaller("c1")
		defer c.client.Close()
		o.remote = append(o.remote, c.locks)
	}
	cfg := sim.clientConfig("embedded", sim.Net.Machine("c2").Start())
	cfg.OnEvent = nil
	var err error
	if o.embedded, err = dmutex.Start(cfg); err != nil {
		sim.t.Fatal(err)
	}
	defer func() { _ = o.embedded.Close(sim.ctx) }()
	stop := o.startLeaders()
	story(o)
	stop()
	time.Sleep(sim.membersTTL())
	sim.eachAgent((*agent).checkGauges)
}

// narrow limits the links between the nodes to a number of bytes per second, and slows the disks.
func (o *overload) narrow(bandwidth int, diskLatency time.Duration) {
	o.notef("%d bytes per second, a disk latency of %v, and a TTL of %v", bandwidth, diskLatency, o.membersTTL())
	o.changeLinks(func(l *lab.Link) { l.BytesPerSecond = bandwidth })
	o.eachAgent(func(a *agent) { a.setDisk(lab.Disk{Latency: diskLatency}) })
}

// changeLinks changes all links between the nodes.
func (o *overload) changeLinks(change func(*lab.Link)) {
	nodes := append(o.nodesBesides(nil), "c2")
	for _, from := range nodes {
		for _, to := range nodes {
			if from != to {
				o.changeLink(from, to, change)
			}
		}
	}
}

// lockers returns the Lockers of a way of calling. Plain HTTP has none, so Connect stands in.
func (o *overload) lockers(way string) (all []*dmutex.Locker) {
	switch way {
	case "a client node":
		return []*dmutex.Locker{o.embedded.Locker}
	case "the members":
		for _, a := range o.agents[:len(o.members)] {
			all = append(all, a.current.Load().Node().Locker)
		}
		return all
	}
	return o.remote
}

func (o *overload) drawCall(d random) (way, kind string, call func(context.Context) error) {
	way = pick(d, "a client node", "the members", "Connect", "plain HTTP")
	if way == "plain HTTP" {
		return way, "locks", o.plainCall()
	}
	k := pick(d, callKinds()...)
	return way, k.name, o.callOf(k, o.lockers(way)[0])
}

func (o *overload) newName() string { return loadName(int(o.serial.Add(1))) }

func (o *overload) callOf(k callKind, locks *dmutex.Locker) func(context.Context) error {
	return func(ctx context.Context) error { return k.call(ctx, locks, o.newName()) }
}

// plainCall returns a function that acquires and releases a lock as curl does.
func (o *overload) plainCall() func(context.Context) error {
	p := plainClient{process: o.agents[0].machine.Start(), addr: o.agents[0].addr()}
	return func(ctx context.Context) error {
		name := o.newName()
		deadline, _ := ctx.Deadline()
		request := map[string]any{"wait_ms": time.Until(deadline).Milliseconds()}
		var lease wire.LeaseResponse
		if err := p.doLockRequest(o.ctx, http.MethodPost, name, "acquire", nil, request, &lease); err != nil {
			return err
		}
		return p.doLockRequest(o.ctx, http.MethodPost, name, "release", nil, wire.ReleaseRequest{Secret: lease.Secret}, &struct{}{})
	}
}

// startLeaders starts a leader in each way of calling. Each one keeps writing its value.
func (o *overload) startLeaders() (stop func()) {
	ctx, cancel := context.WithCancel(o.ctx)
	var leaders sync.WaitGroup
	for i, locks := range slices.Concat(o.lockers("a client node"), o.lockers("the members"), o.remote) {
		lease, err := locks.Mutex(fmt.Sprint("leader-", i), dmutex.WithLongHold()).Lock(ctx)
		if err != nil {
			o.t.Fatal(err)
		}
		leaders.Go(func() {
			for ctx.Err() == nil && err == nil {
				err = lease.Update(o.ctx, setTo("alive"))
				time.Sleep(time.Second)
			}
			if err := cmp.Or(err, lease.Unlock()); err != nil {
				o.foundf("overload: an established lease suffers", "%v", err)
			}
		})
	}
	return func() {
		cancel()
		leaders.Wait()
	}
}

func (o *overload) callWithin(d time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(o.ctx, d)
	defer cancel()
	return call(ctx)
}

// capacity returns the calls per second that a few callers achieve in a closed loop.
func (o *overload) capacity(call func(context.Context) error) int {
	const callers, duration = 16, 2 * time.Second
	var served atomic.Int64
	var loops sync.WaitGroup
	end := time.Now().Add(duration)
	for range callers {
		loops.Go(func() {
			for time.Now().Before(end) && o.callWithin(hastyTime, call) == nil {
				served.Add(1)
				time.Sleep(10 * time.Millisecond) // A cached lock takes no virtual time.
			}
		})
	}
	loops.Wait()
	return max(1, int(served.Load())/int(duration.Seconds()))
}

// offer starts hasty calls at a rate per second, and returns when the last one has begun.
func (o *overload) offer(calls *sync.WaitGroup, call func(context.Context) error, rate int, d time.Duration, result func(error)) {
	deadline := o.deadline
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second / time.Duration(rate)) {
		calls.Go(func() { result(o.callWithin(deadline, call)) })
	}
}

// flood offers a multiple of the capacity. If the call can wait, some callers are patient.
func (o *overload) flood(call func(context.Context) error, multiple int, canWait bool) {
	// One short measurement can be so low that a multiple of it is hardly an overload.
	capacity := max(o.capacity(call), o.capacity(call))
	o.notef("%d times the capacity of %d calls per second", multiple, capacity)
	var calls sync.WaitGroup
	var served, refused atomic.Int64
	hasTime := o.deadline == hastyTime // Even idle links and disks may need more than a shorter deadline.
	count := func(err error) {
		switch code := status.CodeOf(err); {
		case err == nil:
			served.Add(1)
		case code == status.CodeOverloaded:
			refused.Add(1)
		case code == status.CodeNoQuorum && !hasTime:
		case code != status.CodeCanceled || !errors.Is(err, context.DeadlineExceeded): // Otherwise the lock came too late.
			o.foundf("overload: a call blames something else", "%v", err)
		}
	}
	o.offer(&calls, call, multiple*capacity, floodTime/2, count)
	served.Store(0)
	for i := 0; i < 5 && canWait; i++ {
		calls.Go(func() {
			if err := o.callWithin(floodTime/2+recoveryTime, call); err != nil {
				o.foundf("overload: a patient caller is not served", "%v", err)
			}
		})
	}
	o.offer(&calls, call, multiple*capacity, floodTime/2, count)
	goodput := int(served.Load()) / int(floodTime.Seconds()/2)
	o.notef("the goodput is %d calls per second, and %d calls were refused", goodput, refused.Load())
	if hasTime && goodput < capacity/3 { // Queues hide the true capacity during its short measurement.
		o.foundf("overload: more load means less work", "%d instead of %d calls per second", goodput, capacity)
	}
	if hasTime && int(refused.Load()) > 4*capacity && !o.reportsOverload() {
		o.foundf("overload: the status does not report it", "%d calls were refused", refused.Load())
	}
	o.deadline = hastyTime
	o.checkRecovery(call, capacity)
	calls.Wait()
}

// checkRecovery checks that half of the capacity is served again soon.
func (o *overload) checkRecovery(call func(context.Context) error, capacity int) {
	var calls sync.WaitGroup
	o.offer(&calls, call, capacity/2+1, recoveryTime, func(error) {})
	o.offer(&calls, call, capacity/2+1, time.Second, func(err error) {
		if err != nil {
			o.foundf("overload: calls fail after the load has gone", "%v", err)
		}
	})
	calls.Wait()
}

// reportsOverload reports whether the last member warns of an overload. No flood uses its API.
func (o *overload) reportsOverload() bool {
	warnings := o.agents[len(o.members)-1].current.Load().Node().Status().Warnings
	return slices.ContainsFunc(warnings, func(p status.Problem) bool { return p.Code == problem.Overloaded })
}

// runJobs makes each Locker ask for all jobs at once, and checks that each job runs once.
func (o *overload) runJobs(jobs int, lockers []*dmutex.Locker) {
	runs := make([]atomic.Int32, jobs)
	var calls sync.WaitGroup
	for i := range jobs * len(lockers) {
		job, locks := i/len(lockers), lockers[i%len(lockers)]
		work := func(context.Context, *dmutex.Lease) error {
			runs[job].Add(1)
			time.Sleep(time.Second)
			return nil
		}
		calls.Go(func() {
			err := o.callWithin(patientTime, func(ctx context.Context) error {
				_, err := locks.Mutex(fmt.Sprint("job-", job)).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, work)
				return err
			})
			if err != nil {
				o.foundf("overload: the caller of a job fails", "%v", err)
			}
		})
	}
	calls.Wait()
	for job := range runs {
		if n := runs[job].Load(); n != 1 {
			o.foundf("overload: a job does not run once", "job-%d has %d runs", job, n)
		}
	}
}
