package dmutex

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
)

// resource is what a lock guards. It fails the test when two are in at a time, and
// refuses writers whose token is not the highest.
type resource struct {
	t *testing.T

	mu      sync.Mutex
	inside  string
	since   time.Time // when it was last entered
	longest time.Duration
	entries map[string]int // by node
	token   uint64
}

func newResource(t *testing.T) *resource {
	return &resource{t: t, since: time.Now(), entries: make(map[string]int)}
}

func (r *resource) enter(who string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inside != "" {
		r.t.Errorf("%s is in while %s is", who, r.inside)
	}
	r.inside = who
	r.entries[who]++
	r.longest = max(r.longest, time.Since(r.since))
	r.since = time.Now()
}

func (r *resource) leave(who string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inside == who {
		r.inside = ""
	}
}

// write reports whether the resource takes a write with that token.
func (r *resource) write(token uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if token < r.token {
		return false
	}
	r.token = token
	return true
}

func (r *resource) count() (total int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.entries {
		total += n
	}
	return total
}

// gap returns the longest time without an entry since the last call.
func (r *resource) gap() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	longest := max(r.longest, time.Since(r.since))
	r.longest, r.since = 0, time.Now()
	return longest
}

// visit holds the lock for that long, or until it is lost.
func (r *resource) visit(ctx context.Context, m *Mutex, hold time.Duration) error {
	lease, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	r.enter(m.node.Name())
	select {
	case <-time.After(hold):
	case <-lease.Context().Done():
	}
	r.leave(m.node.Name())
	return lease.Unlock()
}

// visitors has each node visit again and again until stop is called, which waits for
// them. A visit that fails is one of patience, and of a lost lock.
func (r *resource) visitors(lock string, hold, patience time.Duration, nodes ...*Node) (stop func()) {
	quit := make(chan struct{})
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			for {
				select {
				case <-quit:
					return
				case <-time.After(hold):
				}
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				err := r.visit(ctx, n.Mutex(lock), hold)
				cancel()
				if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrLost) {
					r.t.Errorf("%s: %v", n.Name(), err)
				}
			}
		})
	}
	return func() {
		close(quit)
		wg.Wait()
	}
}

// howOften is how often something long is done: a tenth under the race detector.
func howOften(n int) int {
	if underRace {
		return max(1, n/10)
	}
	return n
}

// got is what a call of Lock brought, and when.
type got struct {
	lease *Lease
	err   error
	at    time.Time
}

// lockLater calls Lock in a goroutine of its own.
func lockLater(ctx context.Context, m *Mutex) <-chan got {
	c := make(chan got, 1)
	go func() {
		lease, err := m.Lock(ctx)
		c <- got{lease, err, time.Now()}
	}()
	return c
}

// pending fails the test when the call has ended.
func pending(t *testing.T, c <-chan got, why string) {
	t.Helper()
	select {
	case g := <-c:
		t.Errorf("Lock returned %v, want it to wait: %s", g.err, why)
		if g.lease != nil {
			_ = g.lease.Unlock()
		}
	default:
	}
}

// lostAt waits until the lease is lost, and returns when.
func lostAt(t *testing.T, l *Lease, reason LossReason) time.Time {
	t.Helper()
	receive(t, l.Context().Done())
	at := time.Now()
	if lost, ok := errors.AsType[*LostError](context.Cause(l.Context())); !ok || lost.Reason != reason {
		t.Errorf("the lease of %s ended with %v, want lost: %s", l.node.Name(), context.Cause(l.Context()), reason)
	}
	return at
}

// pause has a node stand still, as a stopped process does: it
// sends nothing, and what comes waits. The channel is closed when it goes on.
func pause(n *Node, d time.Duration) <-chan struct{} {
	resumed := make(chan struct{})
	go func() {
		n.step(func(*loop) { time.Sleep(d) })
		close(resumed)
	}()
	return resumed
}

// statusOf returns what the core of a node knows.
func statusOf(n *Node) (s node.Status) {
	n.step(func(l *loop) { s = l.core.Status(l.now) })
	return s
}

// nothingLeft fails the test when a member still has state of a lock, or a node a
// request.
func (w *world) nothingLeft() {
	w.t.Helper()
	for name, n := range w.nodes {
		if s := statusOf(n); s.Locks != 0 || s.Requests != 0 {
			w.t.Errorf("%s still has %d locks and %d requests, want 0", name, s.Locks, s.Requests)
		}
	}
}

// client starts a client with the members' settings, and lets it measure them.
func (w *world) client(name string) *Node {
	w.t.Helper()
	cfg := w.node(1).cfg
	n := w.start(name, func(c *Config) {
		c.Client, c.LeaseTTL, c.hooks.NoRotation, c.hooks.TreeOnly = true, cfg.LeaseTTL, cfg.hooks.NoRotation, cfg.hooks.TreeOnly
	})
	time.Sleep(cfg.LeaseTTL / 3)
	return n
}

// link cuts or mends both ways between two nodes.
func (w *world) link(a, b string, up bool) {
	w.net.SetLink(a, b, up)
	w.net.SetLink(b, a, up)
}

// restart has a node lose all that it knows.
func (w *world) restart(name string) *Node {
	w.t.Helper()
	cfg := w.nodes[name].cfg
	w.crash(name)
	return w.start(name, func(c *Config) {
		c.Client, c.LeaseTTL, c.hooks.NoRotation, c.hooks.TreeOnly = cfg.Client, cfg.LeaseTTL, cfg.hooks.NoRotation, cfg.hooks.TreeOnly
	})
}
