package api

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// agents are servers that follow each other at one address, and one caller of theirs.
type agents struct {
	*world

	current *Server
	address atomic.Pointer[pipeListener]
	lease   *fakeLease // in the current one
	hold    *Hold
}

func withSecret() Hello {
	hello := watched()
	hello.Secret, hello.OnceMS, hello.Token = "a secret of the caller", time.Hour.Milliseconds(), true
	return hello
}

func testGroup() Group { return Group{ID: 200, LeaderStart: 2, Guard: 150, GuardStart: 3} }

// withAgents runs f with a caller that waits for the lock.
func withAgents(t *testing.T, f func(t *testing.T, a *agents)) {
	t.Helper()
	inWorld(t, 0, func(t *testing.T, w *world) {
		a := &agents{world: w, lease: newFakeLease(w.clock() + testTTL)}
		w.client.WithDial(func(ctx context.Context, _, _ string) (net.Conn, error) { return a.address.Load().dial(ctx, "", "") })
		a.start()
		var err error
		if a.hold, err = w.client.Lock(t.Context(), "nightly", withSecret()); err != nil {
			t.Fatal(err)
		}
		defer a.hold.Close()
		defer a.stop(func() {})
		f(t, a)
	})
}

func (a *agents) grant() {
	(<-a.node.calls).answer <- outcome{lease: a.lease}
	synctest.Wait()
}

// work grants the lock, and names a command.
func (a *agents) work() {
	a.grant()
	if err := a.hold.Group(testGroup()); err != nil {
		a.t.Fatal(err)
	}
}

func (a *agents) start() {
	cfg, listener := a.server.cfg, newPipeListener()
	cfg.Suspends = true
	server := NewServer(cfg)
	a.current = server
	a.address.Store(listener)
	go func() { _ = server.Serve(listener) }()
	a.sleep(watchEvery)
}

// stop saves the lease for the next agent, and calls saved before the server learns of that.
func (a *agents) stop(saved func()) {
	synctest.Wait()
	a.lease.renew(a.clock() + testTTL)
	next := newFakeLease(a.lease.BootDeadline())
	_ = a.current.Shutdown(a.t.Context(), func() error {
		a.lease.mu.Lock()
		next.note = a.lease.note
		a.lease.mu.Unlock()
		saved()
		synctest.Wait()
		a.lease.end(dmutex.ErrSuspended)
		synctest.Wait()
		return nil
	})
	a.lease = next
	a.leave(map[string]*fakeLease{ticketOf("nightly", withSecret()): next})
}

func (a *agents) leave(leases map[string]*fakeLease) {
	a.node.mu.Lock()
	defer a.node.mu.Unlock()
	a.node.left = leases
}

func (a *agents) wantDeadline(want time.Duration) {
	a.t.Helper()
	if got := a.hold.Deadline(); got != want {
		a.t.Fatalf("the caller's deadline is %v, want %v", got, want)
	}
}

func TestHoldOutlivesRestarts(t *testing.T) {
	withAgents(t, func(t *testing.T, a *agents) {
		a.lease.tokens <- 7
		a.work()
		began := a.clock()
		for range 2 {
			a.stop(func() {})
			a.wantDeadline(a.lease.BootDeadline())
			a.sleep(testTTL / 2)
			a.lease.renew(a.clock() + testTTL)
			a.start()
			a.wantDeadline(a.lease.BootDeadline())
		}
		if a.hold.Token() != 7 {
			t.Errorf("the token is %d, want 7", a.hold.Token())
		}
		a.hold.Finish(time.Second)
		if want := time.Hour - (a.clock() - began); !a.lease.isUnlocked() || a.lease.marked != want {
			t.Errorf("unlocked: %v, done for %v, want %v", a.lease.isUnlocked(), a.lease.marked, want)
		}
	})
}

func TestCallerComesBackWithoutALastLine(t *testing.T) {
	withAgents(t, func(_ *testing.T, a *agents) {
		a.work()
		a.stop(func() { _ = a.current.http.Close() })
		a.start()
		a.wantDeadline(a.lease.BootDeadline())
	})
}

func TestCallerComesBackAfterAnUnansweredClaim(t *testing.T) {
	withAgents(t, func(_ *testing.T, a *agents) {
		a.work()
		a.stop(func() {})
		dying := newPipeListener()
		a.address.Store(dying)
		conn, _ := dying.Accept()
		_ = conn.SetDeadline(time.Now().Add(time.Millisecond))
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
		a.lease.renew(a.clock() + testTTL)
		a.start()
		a.wantDeadline(a.lease.BootDeadline())
	})
}

