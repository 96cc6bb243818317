package dmutex

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// told collects what a listener is told, as "NODE WHAT DETAILS".
type told struct {
	mu    sync.Mutex
	lines []string
	ids   map[string]string // by line, of those that have one
}

func (l *told) add(id, format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ids == nil {
		l.ids = make(map[string]string)
	}
	line := fmt.Sprintf(format, args...)
	l.lines, l.ids[line] = append(l.lines, line), id
}

// of returns the lines of one node, or all, whose id is id, or any.
func (l *told) of(node, id string) []string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	var lines []string
	for _, line := range l.lines {
		if strings.HasPrefix(line, node) && (id == "" || l.ids[line] == id) {
			lines = append(lines, line)
		}
	}
	return lines
}

// listener tells everything to l.
func (l *told) listener(name string) EventListener {
	return EventListener{
		Asked:     func(e AskedEvent) { l.add(e.ID, "%s asked %s", name, e.Lock) },
		Withdrawn: func(e WithdrawnEvent) { l.add(e.ID, "%s withdrawn %s", name, e.Lock) },
		Acquired: func(e AcquiredEvent) {
			l.add(e.ID, "%s acquired %s %q after %v, handed over %v", name, e.Lock, e.Label, e.Waited, e.HandedOver)
		},
		Failed:   func(e FailedEvent) { l.add(e.ID, "%s failed %s %s %q", name, e.Lock, e.Outcome, e.Holder) },
		Released: func(e ReleasedEvent) { l.add(e.ID, "%s released %s after %v", name, e.Lock, e.Held) },
		Losing:   func(e LosingEvent) { l.add(e.ID, "%s losing %s %v %v", name, e.Lock, e.Missing, e.Renewed) },
		Lost:     func(e LostEvent) { l.add(e.ID, "%s lost %s %s %q", name, e.Lock, e.Reason, e.By) },
		Granted:  func(e GrantedEvent) { l.add(e.ID, "%s granted %s to %s", name, e.Lock, e.Node) },
		Queued:   func(e QueuedEvent) { l.add(e.ID, "%s queued %s of %s behind %.3s", name, e.Lock, e.Node, e.Behind) },
		Ended:    func(e EndedEvent) { l.add(e.ID, "%s ended %s of %s %s %v", name, e.Lock, e.Node, e.Reason, e.Granted) },
		MemberUp: func(e MemberEvent) { l.add("", "%s up %s", name, e.Name) },
		MemberDown: func(e MemberEvent) {
			l.add("", "%s down %s, starting %v", name, e.Name, e.Starting)
		},
		QuarantineOver: func(QuarantineOverEvent) { l.add("", "%s quarantine over", name) },
		Forced:         func(e ForcedEvent) { l.add(e.ID, "%s forced %s at %s by %q: %v", name, e.Lock, e.Node, e.Who, e.Err) },
	}
}

func listening(t *testing.T, members int) (*world, *told) {
	t.Helper()
	l := &told{}
	return newWorld(t, members).startEach(func(c *Config) { c.Events = l.listener(c.Name); c.DisableRotation = true }), l
}

// containsInOrder reports whether all of want are in got, in this order.
func containsInOrder(got, want []string) bool {
	for _, line := range got {
		if len(want) > 0 && line == want[0] {
			want = want[1:]
		}
	}
	return len(want) == 0
}

// A lock that is acquired, waited for, refused and handed over is told where it happens, in
// order, and all under the ids of the two requests.
func TestEventsOfAStory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, l := listening(t, 3)
		defer w.close()
		first := mustLock(t, w.node(1).Mutex("x", WithLabel("one")))
		second := lockLater(t.Context(), w.node(3).Mutex("x"))
		time.Sleep(time.Second)
		if _, err := w.node(3).Mutex("x").TryLock(t.Context()); err == nil {
			t.Fatal("two hold")
		}
		mustUnlock(t, first)
		next := receive(t, second).lease
		mustUnlock(t, next)
		time.Sleep(time.Second)
		if first.ID() == next.ID() || !strings.HasPrefix(first.ID(), "n01.") || !strings.HasPrefix(first.Hold(), first.ID()+".") {
			t.Errorf("ids %q and %q", first.ID(), next.ID())
		}
		for _, c := range []struct {
			node, id string
			want     []string
		}{
			{"n01", "", []string{"n01 quarantine over", "n01 asked x", "n01 acquired x \"one\" after 20ms, handed over false", "n01 released x after 1.01s"}},
			{"n01", first.ID(), []string{"n01 asked x", "n01 acquired x \"one\" after 20ms, handed over false", "n01 released x after 1.01s"}},
			{"n03", next.ID(), []string{"n03 asked x", "n03 failed x busy \"n01\"", "n03 released x after 0s"}},
			{"n02", first.ID(), []string{"n02 granted x to n01", "n02 ended x of n01 released true"}},
			{"n02", next.ID(), []string{"n02 queued x of n03 behind n01", "n02 granted x to n03", "n02 ended x of n03 released true"}},
		} {
			if got := l.of(c.node, c.id); !containsInOrder(got, c.want) {
				t.Errorf("%s of %s: want %q in order, got %q", c.node, c.id, c.want, got)
			}
		}
		if got := l.of("n03 acquired", next.ID()); len(got) != 1 || !strings.HasSuffix(got[0], "handed over true") {
			t.Errorf("the second one: %q", got)
		}
	})
}

