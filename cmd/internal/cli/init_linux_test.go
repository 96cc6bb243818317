package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// wantInit runs "dmutex init", and checks that it succeeds and prints a line with the text.
func wantInit(t testing.TB, api, text string, flags ...string) {
	t.Helper()
	p := launch(t, api, append([]string{"init"}, flags...)...)
	if line := p.line(); !strings.Contains(line, text) {
		t.Errorf("init %q printed %q, want %q", flags, line, text)
	}
	p.want(exitOK)
}

// The agents restart with the same settings, as they would under a configuration management tool.
func TestWipedClusterDoesNotRepeatAJob(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := fleet.NewForTest(t, fleet.Config{Members: fleet.Names(3), TTL: testTTL})
		start := func() {
			if err := f.StartMembers(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		start()
		api, ran := f.API("n1"), filepath.Join(t.TempDir(), "ran")
		migrate := func(wait string) *process {
			return launch(t, api, "lock", "migration", "--once", "ever", "--wait", wait, "--", "sh", "-c", "echo >>"+ran)
		}
		wantInit(t, api, "founded the cluster")
		migrate("20s").want(exitOK)
		wantInit(t, f.API("n2"), "already exists", "--before", "2001-01-01")

		kill(t, f, f.Nodes()...)
		for _, name := range f.Nodes() {
			if err := os.RemoveAll(f.StateDir(name)); err != nil {
				t.Fatal(err)
			}
		}
		start()
		job, playbook := migrate((2 * testTTL).String()), launch(t, api, "init", "--before", "2001-01-01")
		playbook.want(exitUnavailable)
		playbook.wantMessage("the date of --before has passed")
		job.want(exitUnavailable)
		job.wantMessage(`the cluster waits for "dmutex init"`)
		members := launch(t, api, "members")
		if text, _ := io.ReadAll(members.stdout); !strings.Contains(string(text), `restore a backup or use "dmutex recover"`) {
			t.Errorf("members printed %q, want the advice for a cluster that has existed", text)
		}
		if runs, _ := os.ReadFile(ran); len(runs) != 1 {
			t.Errorf("the job has run %d times, want once", len(runs))
		}
	})
}

func TestDevAgentNeedsNoInit(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev")
	wantInit(t, api, "already exists", "--before", "2001-01-01")
}

func TestDateOfInit(t *testing.T) {
	midnight := time.Date(2030, 1, 31, 0, 0, 0, 0, time.UTC)
	for _, text := range []string{"2030-01-31", "2030-01-31T00:00:00Z", "2030-01-30T19:00:00-05:00"} {
		var v dateValue
		if err := v.Set(text); err != nil || !v.date.Equal(midnight) {
			t.Errorf("%s: got %v and %v, want %v", text, v.date, err, midnight)
		}
	}
	if v := new(dateValue); v.hasPassed() || v.Set("0001-01-01") != nil || !v.hasPassed() {
		t.Error("the zero time must have passed, but only if it was given")
	}
	for _, text := range []string{"", "tomorrow", "1h", "2030-02-30", "31.01.2030", "2030-01-31T00:00:00", "2030-01-31 00:00"} {
		var message strings.Builder
		status := Run(t.Context(), []string{"init", "--before", text}, Streams{Out: io.Discard, Err: &message})
		if status != exitUsage || !strings.Contains(message.String(), "such as 2030-01-31") {
			t.Errorf("%q: got %d and %q, want a usage error with the accepted forms", text, status, message.String())
		}
	}
}
