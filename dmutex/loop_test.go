package dmutex

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Lock and Unlock read the clock once each, and Lock once more to see that the lease is still held.
func TestKeptLockCostsThreeReadingsOfTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		w := newWorld(t, 3).startEach(func(c *Config) {
			now := c.hooks.Now
			c.hooks.Now = func() time.Duration { reads.Add(1); return now() }
		})
		defer w.close()
		m := w.node(1).Mutex("L")
		for range 8 {
			lockUnlock(t, m)
		}
		synctest.Wait()
		reads.Store(0)
		began := time.Now()
		for range 100 {
			lockUnlock(t, m)
		}
		if got, took := reads.Load(), time.Since(began); got != 300 || took != 0 {
			t.Errorf("100 locks took %d readings and %v, want 300 and no time", got, took)
		}
		if info, err := w.node(2).InspectLock(t.Context(), "L"); err != nil || info.Holder != nil || info.Waiting != 0 {
			t.Errorf("others see %+v, %v; want it free", info, err)
		}
	})
}

// A caller that never has to wait must not keep the node from hearing that others want the lock.
func TestBusyCallerLetsOthersIn(t *testing.T) {
	nodes := startTCP(t, 3)
	defer closeAll(t, nodes)
	kept, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		<-kept
		lease, err := nodes[1].Mutex("L").Lock(t.Context())
		if err == nil {
			err = lease.Unlock()
		}
		if err != nil {
			t.Error(err)
		}
	}()
	for turn, began := 0, time.Now(); !isClosed(done); turn++ {
		if lockUnlock(t, nodes[0].Mutex("L")); turn == 100 {
			close(kept)
		}
		if time.Since(began) > time.Minute {
			t.Fatal("the other node has waited for a minute")
		}
	}
}

// Go's scheduler alone would let each such caller run for 10 ms.
func TestBusyCallerYields(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1).startAll()
		defer w.close()
		synctest.Wait()
		other := make(chan struct{})
		go close(other)
		for range 100 {
			lockUnlock(t, w.node(1).Mutex("L"))
		}
		if !isClosed(other) {
			t.Error("no other goroutine ran during 100 locks")
		}
	})
}

func TestPanicInATurnEndsTheProgram(t *testing.T) {
	if os.Getenv("TEST_PANIC") != "" {
		defer func() { _ = recover(); os.Exit(3) }()
		startTCP(t, 1)[0].step(func(*loop) { panic("in a turn") })
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "TEST_PANIC=1")
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "panic: in a turn") {
		t.Errorf("want a crash though the caller recovers; got %v: %s", err, out)
	}
}
