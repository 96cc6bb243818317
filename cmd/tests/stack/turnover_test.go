//go:build linux

package stack

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	wanRoundTrip = 80 * time.Millisecond
	// taskTimeout ends a task or an operation of a load that makes no progress.
	taskTimeout = 10 * time.Second
	// longHoldTask is the name of the task that contacts all members at once.
	longHoldTask = "a long hold"
)

// While a table is full and turns over, unrelated work is as fast as it was before. If that work
// needs room in the table, it may fail just as fast, and the status must then warn.
func TestFullTablesStopNoOtherWork(t *testing.T) {
	tables := boundedTables()
	for _, table := range tables[:testsize.Of(1, len(tables))] {
		t.Run(table.name, func(t *testing.T) {
			t.Parallel()
			runWithLimits(t, cmp.Or(table.members, 3), proxy.DefaultLeaseTTL, wanRoundTrip, table.limits, table.check)
		})
	}
}

// check runs the load at the first member. Bystanders use that member, another one and the client.
func (table boundedTable) check(sim *simulation) {
	var bystanders []*bystander
	for _, a := range []*agent{sim.agents[0], sim.agents[1], sim.clientAgent()} {
		b := newBystander(a, table)
		defer b.close()
		bystanders = append(bystanders, b)
	}
	each := func(f func(*bystander)) {
		var calls sync.WaitGroup
		for _, b := range bystanders {
			calls.Go(func() { f(b) })
		}
		calls.Wait()
	}
	each((*bystander).measure)

	sim.notef("PHASE the table fills and turns over")
	stop := table.startLoad(sim.agents[0])
	time.Sleep(cmp.Or(table.turnsAfter, 5*time.Second))
	each((*bystander).compare)
	stop()

	sim.notef("PHASE the room comes back")
	sim.eachAgent(func(a *agent) { a.setDisk(lab.Disk{}) })
	time.Sleep(2 * time.Minute)
	each((*bystander).measure)
	each((*bystander).checkPassing)
}

// startLoad starts operations at random times. The function stop checks that the table has been
// full, and that operations have still succeeded afterward.
func (table boundedTable) startLoad(a *agent) (stop func()) {
	l := &load{agent: a, node: a.current.Load().Node(), caller: a.newLocalCaller("load")}
	var stopped, filled, turned atomic.Bool
	filled.Store(table.full == nil)
	var calls sync.WaitGroup
	run := func(name string) {
		ctx, cancel := context.WithTimeout(a.ctx, taskTimeout)
		defer cancel()
		wasFull := filled.Load()
		switch err := table.operation(l, ctx, name); {
		case err == nil:
			turned.CompareAndSwap(false, wasFull)
		case errors.Is(err, table.full):
			filled.Store(true)
		default:
			a.foundf("tables: the load fails", "%s: %v", name, err)
		}
	}
	calls.Go(func() {
		d := a.random("load")
		for i := 0; !stopped.Load(); i++ {
			calls.Go(func() { run(loadName(i)) })
			time.Sleep(time.Duration((0.5+d.Float64())*float64(time.Second)) / time.Duration(table.rate))
		}
	})
	return func() {
		stopped.Store(true)
		calls.Wait()
		l.caller.client.Close()
		if !turned.Load() {
			a.foundf("tables: the table does not turn over", "it has been full: %t", filled.Load())
		}
	}
}

// bystander is a caller whose locks are unrelated to the load.
type bystander struct {
	*caller

	table  boundedTable
	leader *dmutex.Lease            // A lease from before the load.
	usual  map[string]time.Duration // The time of each task without the load.
}

func newBystander(a *agent, table boundedTable) *bystander {
	b := &bystander{caller: a.newLocalCaller("at-" + a.name), table: table, usual: make(map[string]time.Duration)}
	if !table.inServer {
		b.locks = a.current.Load().Node().Locker
	}
	var err error
	if b.leader, err = b.locks.Mutex(b.unique(), dmutex.WithToken()).Lock(b.ctx); err != nil {
		a.t.Fatal(err)
	}
	return b
}

func (b *bystander) close() {
	if err := b.leader.Unlock(); err != nil {
		b.foundf("tables: a lease is lost", "%s: %v", b.name, err)
	}
	b.client.Close()
}

// task is a piece of a bystander's work.
type task struct {
	name string
	run  func(context.Context) error
}

