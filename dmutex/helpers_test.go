package dmutex

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/status"
)

var volume = flag.Int("volume", 1, "multiplies the number of rounds of the long tests")

// scaled returns the number of rounds for a long test that has n rounds at full size.
func scaled(n int) int {
	if !fullSize {
		n = max(1, n/10)
	}
	return n * *volume
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// lockResult is the result of a Lock call, and the time at which the call returned.
type lockResult struct {
	lease *Lease
	err   error
	at    time.Time
}

// lockLater calls Lock in a new goroutine.
func lockLater(ctx context.Context, m *Mutex) <-chan lockResult {
	c := make(chan lockResult, 1)
	go func() {
		lease, err := m.Lock(ctx)
		c <- lockResult{lease, err, time.Now()}
	}()
	return c
}

// waitInBackground calls mustLock in a new goroutine.
func waitInBackground(t *testing.T, m *Mutex) <-chan *Lease {
	got := make(chan *Lease, 1)
	go func() { got <- mustLock(t, m) }()
	return got
}

func mustLock(t testing.TB, m *Mutex) *Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Fatalf("lock %q on %s: %v", m.name, m.node.Name(), err)
	}
	return lease
}

func mustLockWithin(t *testing.T, m *Mutex, limit time.Duration) *Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Errorf("lock %q on %s: %v", m.name, m.node.Name(), err)
		runtime.Goexit()
	}
	return lease
}

func mustUnlock(t testing.TB, l *Lease) {
	t.Helper()
	if err := l.Unlock(); err != nil {
		t.Fatalf("unlock %q: %v, want nil", l.Name(), err)
	}
}

func lockUnlock(b testing.TB, m *Mutex) {
	ctx := context.Background()
	lease, err := m.Lock(ctx)
	if err != nil {
		b.Fatal(err)
	}
	if err := lease.Unlock(); err != nil {
		b.Fatal(err)
	}
}

// expectWaiting fails the test if a call of lockLater has returned.
func expectWaiting(t *testing.T, c <-chan lockResult, why string) {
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

// lostAt waits until a lease is lost for the given reason, and returns the time of the loss.
func lostAt(t *testing.T, l *Lease, reason LossReason) time.Time {
	t.Helper()
	receive(t, l.Context().Done())
	at := time.Now()
	if lost, ok := errors.AsType[*LostError](context.Cause(l.Context())); !ok || lost.Reason != reason {
		t.Errorf("the lease of %s ended with %v, want lost: %s", l.node.Name(), context.Cause(l.Context()), reason)
	}
	return at
}

func inspectLock(t *testing.T, n *Node, name string) status.Lock {
	t.Helper()
	info, err := n.InspectLock(context.Background(), name)
	if err != nil {
		t.Fatalf("%s: inspect %q: %v", n.Name(), name, err)
	}
	return info
}

// receive receives from a channel, and fails the test after two minutes. Without that limit, the
// timers of the nodes would keep a blocked test running forever.
func receive[T any](t testing.TB, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(2 * time.Minute):
		t.Fatal("received nothing within 2 minutes")
	}
	panic("unreachable")
}

// patience is how long a test on real sockets waits for something that must happen.
const patience = 20 * time.Second

// eventually polls until ok reports true, and fails the test if that takes longer than patience.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	late := time.NewTimer(patience)
	defer late.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-late.C:
			t.Fatalf("after %v still waiting for %s", patience, what)
		}
	}
}

// lockedBuffer collects a log. It is safe for concurrent use.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// take returns the lines since the last call, without their timestamps.
func (b *lockedBuffer) take() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	text := b.buf.String()
	b.buf.Reset()
	var lines []string
	for line := range strings.Lines(text) {
		_, rest, _ := strings.Cut(line, "level=")
		lines = append(lines, strings.TrimSpace(rest))
	}
	return lines
}

// wantLine fails the test unless exactly one line was logged and that line contains all texts.
func (b *lockedBuffer) wantLine(t *testing.T, when string, texts ...string) {
	t.Helper()
	got := b.take()
	ok := len(got) == 1
	for _, text := range texts {
		ok = ok && strings.Contains(got[0], text)
	}
	if !ok {
		t.Errorf("%s the log has %d lines, want one with %q:\n%s", when, len(got), texts, strings.Join(got, "\n"))
	}
}

// startLogged starts a node and returns its log.
func startLogged(w *world, name string) *lockedBuffer {
	out := new(lockedBuffer)
	log := logrus.New()
	log.SetOutput(out)
	w.start(name, func(c *Config) { c.Logger = log })
	return out
}
