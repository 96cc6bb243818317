//go:build acceptance && linux

// Package acceptance does to clusters of real agents what operators fear, and prints what it
// measured. It takes minutes, so go test leaves it out unless it is asked for:
//
//	go test -tags acceptance -v ./cmd/internal/acceptance -run Force
//
// .ci/acceptance is short for that, and takes the same flags; without -run it does all.
//
// A test fails when a promise of safety is broken: two commands at once, a late writer that is
// not refused, a wrong exit status, a waiter that is never served. Times are printed next to
// their bounds. A busy machine may exceed these, so LATE alone fails nothing. Only a
// wait while the members change has to keep its bound.
package acceptance

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

const (
	// ttl is T of the default profile.
	ttl = 3 * time.Second
	// shortTTL is T where only safety is the question.
	shortTTL = time.Second
	// bound is how soon the next holder comes after a crash: T(1+d) + 2 s.
	bound = ttl*11/10 + 2*time.Second
	// patience is for what has to come, and how soon is not the question.
	patience = 2 * time.Minute
)

var (
	cutRuns    = flag.Int("cut-runs", 3, "how often each cut is made")
	cutTTL     = flag.Duration("cut-ttl", ttl, "T of its agents")
	blockedFor = flag.Duration("blocked-for", 12*time.Second, "how long the callers of TestBlocked wait without a quorum")
	logs       = flag.String("logs", "", "a folder for what the agents say")
	roundTrip  = flag.Duration("round-trip", 40*time.Millisecond, "between hosts whose list of members changes")
	orders     = flag.Uint64("orders", 30, "in how many random orders the steps of a change are done")
	firstSeed  = flag.Uint64("seed", 0, "of the first order, of the moments of kills, and of flaps; 0: a random one")
	kills      = flag.Int("kills", 30, "how many restarts are cut short by kill -9")
	jobFor     = flag.Duration("job-for", time.Minute, "how long the jobs of TestUpgrade run")
	awayFor    = flag.Duration("away-for", ttl*6/10, "how long the agent of TestRestartSlowly is stopped")
	deaths     = flag.Int("deaths", 1, "how often the server of TestFailoverRemoves dies")
	flapFor    = flag.Duration("flap-for", time.Minute, "how long the servers of TestFailoverFlaps come and go")
	older      = flag.String("older", "", "the program that TestUpgrade begins with, and that TestHTTPRate compares with; empty: this build")
	forgetful  = flag.String("forgetful", "", "a program from before clean restarts, for TestRollback")
)

func TestMain(m *testing.M) {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(cli.Main())
	}
	if peers := os.Getenv(holderVariable); peers != "" {
		os.Exit(runHolder(peers))
	}
	os.Exit(m.Run())
}

// check runs a test beside others, as it waits for most of its time, and again when it fails
// while this machine stood still.
func check(t *testing.T, f func(t testing.TB)) {
	t.Helper()
	t.Parallel()
	stall.Try(t, f)
}

// expect prints what a test saw, and fails it unless that is as promised.
func expect(t testing.TB, ok bool, format string, args ...any) {
	t.Helper()
	if !ok {
		t.Errorf("FAIL "+format, args...)
		return
	}
	t.Logf("ok   "+format, args...)
}

// always is expect for what holds on a machine that stands still, too.
func always(t testing.TB, ok bool, format string, args ...any) {
	t.Helper()
	if !ok {
		stall.Broken(t, "FAIL "+format, args...)
		return
	}
	t.Logf("ok   "+format, args...)
}

// rise expects a later holder to have a higher token, or for want of answers none.
func rise(t testing.TB, before, next uint64) {
	t.Helper()
	always(t, next == 0 || next > before, "tokens rise: %d, then %d", before, next)
	if next == 0 {
		t.Error("FAIL the later holder has no token")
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

// waitFor looks every 10 ms until ok, with patience.
func waitFor(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.After(patience)
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for !ok() {
		select {
		case <-ticker.C:
		case <-deadline:
			t.Fatalf("waited %v for %s", patience, what)
		}
	}
}
