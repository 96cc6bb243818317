package api

import (
	"testing"
	"testing/synctest"
	"time"
)

// The early end rule: a bare end of the connection keeps a hold while the
// caller's processes live.
func TestEndOfConnectionKeepsTheHoldOfLivingProcesses(t *testing.T) {
	for _, last := range []string{"caller", "guard", "group", "child"} {
		t.Run("the "+last+" dies last", func(t *testing.T) {
			inWorld(t, 0, func(t *testing.T, w *world) {
				c, lease := w.held(watched())
				defer w.renewing(lease)()
				if last != "caller" { // one that has named no command is at work itself
					w.grouped(c)
				}
				c.hold.Close()
				w.sleep(10 * testTTL)
				if lease.isUnlocked() {
					t.Fatal("unlocked while all live")
				}
				end := w.processes.killAllBut(last)
				w.sleep(10 * testTTL)
				if lease.isUnlocked() {
					t.Fatalf("unlocked while the %s lives", last)
				}
				end()
				w.sleep(2*watchEvery + time.Millisecond)
				if !lease.isUnlocked() {
					t.Fatalf("still locked %v after the last process died", 2*watchEvery)
				}
			})
		})
	}
}

// A caller that was stopped while it waited gets the lock and does nothing with it: the next
// one has it after T, however long the caller lives. One that pings keeps it, and must not
// count on more than its pings give it.
func TestCallerWithoutACommandNeedsPings(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.processes.adopt(100) // by its shell, which became the caller
		c := w.ask("nightly", watched())
		call := <-w.node.calls
		w.sleep(10 * testTTL) // nobody pings while it waits
		lease := newFakeLease(w.clock() + testTTL)
		call.answer <- outcome{lease: lease}
		defer w.renewing(lease)()
		c.want(KindHeld)
		for range 10 {
			w.sleep(testTTL - time.Millisecond)
			if lease.isUnlocked() {
				t.Fatal("unlocked less than T after the caller was heard")
			}
			c.ping()
		}
		w.sleep(testTTL - time.Millisecond)
		if lease.isUnlocked() {
			t.Fatal("unlocked less than T after the last ping")
		}
		if left := c.hold.Remaining(); left > time.Millisecond {
			t.Errorf("the caller counts on %v more, want no more than its last ping gives", left)
		}
		w.sleep(testTTL/16 + time.Millisecond)
		if !lease.isUnlocked() {
			t.Fatal("still locked T after the last ping")
		}
		if state := c.await(KindLost); state.Reason != "no ping for 3s" {
			t.Errorf("lost is %+v, want for want of pings", state)
		}
	})
}

// A caller that cannot be seen has T from the moment on at which it gets the lock.
func TestStrangerMayWaitForLong(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c := w.ask("nightly", Hello{})
		call := <-w.node.calls
		w.sleep(10 * testTTL)
		call.answer <- outcome{lease: newFakeLease(w.clock() + testTTL)}
		c.want(KindHeld)
	})
}

// A caller that is stopped keeps its lock while its command runs; its guard ends that
// by the deadline that it knows, and then nobody works under the lock. One that pings
// keeps it.
func TestStoppedCallerWithoutACommandLosesItsHold(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		defer w.renewing(lease)()
		w.grouped(c)
		w.sleep(10 * testTTL)
		if lease.isUnlocked() {
			t.Fatal("unlocked while the command of a silent caller runs")
		}
		if err := c.hold.ping(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		w.processes.killGroup(200)
		w.processes.kill(150)
		w.sleep(testTTL - time.Millisecond)
		if lease.isUnlocked() {
			t.Fatal("unlocked though the caller pinged less than T ago")
		}
		w.sleep(testTTL/16 + time.Millisecond)
		if !lease.isGivenUp() {
			t.Fatal("not given up T after the last ping")
		}
		if state := c.await(KindLost); state.Reason != "caller is stopped, and its command is over" {
			t.Errorf("lost is %+v, want that it is stopped", state)
		}
	})
}

