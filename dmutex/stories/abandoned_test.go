package stories

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// The lock of a dropped lease stays held, because work may still be running under it. A lease that
// was unlocked, or whose context is still in use, causes no warning.
func TestDroppedLeaseIsLoggedWithItsCallSite(t *testing.T) {
	var out testutil.Log
	logger := logrus.New()
	logger.SetOutput(&out)
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.Role, cfg.Logger = "a", []dmutex.Peer{{Name: "a"}}, dmutex.RoleStandalone, logger
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer testbed.Stop(n)
	lock := func(name string) *dmutex.Lease {
		lease, err := n.Mutex(name).Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return lease
	}
	if err := lock("unlocked").Unlock(); err != nil {
		t.Error(err)
	}
	work, stop := context.WithCancel(lock("at work").Context())
	defer stop()
	lock("dropped")
	testutil.Eventually(t, "a warning about the dropped lease", func() bool {
		runtime.GC()
		return strings.Contains(out.String(), "lock=dropped") && strings.Contains(out.String(), problem.LeaseDropped)
	})
	if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "abandoned_test.go:") || !strings.Contains(got, "lease_id=a.") {
		t.Errorf("the log says %q, want one line about the dropped lease and where it was taken", got)
	}
	for _, name := range []string{"dropped", "at work"} {
		if _, err := n.Mutex(name).TryLock(t.Context()); !errors.Is(err, dmutex.ErrBusy) {
			t.Errorf("%s: %v, want it held", name, err)
		}
	}
	if work.Err() != nil {
		t.Errorf("the context of the work ended: %v", context.Cause(work))
	}
}