func TestCommandWaitsForAnAgentThatKnowsItsGroup(t *testing.T) {
	withAgents(t, func(t *testing.T, a *agents) {
		a.grant()
		noted := make(chan error, 1)
		a.stop(func() { go func() { noted <- a.hold.Group(testGroup()) }() })
		if len(noted) > 0 {
			t.Fatal("the command began, but its group was not saved")
		}
		a.start()
		if len(noted) == 0 || <-noted != nil {
			t.Error("the next agent did not take note of the group")
		}
	})
}

func TestReleaseIsRepeatedToTheNextAgent(t *testing.T) {
	withAgents(t, func(t *testing.T, a *agents) {
		a.lease.unmarked = dmutex.ErrSuspended
		a.work()
		a.stop(func() { go a.hold.Finish(testTTL) })
		a.start()
		if last, _ := a.hold.Last(); last.State != KindReleased || last.Message != "" || a.lease.marked == 0 {
			t.Errorf("the caller heard %+v; done for %v", last, a.lease.marked)
		}
	})
}

func TestHoldThatNoAgentTakesLastsUntilItsDeadline(t *testing.T) {
	for _, comes := range []bool{false, true} {
		withAgents(t, func(t *testing.T, a *agents) {
			a.work()
			a.stop(func() {})
			if comes {
				a.leave(nil)
				a.start()
			}
			<-a.hold.Over()
			a.wantDeadline(a.lease.BootDeadline())
			if left := a.hold.Remaining(); left < 0 || (left > 0) != comes || len(a.node.calls) > 0 {
				t.Errorf("an agent comes: %v; the search ended with %v left and %d new calls", comes, left, len(a.node.calls))
			}
		})
	}
}

func TestOrphanedHoldLastsAsLongAsItsProcesses(t *testing.T) {
	for _, last := range []string{"caller", "guard", "group"} {
		withAgents(t, func(t *testing.T, a *agents) {
			a.work()
			if last == "caller" {
				a.hold.Close()
			}
			a.stop(a.hold.Close)
			a.start()
			end := a.processes.killAllBut(last)
			a.sleep(testTTL / 2)
			if claimed := len(a.node.Unclaimed()) == 0; !claimed || a.lease.isUnlocked() {
				t.Errorf("the %s lives; claimed: %v, unlocked: %v", last, claimed, a.lease.isUnlocked())
			}
			end()
			a.sleep(2 * watchEvery)
			if !a.lease.isUnlocked() {
				t.Errorf("still held after the %s has died", last)
			}
		})
	}
}

func TestStopKeepsTheTurnOfAJobThatRunsOnce(t *testing.T) {
	withAgents(t, func(t *testing.T, a *agents) {
		first := a.lease
		first.lookErr = dmutex.ErrClosed
		a.stop(a.grant)
		if last, _ := a.hold.Last(); last.Code != CodeClosed || first.isUnlocked() {
			t.Errorf("the caller heard %+v; unlocked: %v", last, first.isUnlocked())
		}
	})
}

func TestClaimNeedsTheSecret(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		synctest.Wait()
		w.node.left = map[string]*fakeLease{ticketOf("nightly", withSecret()): newFakeLease(0)}
		for secret, want := range map[string]int{"": http.StatusBadRequest, "short": http.StatusBadRequest, strings.Repeat("x", minSecret): http.StatusConflict} {
			if status, body := w.raw(post("nightly"+claimSuffix, `{"secret":"`+secret+`"}`)); status != want {
				t.Errorf("secret %q: %d %s, want %d", secret, status, body, want)
			}
		}
	})
}

// An agent in another container does not see the caller, which does not mean that it is dead.
func TestCallerThatCannotBeSeenIsNotTakenForDead(t *testing.T) {
	withAgents(t, func(t *testing.T, a *agents) {
		a.work()
		a.stop(a.hold.Close)
		a.processes.killAllBut("caller")()
		a.processes.mu.Lock()
		a.processes.starts[1] = 99
		a.processes.mu.Unlock()
		a.start()
		if a.sleep(testTTL / 2); len(a.node.Unclaimed()) != 1 {
			t.Error("want that the lease is left to its deadline")
		}
	})
}

func TestStoppedCallerIsToldNothingUntilItPings(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		defer w.renewing(lease)()
		w.grouped(c)
		w.sleep(3 * testTTL)
		before := c.hold.Remaining()
		_ = c.hold.ping()
		if synctest.Wait(); before > 0 || c.hold.Remaining() < testTTL/2 {
			t.Errorf("%v left before the ping, want nothing; %v after it", before, c.hold.Remaining())
		}
		lease.lose("enough")
	})
}