// An agent that stood still (SIGSTOP, a machine that swaps) has heard nobody: what its callers
// said meanwhile counts, here that the work is done, and else the lease says why it is lost.
func TestAgentThatStoodStillHearsItsCallersFirst(t *testing.T) {
	for name, hello := range map[string]Hello{"watched": watched(), "by pings": {}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 0, func(t *testing.T, w *world) {
				c, lease := w.held(hello)
				w.grouped(c)
				w.processes.killGroup(200)
				w.processes.kill(150)
				lease.renew(w.clock() + 10*testTTL)
				w.stood.Add(int64(2 * testTTL))
				w.sleep(testTTL / 2)
				if lease.isUnlocked() {
					t.Error("unlocked though the caller had no time to speak")
				}
				if err := c.hold.send(Update{Release: true}); err != nil {
					t.Fatal(err)
				}
				c.await(KindReleased)
			})
		})
	}
}

// A number that is another process's, on this machine or elsewhere, keeps
// nothing: the hold of such a caller lasts for T after its last ping.
func TestEndOfConnectionKeepsTheHoldOfStrangersForTheTTL(t *testing.T) {
	strangers := map[string]Hello{
		"no pid":              {},
		"no boot id":          {PID: 100, PIDStart: 1},
		"another machine":     {PID: 100, PIDStart: 1, BootID: "boot-2"},
		"a reused pid":        {PID: 100, PIDStart: 9, BootID: testBoot},
		"no start time":       {PID: 100, BootID: testBoot},
		"not visible":         {PID: 300, PIDStart: 3, BootID: testBoot},
		"invisible, zeroed":   {PID: 300, BootID: testBoot},
		"a container's first": {PID: 1, PIDStart: 1, BootID: testBoot},
	}
	for name, hello := range strangers {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 0, func(t *testing.T, w *world) {
				w.processes.starts[1] = 1
				c, lease := w.held(hello)
				defer w.renewing(lease)()
				w.sleep(time.Second)
				if err := c.hold.ping(); err != nil {
					t.Fatal(err)
				}
				w.sleep(time.Second)
				c.hold.Close()
				w.sleep(testTTL - time.Second - time.Millisecond)
				if lease.isUnlocked() {
					t.Fatal("unlocked before T after the last ping")
				}
				w.sleep(testTTL/16 + time.Millisecond)
				if !lease.isUnlocked() {
					t.Fatal("still locked T after the last ping")
				}
			})
		})
	}
}

func TestGroupThatCannotBeSeenNeedsPings(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		defer w.renewing(lease)()
		if err := c.hold.send(Update{Group: Group{ID: 200, LeaderStart: 99}}); err != nil {
			t.Fatal(err)
		}
		if state := c.await(KindGrouped); state.Watched {
			t.Error("a group with another leader is watched")
		}
		if state := c.await(KindLost); state.Reason != "no ping for 3s" {
			t.Errorf("lost is %+v, want for want of pings", state)
		}
	})
}

// The deadline that a stranger is told never promises more than its pings do.
func TestPingsKeepAStrangersHold(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(Hello{BootID: "boot-2"})
		defer w.renewing(lease)()
		for range 8 {
			w.sleep(testTTL / 2)
			if err := c.hold.ping(); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if lease.isUnlocked() {
			t.Fatal("unlocked though pings came each T/2")
		}
		last := w.clock()
		var told time.Duration
		for state := range c.states {
			switch state.State {
			case KindHeld:
				told = max(told, time.Duration(state.DeadlineNS))
				continue
			case KindLosing:
				continue
			case KindLost:
			default:
				t.Errorf("unexpected %+v", state)
			}
			break
		}
		if end := w.clock(); end < last+testTTL || end > last+testTTL+testTTL/16 {
			t.Errorf("the hold ended %v after the last ping, want %v", end-last, testTTL)
		}
		if told > last+testTTL {
			t.Errorf("the caller was told %v beyond T after its last ping", told-last-testTTL)
		}
	})
}
