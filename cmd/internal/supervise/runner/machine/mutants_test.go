//go:build slow

package machine

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// mutant is a bug in one line, and the violation that the exploration must report for it.
type mutant struct{ name, file, old, new, want string }

func mutants() []mutant {
	return []mutant{
		{"a trapped signal leaves a worker", "guard.go", "g.interrupted || exit.Ending", "exit.Ending", "a process must end"},
		{
			"the switch is off after the exit", "guard.go", "at := g.terms.killTime()",
			"at := g.terms.killTime(); if g.status.Ending != NotEnded { at = Never }", "switch is not armed",
		},
		{"a late signal leaves a worker", "guard.go", "case g.status.State == Exited:", "case false:", ""},
		{"a killed command leaves a worker", "guard.go", " || exit.Ending == BySignal", "", ""},
		{"a renewal cancels the kill", "guard.go", "g.killAt = min(g.killAt, at+timeout)", "g.killAt = at + timeout", ""},
		{"the stop timeout outlasts the lease", "guard.go", "now >= min(g.killAt, g.terms.killTime())", "now >= g.killAt", ""},
		{"an orphaned guard waits", "guard.go", "PeerDied, now, g.terms.Grace", "PeerDied, now, g.terms.StopTimeout", ""},
		{"a continued process survives", "guard.go", "case Awake:", "case Nested:", ""},
		{"the switch's kill counts as the command's", "guard.go", "if now >= g.switchAt {", "if false {", ""},
		{"the supervisor trusts the guard", "supervisor.go", "if now >= s.terms.killTime() {", "if false {", ""},
		{"a dead guard counts as done", "supervisor.go", "s.kill(PeerDied)", "s.status.State = Done", ""},
		{"daemons outlive a loss", "supervisor.go", "reported.State = Killing", "", ""},
		{"a nested command is a daemon", "supervisor.go", "state == Exited && now >= s.detachAt", "state == Exited", ""},
		{"a command starts after a stop", "supervisor.go", "state == Running && before == Waiting", "before == Waiting", ""},
	}
}

func TestExplorationCatchesMutants(t *testing.T) {
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) {
			run := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", m.overlay(t), "-run", "AllOrders/Linux", ".")
			output, _ := run.CombinedOutput()
			if !strings.Contains(string(output), "replay:") || !strings.Contains(string(output), m.want) {
				t.Errorf("the exploration has not found the mutant:\n%s", output)
			}
		})
	}
}

// overlay returns a file that makes the go command compile the mutant.
func (m *mutant) overlay(t *testing.T) string {
	t.Helper()
	path, _ := filepath.Abs(m.file)
	source, err := os.ReadFile(path)
	if err != nil || strings.Count(string(source), m.old) != 1 {
		t.Fatalf("%s must contain %q exactly once (%v)", m.file, m.old, err)
	}
	write := func(name string, text []byte) string {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	edited := write(m.file, []byte(strings.Replace(string(source), m.old, m.new, 1)))
	overlay, _ := json.Marshal(map[string]any{"Replace": map[string]string{path: edited}})
	return write("overlay.json", overlay)
}