func (b *bystander) tasks() []task {
	write := func(ctx context.Context, lease *dmutex.Lease) error { return lease.Update(ctx, setTo(b.unique())) }
	fresh := func(f func(context.Context, *dmutex.Lease) error, opts ...dmutex.Option) func(context.Context) error {
		return func(ctx context.Context) error { return b.do(ctx, b.locks.Mutex(b.unique(), opts...), f) }
	}
	return []task{
		{"a leader's write", func(ctx context.Context) error { return write(ctx, b.leader) }},
		{"a shared lock", fresh(sleepFor(0), dmutex.WithShared())},
		{"an early token", fresh(fetchToken, dmutex.WithToken())},
		{"a late token", fresh(fetchToken)},
		{"the token of a slot", fresh(fetchToken, dmutex.WithLimit(2))},
		{"a new value", fresh(write)},
		{"an old value", func(ctx context.Context) error { return b.do(ctx, b.locks.Mutex(b.name, dmutex.WithToken()), write) }},
		{"a job", b.runJob},
		{longHoldTask, fresh(sleepFor(0), dmutex.WithLongHold())},
	}
}

// do calls f under a lock. A caller of the API would wait for room, so it only tries.
func (b *bystander) do(ctx context.Context, m *dmutex.Mutex, f func(context.Context, *dmutex.Lease) error) error {
	if b.table.inServer {
		return try(ctx, m, f)
	}
	return m.Do(ctx, f)
}

// runJob runs a new job. Like do, it does not wait for room.
func (b *bystander) runJob(ctx context.Context) error {
	const period, work = "daily UTC", time.Second / 2
	if !b.table.inServer {
		_, err := b.locks.Mutex(b.unique()).DoOnce(ctx, dmutex.Schedule{Period: period}, sleepFor(work))
		return err
	}
	lease, err := b.client.TryLock(ctx, b.unique(), client.Options{Job: &wire.JobRequest{Period: period, Asked: time.Now()}})
	if status.CodeOf(err) == status.CodeOverloaded {
		return dmutex.ErrOverloaded
	} else if err != nil {
		return err
	}
	time.Sleep(work)
	return cmp.Or(lease.FinishJob(ctx, nil), lease.Unlock(ctx))
}

// repeat runs all tasks several times, passes each error to failed, and returns the median times.
func (b *bystander) repeat(failed func(task string, err error)) map[string]time.Duration {
	const rounds = 5
	times := make(map[string][]time.Duration)
	for range rounds {
		for _, task := range b.tasks() {
			began := time.Now()
			err := b.callWithin("needs "+task.name, taskTimeout, task.run)
			times[task.name] = append(times[task.name], time.Since(began))
			if time.Since(began) > 2*time.Second {
				b.foundf("tables: unrelated work stalls", "%s: %s: %v", b.name, task.name, err)
			} else if err != nil {
				failed(task.name, err)
			}
		}
	}
	medians := make(map[string]time.Duration)
	for name, all := range times {
		slices.Sort(all)
		medians[name] = all[rounds/2]
	}
	return medians
}

// measure times the tasks without the load.
func (b *bystander) measure() {
	b.usual = b.repeat(func(task string, err error) {
		b.foundf("tables: work fails without a load", "%s: %s: %v", b.name, task, err)
	})
}

// compare checks the tasks under the load.
func (b *bystander) compare() {
	for task, took := range b.repeat(b.checkRefusal) {
		margin := b.table.extraTrips*wanRoundTrip + wanRoundTrip/2
		if b.table.substitutes && task != longHoldTask {
			margin += wanRoundTrip
		}
		if took > b.usual[task]+margin {
			b.foundf("tables: unrelated work is slower", "%s: %s takes %v instead of %v", b.name, task, took, b.usual[task])
		}
	}
}

func (b *bystander) checkRefusal(task string, err error) {
	switch {
	case !b.table.shared || !errors.Is(err, b.table.full) || errors.Is(err, dmutex.ErrNotRecorded):
		b.foundf("tables: unrelated work fails", "%s: %s: %v", b.name, task, err)
	case b.home.report().Health == status.HealthPassing:
		b.foundf("tables: the status does not warn", "%s: %s: %v", b.name, task, err)
	}
}

func (b *bystander) checkPassing() {
	if r := b.home.report(); r.Health != status.HealthPassing {
		b.foundf("tables: a warning outlasts the load", "%s: %s", b.name, r.Summary)
	}
}
