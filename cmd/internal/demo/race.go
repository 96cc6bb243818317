package demo

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	lockName      = "demo"
	firstLockTime = 20 * time.Second // for the first lock once all agents answer
	holdersShown  = 5                // the latest
)

// cluster is what a race needs of a [fleet.Fleet].
type cluster interface {
	Nodes() []string
	Now() time.Duration // CLOCK_BOOTTIME
	Tree(lock string) (root, drawn string, err error)
	StartAll(ctx context.Context) error
	Start(ctx context.Context, node string) error
	Kill(node string) error
	Check(node string) error
	Status(ctx context.Context, node string) (status.Node, error)
	Acquire(ctx context.Context, node, lock string) (chaos.Lease, error)
}

// race is one demo: who contends for the lock, and what the judge sees of it.
type race struct {
	cluster

	cfg     *Config
	root    string                  // of the lock's tree
	fail    context.CancelCauseFunc // ends the race without a verdict
	first   chan struct{}           // closed when somebody has the lock for the first time
	ticks   <-chan time.Time        // for the status, from then on
	working sync.WaitGroup          // contenders

	messages, keepAlives int // sent by all agents since the first lock

	mu         sync.Mutex // guards the rest while there are contenders
	screen     *screen
	history    *bufio.Writer
	judge      *chaos.Judge
	contenders []*contender
	holders    []string        // the latest, the last one now
	last       chaos.Hold      // the latest that is over, until the next one begins
	begun      time.Duration   // at the first lock
	killed     time.Duration   // when the root was killed; 0 once somebody had the lock after that
	waits      []time.Duration // from the call of Lock to its return; MaxFor bounds them
	handovers  []time.Duration // from one's leave to the enter of the next, who waited
}

func newRace(cfg *Config, c cluster) *race {
	r := &race{cluster: c, cfg: cfg, first: make(chan struct{}), screen: newScreen(cfg), history: bufio.NewWriter(cmp.Or(cfg.History, io.Discard))}
	r.judge = chaos.NewJudge(func(h chaos.Hold) { r.last = h })
	return r
}

// run blocks until the race is over, and prints its result.
func (r *race) run(interrupt context.Context) (*Result, error) {
	ctx, fail := context.WithCancelCause(interrupt)
	r.fail = fail
	result, err := r.play(ctx)
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err) // what follows from the cause is of no interest
		fail(nil)
		r.working.Wait()
		_ = r.history.Flush() // what was seen until now
		r.screen.print("")
		if interrupt.Err() != nil {
			err = ErrInterrupted
		}
		return nil, err
	}
	fail(nil)
	if err := r.history.Flush(); err != nil {
		return nil, fmt.Errorf("demo: write the history: %w", err)
	}
	return result, result.print(r.cfg, r.screen)
}

