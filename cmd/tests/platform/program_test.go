package platform

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// This is the only test with real agents in a plain "go test". It uses the default settings, and
// measures nothing.
func TestProgramRunsACommand(t *testing.T) {
	t.Parallel()
	program, err := fleet.Build(t.Context(), t.TempDir())
	must(t, err)
	f, err := fleet.New(fleet.Config{Members: fleet.Names(3), Program: []string{program}})
	must(t, err)
	defer func() { must(t, f.Close()) }()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must(t, f.StartAll(ctx))
	must(t, f.AwaitReady(ctx))

	// The command asks another agent who holds the lock.
	lock := f.On("n1", "lock", "job", "--label", "the-test", "--", program, "locks", "job", "--api", f.API("n2"))
	var output strings.Builder
	lock.Stdout = &output
	p := start(t, f, lock)
	select {
	case <-p.Done():
	case <-ctx.Done():
		t.Fatal("dmutex lock is still running")
	}
	if status := p.Status(); status != 0 || !strings.Contains(output.String(), "the-test") {
		t.Errorf("dmutex lock exited with %d and printed %q, want 0 and the label of its lease", status, output.String())
	}
}
