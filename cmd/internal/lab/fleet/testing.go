package fleet

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// ProgramVariable is the environment variable that makes a test binary or dmutexlab behave as the
// dmutex program. Their main function must check it.
const ProgramVariable = "TEST_PROGRAM"

// TestTTL is the lease TTL of the agents of [NewForTest]. It is shorter than the default, because
// tests wait in real time for the startup of members and for the expiry of leases.
const TestTTL = 3 * time.Second

// NewForTest is like [New], but it closes the fleet when the test ends. Unless cfg.Program is set,
// the agents are processes of the test binary; see [ProgramVariable]. If the test fails, the
// agents' output is logged. The agents use [TestTTL], unless cfg sets another.
// A plain "go test" skips the test; see [testsize.LeaveToCI].
func NewForTest(t testing.TB, cfg Config) *Fleet {
	t.Helper()
	testsize.LeaveToCI(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Program == nil {
		cfg.Program = []string{self}
	}
	cfg.Env = append([]string{"DMUTEX_TTL=" + TestTTL.String()}, cfg.Env...)
	// The race detector would delay every exit.
	cfg.Env = append(cfg.Env, ProgramVariable+"=1", "GORACE=atexit_sleep_ms=0")
	f, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.mu.Lock()
		for name, a := range f.agents {
			if t.Failed() {
				t.Logf("the agent of %s wrote: %s", name, a.Stderr())
			}
		}
		f.mu.Unlock()
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}

// StartForTest is like [NewForTest]. It also starts the members, and waits until they are ready.
func StartForTest(t testing.TB, cfg Config) *Fleet {
	t.Helper()
	f := NewForTest(t, cfg)
	if err := f.StartAll(t.Context()); err != nil {
		stall.Timing(t).Fatal(err)
	}
	f.MustBeReady(t)
	return f
}

// MustBeReady is like [Fleet.AwaitReady], but it fails the test unless the agents are ready within
// two minutes.
func (f *Fleet) MustBeReady(t testing.TB, names ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := f.AwaitReady(ctx, names...); err != nil {
		stall.Timing(t).Fatal(err)
	}
}

// Reporter returns the t through which a test reports an unexpected exit status of dmutex. A stall
// can cause a lost lease or a call without an answer, so those are marked with [stall.Timing].
func Reporter(t testing.TB, status int) testing.TB {
	if TimedOut(status) {
		return stall.Timing(t)
	}
	return t
}

// TimedOut reports whether an exit status of dmutex means that a lease was lost, or that the agent
// or a quorum did not answer.
func TimedOut(status int) bool {
	const unavailable, lost = 69, 70
	return status == unavailable || status == lost
}
