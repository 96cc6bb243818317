package machine

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

// mutant is a bug in one line, and the violation that the exploration must report for it.
type mutant struct{ name, file, old, new, want string }

func mutants() []mutant {
	return []mutant{
		{"a trapped signal leaves a worker", "guard.go", "case g.interrupted:", "case false:", "a process must end"},
		{
			"the switch is off after the exit", "guard.go", "at := g.terms.killTime()",
			"at := g.terms.killTime(); if g.status.Ending != NotEnded { at = Never }", "switch is not armed",
		},
		{"a late signal leaves a worker", "guard.go", "case g.status.State == Exited, g.lingers:", "case g.lingers:", ""},
		{"a killed command leaves a worker", "guard.go", "exit.Ending == BySignal || ", "", ""},
		{"a failed command leaves a worker", "guard.go", " || exit.Code != 0", "", ""},
		{"a failure cuts the log short", "guard.go", "max(Spread, g.terms.Linger)", "Spread", "comes early"},
		{"a failed command outlasts the lease", "guard.go", " && !g.lingers", "", ""},
		{"a failed command delays a stop", "guard.go", "case g.lingers:", "case false:", ""},
		{"terminated work is a success", "guard.go", "g.noteCutShort(now, before.State)", "", "counts as done"},
		{"the workers get no SIGTERM", "guard.go", "g.spared = g.terms.StopSignal != 0", "", "SIGTERM is late"},
		{"the workers get SIGTERM early", "guard.go", "g.killTime() - g.terms.Grace", "0", "workers comes early"},
		{"the stop signal reaches the workers", "guard.go", "alone = true", "", "stop signal is wrong"},
		{"a hangup spares the workers", "guard.go", "e.Kind == Signal && isFor", "isFor", "wrong signals"},
		{"a renewal cancels the kill", "guard.go", "g.killAt = min(g.killAt, at+timeout)", "g.killAt = at + timeout", ""},
		{"the stop timeout outlasts the lease", "guard.go", "now >= g.killTime()", "now >= g.killAt", ""},
		{"an orphaned guard waits", "guard.go", "PeerDied, now, g.terms.Grace", "PeerDied, now, g.terms.StopTimeout", ""},
		{"a continued process survives", "guard.go", "case Awake:", "case InUse:", ""},
		{"the switch's kill counts as the command's", "guard.go", "if now >= g.switchAt {", "if false {", ""},
		{"a reload reaches a standby", "supervisor.go", "return !s.Ignores(e)", "return true", "a reload kills a standby"},
		{"a reload misses a leader", "supervisor.go", " && !s.status.Started", "", "a reload is lost"},
		{"the supervisor trusts the guard", "supervisor.go", "if now >= s.terms.killTime() {", "if false {", ""},
		{"a dead guard counts as done", "supervisor.go", "s.kill(PeerDied)", "s.status.State = Done", ""},
		{"daemons outlive a loss", "supervisor.go", "reported.State = Killing", "", ""},
		{"a nested command is a daemon", "supervisor.go", "state == Exited && now >= s.detachAt", "state == Exited", ""},
		{"a command starts after a stop", "supervisor.go", "state == Running && before == Waiting", "before == Waiting", ""},
	}
}

// Only the tag slow runs the mutants, so this test notices one that no longer matches the source.
func TestMutantsApply(t *testing.T) {
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) { m.overlay(t) })
	}
}

// overlay returns a file that makes the go command compile the mutant.
func (m *mutant) overlay(t *testing.T) string {
	t.Helper()
	return srcedit.Overlay(t, srcedit.Edit{File: "cmd/internal/supervise/runner/machine/" + m.file, Old: m.old, New: m.new})
}