// A hold that is forced, one that is cut off, and members that vanish and come back.
func TestEventsOfLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, l := listening(t, 3)
		defer w.close()
		forced := mustLock(t, w.node(1).Mutex("x"))
		time.Sleep(time.Second)
		if _, err := w.node(2).ForceUnlock(t.Context(), "x", "ann", IfHold(forced.Hold())); err != nil {
			t.Fatal(err)
		}
		cut := mustLock(t, w.node(1).Mutex("x", LongHold()))
		time.Sleep(time.Second)
		w.net.Isolate("n01", true)
		<-cut.Context().Done()
		time.Sleep(2 * lanTTL)
		w.net.Isolate("n01", false)
		time.Sleep(lanTTL)
		for _, c := range []struct {
			node, id string
			want     []string
		}{
			{"n01", forced.ID(), []string{`n01 lost x forced "ann"`}},
			{"n02", forced.ID(), []string{"n02 ended x of n01 released true", `n02 forced x at n01 by "ann": <nil>`}},
			{"n01", cut.ID(), []string{"n01 losing x [n02 n03] false", `n01 lost x cut off ""`}},
			{"n02", cut.ID(), []string{"n02 granted x to n01", "n02 ended x of n01 silent true"}},
			{"n02", "", []string{"n02 down n01, starting false", "n02 up n01"}},
		} {
			if got := l.of(c.node, c.id); !containsInOrder(got, c.want) {
				t.Errorf("%s of %s: want %q in order, got %q", c.node, c.id, c.want, got)
			}
		}
	})
}

// A listener that blocks loses events, which are counted, and holds up neither locks nor
// Close; nothing is told once Close has returned.
func TestEventsOfAListenerThatBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := make(chan struct{})
		var calls int
		w := newWorld(t, 1).startEach(func(c *Config) {
			c.Events.Released = func(ReleasedEvent) { calls++; <-block }
		})
		n := w.node(1)
		const extra = 10
		for range 1 + eventQueue + extra {
			mustUnlock(t, mustLock(t, n.Mutex("x")))
		}
		if got := n.Stats().EventsDropped; got < extra || got > extra+1 {
			t.Errorf("%d events were dropped, want %d", got, extra)
		}
		readMetrics(t, n).want(t, map[string]float64{"dmutex_events_dropped_total": float64(n.Stats().EventsDropped)})
		began := time.Now()
		if err := n.Close(context.Background()); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("Close: %v after %v", err, time.Since(began))
		}
		close(block)
		synctest.Wait()
		if calls != 1 {
			t.Errorf("%d events were told, want none after Close", calls)
		}
		if _, err := n.ForceUnlock(context.Background(), "x", "late", IfHold("1.2.3.4")); err == nil {
			t.Error("a closed node forced")
		}
	})
}

// A listener may call into the package; its Close waits a second for the very function that
// called it, and no longer.
func TestEventsOfAListenerThatCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed := make(chan time.Duration, 1)
		w := newWorld(t, 1)
		n := w.start("n01", func(c *Config) {
			c.Events.Acquired = func(e AcquiredEvent) {
				began := time.Now()
				if info := inspectLock(t, w.node(1), "x"); info.Holder == nil || info.Holder.Hold != e.Hold {
					t.Errorf("seen from the listener: %+v", info.Holder)
				}
				if err := w.node(1).Close(context.Background()); err != nil {
					t.Error(err)
				}
				closed <- time.Since(began)
			}
		})
		lease, err := n.Mutex("x").Lock(t.Context()) // it may return only when all is over
		if took := receive(t, closed); took > 3*time.Second {
			t.Errorf("Close in a listener took %v", took)
		}
		if err == nil {
			err = context.Cause(lease.Context())
		}
		if !errors.Is(err, ErrClosed) && !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want the lock to be lost, or refused", err)
		}
	})
}

// What is queued at Close is still told.
func TestEventsAreToldAtClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &told{}
		w := newWorld(t, 1).startEach(func(c *Config) { c.Events = l.listener(c.Name) })
		lease := mustLock(t, w.node(1).Mutex("x"))
		w.close()
		if got := l.of("n01 lost", lease.ID()); !slices.Equal(got, []string{`n01 lost x closed ""`}) {
			t.Errorf("got %q", got)
		}
	})
}

// Without a listener, or with one for other things, a lock costs what it did before there
// were any.
func TestEventsCostNothingUnheard(t *testing.T) {
	if underRace {
		t.Skip("the race detector allocates")
	}
	const before = 12 // Lock and Unlock of a standalone node
	for name, events := range map[string]EventListener{"none": {}, "of members": {MemberUp: func(MemberEvent) {}}} {
		cfg := DefaultLocalConfig()
		cfg.Name, cfg.Peers, cfg.Standalone, cfg.Events = "a", []Peer{{Name: "a"}}, true, events
		cfg.LeaseTTL = time.Minute // longer than a busy machine stands still
		n, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		m := n.Mutex("x", LongHold()) // a kept lock has fewer events
		if got := testing.AllocsPerRun(1000, func() { mustUnlock(t, mustLockNow(t, m)) }); got > before {
			t.Errorf("listener %s: %v allocations, want at most %d", name, got, before)
		}
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}
}

func mustLockNow(t *testing.T, m *Mutex) *Lease {
	lease, err := m.Lock(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

// What the core may have one day is not taken for something else.
func TestUnknownReasons(t *testing.T) {
	if e, l, o := endReason("new"), lossReason("new"), outcomeOf("new"); e != unknown || l != unknown || o != unknown {
		t.Errorf("got %q, %q and %q, want all unknown", e, l, o)
	}
}
