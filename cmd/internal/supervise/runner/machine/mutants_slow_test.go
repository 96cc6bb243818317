//go:build slow

package machine

import (
	"os/exec"
	"strings"
	"testing"
)

func TestExplorationCatchesMutants(t *testing.T) {
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) {
			run := exec.CommandContext(t.Context(), "go", "test", "-tags", "slow", "-vet=off", "-overlay", m.overlay(t), "-run", "AllOrders/Linux", ".")
			output, _ := run.CombinedOutput()
			if !strings.Contains(string(output), "replay:") || !strings.Contains(string(output), m.want) {
				t.Errorf("the exploration has not found the mutant:\n%s", output)
			}
		})
	}
}
