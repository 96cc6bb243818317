//go:build acceptance && linux

package acceptance

import (
	"encoding/json"
	"os/exec"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// Twenty seconds of all kinds of faults cause no overlap, no token out of order and no stuck
// worker.
func TestChaos(t *testing.T) { check(t, func(t testing.TB) { runChaos(t) }) }

// This is TestChaos in network namespaces, with partitions in the kernel.
func TestNetns(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) { runChaos(t, "--netns") })
}

func runChaos(t testing.TB, more ...string) {
	t.Helper()
	args := []string{"run", "-C", "../../dmutexlab", ".", "chaos", "--json", "--nodes", "5", "--for", "20s", "--seed", "1"}
	cmd := exec.CommandContext(t.Context(), "go", append(args, more...)...)
	cmd.Stderr = t.Output()
	out, runErr := cmd.Output() // A failed verdict is an error too, but it is evaluated below.
	var got chaos.Report
	if err := json.Unmarshal(out, &got); err != nil {
		t.Fatalf("%v printed no report: %v, %v", cmd, runErr, err)
	}
	expect(t, got.Overlaps == 0, "%d overlaps of %d leases, with %d faults", got.Overlaps, got.Acquisitions, got.Total)
	expect(t, got.TokenFaults == 0, "%d of %d tokens out of order", got.TokenFaults, got.Tokens)
	expect(t, got.Tokens > 0, "%d tokens", got.Tokens)
	excused := min(1, len(got.Healing.Stuck)) // The number of failed checks that are about timing.
	expect(stall.Timing(t), len(got.Healing.Stuck) == 0, "%d workers without a lock after the faults", len(got.Healing.Stuck))
	a := got.Availability
	if a.Ratio < chaos.MinRatio {
		excused++
	}
	expect(stall.Timing(t), a.Ratio >= chaos.MinRatio, "a lock was held in %d of the %d seconds with a connected majority", a.Served, a.Quorate)
	expect(t, len(got.Failures) <= excused, "failed checks, of which a busy machine excuses only availability and recovery: %v", got.Failures)
}
