package main

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

// planOf returns the plan that "dmutexlab chaos --plan" prints for the given flags.
func planOf(t *testing.T, flags ...string) (plan chaos.Plan) {
	t.Helper()
	status, stdout, stderr := runInProcess(append([]string{"chaos", "--plan", "--nodes", "3"}, flags...)...)
	if err := json.Unmarshal([]byte(stdout), &plan); err != nil || status != 0 || stderr != "" {
		t.Fatalf("status %d, %v, %q", status, err, stderr)
	}
	if len(plan.Faults) == 0 || len(plan.Nodes) != 3 {
		t.Fatalf("want faults on three nodes, got %s", stdout)
	}
	return plan
}

func TestSeedDeterminesThePlan(t *testing.T) {
	plan := planOf(t, "--seed", "1")
	if !reflect.DeepEqual(plan, planOf(t, "--seed", "1")) || reflect.DeepEqual(plan.Faults, planOf(t, "--seed", "2").Faults) {
		t.Error("want the same plan for the same seed, and a different plan for a different seed")
	}
}

func TestPlanOmitsFaultsThatTheNetworkCannotDo(t *testing.T) {
	for flag, impossible := range map[string]func(chaos.Fault) bool{
		"--plain": func(f chaos.Fault) bool { return f.Kind == chaos.Flip },
		"--netns": func(f chaos.Fault) bool { return needsRelays(f.Kind) },
	} {
		with, without := planOf(t, "--seed", "1", flag), planOf(t, "--seed", "1")
		if slices.ContainsFunc(with.Faults, impossible) || !slices.ContainsFunc(without.Faults, impossible) {
			t.Errorf("%s does not remove the faults that it makes impossible", flag)
		}
	}
}
