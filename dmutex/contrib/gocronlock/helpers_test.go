package gocronlock

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"

	"github.com/treequorum/dmutex/dmutex"
)

const interval = 5 * time.Second

func schedule() gocron.JobDefinition { return gocron.CronJob("*/5 * * * * *", true) }

func periods() map[string]string {
	return map[string]string{"Locker": "5s", "NewJob": "5s", "job": "5s", "other": "5s"}
}

func config(t *testing.T) Config {
	return Config{Name: "service", Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// skewedClock is the wall clock of a host that is ahead by an offset.
type skewedClock struct {
	clockwork.Clock
	offset time.Duration
}

func skewed(offset time.Duration) skewedClock         { return skewedClock{clockwork.NewRealClock(), offset} }
func (c skewedClock) Now() time.Time                  { return time.Now().Add(c.offset) }
func (c skewedClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }
func (c skewedClock) Until(t time.Time) time.Duration { return t.Sub(c.Now()) }

// tickAt returns the number of the last tick before a reading of a clock.
func tickAt(t time.Time) int64 { return t.UnixNano() / int64(interval) }

// startScheduler starts a scheduler that runs job for each tick, coordinated in the given way. It
// returns the function that stops the scheduler.
func startScheduler(way string, node *dmutex.Node, cfg Config, clock skewedClock, job func(context.Context) error) (stop func()) {
	opts, closeElector := []gocron.SchedulerOption{gocron.WithClock(clock)}, func() {}
	switch way {
	case "Locker":
		opts = append(opts, gocron.WithDistributedLocker(must(NewLocker(node.Locker, cfg, periods()))))
	case "Elector":
		elector := must(NewElector(node.Locker, cfg, interval/2))
		elector.now, closeElector = clock.Now, elector.Close
		opts = append(opts, gocron.WithDistributedElector(elector))
	case "PlainLock":
		opts = append(opts, gocron.WithDistributedLocker(plainLocker{node}))
	}
	s := must(gocron.NewScheduler(opts...))
	if way == "NewJob" {
		must(must(NewLocker(node.Locker, cfg, periods())).NewJob(s, way, schedule(), func(ctx context.Context, _ *dmutex.Lease) error { return job(ctx) }))
	} else {
		must(s.NewJob(schedule(), gocron.NewTask(job), gocron.WithName(way)))
	}
	s.Start()
	return func() {
		s.Shutdown()
		closeElector()
	}
}

// plainLocker is the obvious locker, which holds a lock while the job runs.
type plainLocker struct{ node *dmutex.Node }

type plainLock struct{ lease *dmutex.Lease }

func (l plainLocker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	lease, err := l.node.Mutex(job).TryLock(ctx)
	return plainLock{lease}, err
}

func (l plainLock) Unlock(context.Context) error { return l.lease.Unlock() }

// execution is one start of the job.
type execution struct {
	node string
	tick int64
}

// checkOncePerTick fails unless each of n ticks has had exactly one execution.
func checkOncePerTick(t *testing.T, executions []execution, first int64, n int) error {
	nodes, total := make([][]string, n), 0
	for _, e := range executions {
		if i := e.tick - first; i >= 0 && i < int64(n) {
			nodes[i], total = append(nodes[i], e.node), total+1
		}
	}
	t.Logf("%d runs for %d ticks", total, n)
	for i := range nodes {
		if len(nodes[i]) != 1 {
			return fmt.Errorf("tick %d ran on %v", i, nodes[i])
		}
	}
	return nil
}
