package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/x/async"
)

// fakeCluster is a target that is correct except for the named defect. It runs in virtual time
// inside a synctest bubble.
type fakeCluster struct {
	names  []string
	ttl    time.Duration
	epoch  time.Time
	defect string

	mu     sync.Mutex
	nodes  map[string]*fakeNode
	locks  map[string]*fakeLease // The latest lease of each lock.
	values map[string]string
	tokens uint64
	links  map[route]lab.Link
	calls  []string // The operations on nodes, in order.
	resets int
}

type fakeNode struct {
	up, stopped bool
	since       time.Duration
	incarnation int
}

func newFakeCluster(n int, defect string) *fakeCluster {
	f := &fakeCluster{
		names: names(n), ttl: time.Second, epoch: time.Now(), defect: defect, values: make(map[string]string),
		nodes: make(map[string]*fakeNode), locks: make(map[string]*fakeLease), links: make(map[route]lab.Link),
	}
	for _, name := range f.names {
		f.nodes[name] = &fakeNode{}
	}
	return f
}

func (f *fakeCluster) Nodes() []string            { return f.names }
func (f *fakeCluster) Now() time.Duration         { return time.Since(f.epoch) + time.Hour }
func (f *fakeCluster) Faults() Network            { return fakeLinks{f} }
func (f *fakeCluster) Move(string) error          { return nil }
func (f *fakeCluster) Stop(node string) error     { return f.change(node, "stop", true) }
func (f *fakeCluster) Continue(node string) error { return f.change(node, "continue", true) }
func (f *fakeCluster) Check(node string) error    { return f.change(node, "check", true) }
func (f *fakeCluster) Kill(node string) error     { return f.change(node, "kill", true) }
func (f *fakeCluster) Shutdown(_ context.Context, node string) error {
	return f.change(node, "shutdown", true)
}

func (f *fakeCluster) Start(_ context.Context, node string) error {
	time.Sleep(50 * time.Millisecond)
	return f.change(node, "start", false)
}

// Tree returns only the root, which is the node in the middle.
func (f *fakeCluster) Tree(context.Context, string) ([]status.TreeMember, error) {
	return []status.TreeMember{{Name: f.names[len(f.names)/2]}}, nil
}

func (*fakeCluster) AwaitMembers(context.Context, string) error { return nil }

func (f *fakeCluster) StartAll(ctx context.Context) error {
	for _, node := range f.names {
		if err := f.Start(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

func (f *fakeCluster) change(node, how string, up bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.nodes[node]
	if n.up != up || how == "stop" && n.stopped || how == "continue" && !n.stopped {
		return fmt.Errorf("%s of %s, which has running=%v and paused=%v", how, node, n.up, n.stopped)
	}
	f.calls = append(f.calls, how)
	switch how {
	case "start":
		n.up, n.since = true, f.Now()
	case "kill", "shutdown":
		n.up, n.stopped = false, false
		n.incarnation++
		if f.defect == "values in memory" && !slices.ContainsFunc(f.names, func(name string) bool { return f.nodes[name].up }) {
			clear(f.values)
		}
		for _, l := range f.locks {
			if l.node == node && f.defect == "a kill frees the lock" {
				l.over = true
			}
		}
	case "stop", "continue":
		n.stopped = how == "stop"
	}
	return nil
}

func (f *fakeCluster) Usage(_ context.Context, node string) (Usage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := Usage{Bytes: 10 << 20, Goroutines: 40, Descriptors: 20}
	if f.defect == "leak" {
		u.Goroutines += int((f.Now() - f.nodes[node].since) / (100 * time.Millisecond))
	}
	return u, nil
}

func (f *fakeCluster) Acquire(ctx context.Context, node, lock string) (Lease, error) {
	for {
		f.mu.Lock()
		n := f.nodes[node]
		l := f.locks[lock]
		switch {
		case !n.up:
			f.mu.Unlock()
			return nil, errors.New("down")
		case f.defect == "stuck" && node == f.names[0], f.defect == "rare" && f.Now()/time.Second%4 > 0, n.stopped:
		case l == nil || l.over || l.deadline <= f.Now():
			if f.defect != "tokens" || f.tokens == 0 {
				f.tokens++
			}
			l = &fakeLease{
				cluster: f, node: node, incarnation: n.incarnation, token: f.tokens,
				deadline: f.Now() + f.ttl, lost: make(chan struct{}),
			}
			f.locks[lock] = l
			f.mu.Unlock()
			return l, nil
		}
		f.mu.Unlock()
		if !async.Sleep(ctx, 5*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// Grants returns a set that is different for each holder: the root and the holder.
func (f *fakeCluster) Grants(_ context.Context, node, _ string) ([]string, error) {
	return []string{f.names[len(f.names)/2], node}, nil
}

func (f *fakeCluster) ReadValue(ctx context.Context, node, lock string) (string, error) {
	return f.CompareAndSwap(ctx, node, lock, "no value equals this one", "")
}

// CompareAndSwap takes effect on a paused node too, but the caller then gets an error.
func (f *fakeCluster) CompareAndSwap(_ context.Context, node, lock, expected, next string) (string, error) {
	time.Sleep(time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	n, found := f.nodes[node], f.values[lock]
	if f.defect == "values stall" && node == f.names[0] && next != "" {
		return "", errors.New("no reply")
	}
	if n.up && found == expected {
		f.values[lock] = next
	}
	if !n.up || n.stopped {
		return "", errors.New("no reply")
	}
	return found, nil
}

// fakeLease is renewed whenever its worker reads the deadline, as long as its node is running.
type fakeLease struct {
	cluster     *fakeCluster
	node        string
	incarnation int
	token       uint64
	deadline    time.Duration
	over        bool
	lost        chan struct{}
}

func (l *fakeLease) Deadline() time.Duration {
	l.cluster.mu.Lock()
	defer l.cluster.mu.Unlock()
	n := l.cluster.nodes[l.node]
	if n.up && !n.stopped && n.incarnation == l.incarnation && l.deadline > l.cluster.Now() {
		l.deadline = l.cluster.Now() + l.cluster.ttl
	}
	return l.deadline
}

func (l *fakeLease) Lost() <-chan struct{} { return l.lost }
func (l *fakeLease) Request() string       { return fmt.Sprint(l.token) }

func (l *fakeLease) Token() uint64 {
	if l.cluster.defect == "tokens stall" && l.token > 100 {
		return 0
	}
	return l.token
}

func (l *fakeLease) Release() {
	l.cluster.mu.Lock()
	defer l.cluster.mu.Unlock()
	l.over = true
}

// fakeLinks records the state of each link.
type fakeLinks struct{ *fakeCluster }

func (f fakeLinks) Set(from, to string, l lab.Link) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.links[route{from, to}] = l
}

func (f fakeLinks) SetAll(each func(from, to string) lab.Link) {
	for _, from := range f.names {
		for _, to := range f.names {
			if from != to {
				f.Set(from, to, each(from, to))
			}
		}
	}
}

func (f fakeLinks) Isolate(...string) {}
func (f fakeLinks) Heal()             {}

func (f fakeLinks) Break(string, string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.resets++
}
