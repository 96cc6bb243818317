//go:build acceptance && linux

package acceptance

import (
	"encoding/json"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

// Faults of all kinds for 20 s, always the same: no overlap, tokens rise, nobody is stuck.
func TestChaos(t *testing.T) { check(t, func(t testing.TB) { runChaos(t) }) }

// The same between hosts of our own, with cuts in the kernel.
func TestNetns(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) { runChaos(t, "--netns") })
}

func runChaos(t testing.TB, more ...string) {
	t.Helper()
	p := newCluster(t, fleet.Config{}).dmutex("", append([]string{"chaos", "--json", "--nodes", "5", "--for", "20s", "--seed", "1"}, more...)...)
	p.wait()
	var got chaos.Report
	if err := json.Unmarshal(p.out.Bytes(), &got); err != nil {
		t.Fatalf("%v: %v: %s", p, err, p.said())
	}
	always(t, got.Overlaps == 0, "%d overlaps of %d holds, through %d faults", got.Overlaps, got.Acquisitions, got.Total)
	always(t, got.TokenFaults == 0, "%d of %d tokens out of order", got.TokenFaults, got.Tokens)
	expect(t, got.Tokens > 0, "%d tokens", got.Tokens)
	expect(t, len(got.Healing.Stuck) == 0, "%d workers without a lock after the healing", len(got.Healing.Stuck))
	a, word := got.Availability, "ok  "
	late := a.Ratio < chaos.MinRatio
	if late {
		word = "LATE"
	}
	t.Logf("%s a lock was held in %d of the %d seconds with a connected majority", word, a.Served, a.Quorate)
	expect(t, got.OK || late && len(got.Failures) == 1, "the verdict, but for a machine that is busy: %v", got.Failures)
}