// play is the plan of a race: the root of the lock's tree is killed after a third of the time,
// and started again after two.
func (r *race) play(ctx context.Context) (*Result, error) {
	work, stop := context.WithCancel(ctx)
	defer stop()
	for _, step := range []func() error{
		func() error { return r.begin(ctx, work) },
		func() error { return r.count(ctx, -1, r.Nodes()...) },
		func() error { return r.watch(ctx, r.cfg.For/3) },
		func() error { return r.kill(ctx) },
		func() error { return r.watch(ctx, r.cfg.For*2/3) },
		func() error { return r.restart(ctx, work) },
		func() error { return r.watch(ctx, r.cfg.For) },
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	took := r.elapsed()
	stop()
	r.working.Wait()
	r.note("time is over: all have finished what they did")
	if err := cmp.Or(context.Cause(ctx), r.count(ctx, 1, r.Nodes()...)); err != nil {
		return nil, err
	}
	return r.conclude(took), nil
}

// begin starts the agents, says what is about to be seen, and waits for the first lock.
func (r *race) begin(ctx, work context.Context) (err error) {
	r.screen.print("%d processes on loopback fight for the lock %q for %v; a silent holder keeps it for %v at most; seed %d\n",
		r.cfg.Nodes, lockName, r.cfg.For, leaseTTL(), r.cfg.Seed)
	if err := r.StartAll(ctx); err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	var drawn string
	if r.root, drawn, err = r.Tree(lockName); err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	r.screen.print("\nthe tree of this lock's rotation, its root is %s:\n\n%s\n\n", r.root, strings.TrimRight(drawn, "\n"))
	r.screen.print("a member that has just started cannot know what it granted before: it is in quarantine for %v, T x (1 + d)\n\n", quarantine())
	for _, node := range r.Nodes() {
		r.join(work, node)
	}
	select {
	case <-r.first:
		r.ticks = time.Tick(r.screen.every)
		return nil
	case <-time.After(firstLockTime):
		return fmt.Errorf("demo: nobody had the lock within %v of the start; the quarantine lasts %v", firstLockTime, quarantine())
	case <-ctx.Done():
		return ctx.Err()
	}
}

// join has somebody contend for the lock at a node, until ctx ends.
func (r *race) join(ctx context.Context, node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ctx, stop := context.WithCancel(ctx)
	number := len(r.contenders)
	c := &contender{race: r, node: node, number: number, joined: r.Now(), stop: stop, rand: rand.New(rand.NewPCG(r.cfg.Seed, uint64(number)))}
	r.contenders = append(r.contenders, c)
	r.working.Go(func() {
		defer stop()
		if err := c.contend(ctx); err != nil {
			r.fail(err)
		}
	})
}

// watch shows how the race goes until so long after the first lock.
func (r *race) watch(ctx context.Context, until time.Duration) error {
	over := time.After(until - r.elapsed())
	for {
		select {
		case <-r.ticks:
			r.mu.Lock()
			c := r.judge.Counts()
			r.screen.status(fmt.Sprintf("%s  %d locks, %d hand-overs, %d overlaps  %s",
				stamp(r.elapsed()), c.Acquisitions, c.Handovers, c.Overlaps, strings.Join(r.holders, " > ")))
			r.mu.Unlock()
		case <-over:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// kill kills the root, and who contends there, whatever they are doing.
func (r *race) kill(ctx context.Context) error {
	if err := r.count(ctx, 1, r.root); err != nil {
		return err
	}
	r.mu.Lock() // nobody begins or ends a hold meanwhile
	defer r.mu.Unlock()
	victim := r.contenders[slices.Index(r.Nodes(), r.root)]
	victim.dead = true
	victim.stop()
	if err := r.Kill(r.root); err != nil {
		return fmt.Errorf("demo: kill %s: %w", r.root, err)
	}
	r.killed = r.Now()
	r.note("SIGKILL to %s, the root: what it was granted counts for up to %v more, then the others work around it", r.root, quarantine())
	r.last = chaos.Hold{}
	if r.judge.Death(victim.number, r.killed) {
		r.note("%s died inside: the others have to wait until its lease is over", r.root)
	}
	victim.record(&r.last, 0, 0)
	return nil
}

// restart starts the root again, under its name and address.
func (r *race) restart(ctx, work context.Context) error {
	if err := r.Start(ctx, r.root); err != nil {
		return fmt.Errorf("demo: restart %s: %w", r.root, err)
	}
	r.mu.Lock()
	r.note("restarted %s, which remembers nothing: it may ask at once, but grants nothing for %v (quarantine)", r.root, quarantine())
	r.mu.Unlock()
	r.join(work, r.root)
	return nil
}

// count adds what nodes have sent since their start, or takes it away.
func (r *race) count(ctx context.Context, sign int, nodes ...string) error {
	for _, node := range nodes {
		stats, err := r.Status(ctx, node)
		if err != nil {
			return fmt.Errorf("demo: %w", err)
		}
		r.messages += sign * int(stats.Counters.LockMessages)
		r.keepAlives += sign * int(stats.Counters.KeepAlives)
	}
	return nil
}

func (r *race) elapsed() time.Duration { return r.Now() - r.begun }

// note shows a line that stays.
func (r *race) note(format string, args ...any) {
	r.screen.print("%s  %s\n", stamp(r.elapsed()), fmt.Sprintf(format, args...))
}
