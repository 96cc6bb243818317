//go:build acceptance && linux

// Package acceptance subjects clusters of real agents to the failures that operators fear, and
// prints what it measures. The tests take minutes, so they run only with a build tag:
//
//	go test -C cmd/tests/acceptance -tags acceptance -v -run Force
//
// The script .ci/acceptance abbreviates this command and accepts the same flags.
//
// A test fails if a guarantee is violated: two commands run at once, a stale write is accepted, an
// exit status is wrong, or a waiter is never served. Times are printed next to their bounds. A busy
// machine may exceed a bound, so most times are only marked LATE. The exceptions are the waits
// during a membership change, after an outage, and after a power failure.
package acceptance

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const (
	// ttl is the lease TTL of the agents, unless a test sets another.
	ttl = fleet.TestTTL
	// shortTTL is the lease TTL of tests that check only safety.
	shortTTL = time.Second
	// bound limits the failover time after a crash: the lease TTL with clock drift, plus 2 s.
	bound = ttl*11/10 + 2*time.Second
	// patience limits the wait for an event that must happen. It is not a measurement.
	patience = 2 * time.Minute
)

var (
	cutRuns    = flag.Int("cut-runs", 3, "how often each partition is repeated")
	cutTTL     = flag.Duration("cut-ttl", ttl, "lease TTL of the partition tests")
	blockedFor = flag.Duration("blocked-for", 12*time.Second, "how long the callers of TestBlocked wait without a quorum")
	logs       = flag.String("logs", "", "directory for the logs of the agents")
	roundTrip  = flag.Duration("round-trip", 40*time.Millisecond, "round-trip time between hosts whose members change")
	orders     = flag.Uint64("orders", 30, "in how many random orders the steps of a change are done")
	firstSeed  = flag.Uint64("seed", 0, "seed for the first order, the moments of kills, and flapping (default: TEST_SEED, or the time)")
	kills      = flag.Int("kills", 30, "how many restarts are interrupted by kill -9")
	awayFor    = flag.Duration("away-for", ttl*6/10, "how long the agent of TestRestartSlowly is stopped")
	deaths     = flag.Int("deaths", 1, "how often the web server of TestFailoverRemoves fails")
	flapFor    = flag.Duration("flap-for", time.Minute, "how long the servers of TestFailoverFlaps come and go")
	older      = flag.String("older", "", "the program that TestHTTPRate and TestCommandSpeed compare with")
	from       = flag.String("from", "00205182c5465d6ca067af6eb682457373d128cd", "the commit of the release at which TestUpgrade begins")
	ticks      = flag.Int("ticks", 2, "for how many minutes TestCron runs")
	powerCuts  = flag.Int("power-cuts", 10, "how often TestPowerCuts cuts the power of each file system")
	storeNames = flag.Int64("names", 250_000, "how many names TestStoreNeverFillsForGood stores and deletes")
	soakFor    = flag.Duration("soak-for", 0, "how long TestSoak runs at most (default: it is skipped)")
	soakLeases = flag.Int64("soak-leases", 400_000, "how many leases TestSoak needs before it ends early")
	killAtCall = flag.Int("call", 0, "the only system call after which TestCrashAtEachSystemCall kills (default each)")

	leaderChanges = flag.Int("leader-changes", 6, "how many hangs and handoffs TestLeaderBehindProxy plays")
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(billingVariable); dir != "" { // The service also inherits fleet.ProgramVariable.
		os.Exit(runBilling(dir))
	}
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(cli.Main())
	}
	if order := os.Getenv(floodVariable); order != "" {
		os.Exit(runFlood(order))
	}
	if peers := os.Getenv(holderVariable); peers != "" {
		os.Exit(runHolder(peers))
	}
	stall.CatchIgnored()
	os.Exit(m.Run())
}

// check runs a test in parallel with others, because it mostly waits. The test is retried if only
// assertions about timing fail while the machine is stalling.
func check(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	t.Parallel()
	stall.Try(t, f)
}

// expect logs an observation, and fails the test if ok is false.
func expect(t testing.TB, ok bool, format string, args ...any) {
	t.Helper()
	if !ok {
		t.Errorf("FAIL "+format, args...)
		return
	}
	t.Logf("ok   "+format, args...)
}

// expectHigherToken checks that a later holder has a token, and that it is higher.
func expectHigherToken(t testing.TB, before, next uint64) {
	t.Helper()
	expect(t, next == 0 || next > before, "tokens rise: %d, then %d", before, next)
	if next == 0 {
		stall.Timing(t).Error("FAIL the later holder did not receive its token in time")
	}
}

// within prints a time next to its bound.
func within(t testing.TB, what string, got, bound time.Duration) {
	t.Helper()
	word := "ok  "
	if got > bound {
		word = "LATE"
	}
	t.Logf("%s %s: %.4f s, bound %.4f s", word, what, got.Seconds(), bound.Seconds())
}
