package cli

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/stall"
)

func TestOncePassesTheStatusOn(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev")
		for _, status := range []int{exitBusy, 3} { // it failed, so it runs again
			p := launch(t, api, "lock", "a", "--once", "1h", "--", "sh", "-c", fmt.Sprintf("echo ran; exit %d", status))
			p.wantLine("ran")
			p.want(status)
		}
		for _, want := range []string{"ran", ""} {
			p := launch(t, api, "lock", "a", "--once", "1h", "--", "echo", "ran")
			p.wantLine(want)
			p.want(0)
			if text := p.stderr.String(); text != "" {
				t.Errorf("it wrote %q though all is well", text)
			}
		}
		if text := atTerminal(t, api, "lock", "a", "--once", "1h", "--", "echo", "ran"); !strings.HasPrefix(text, "dmutex: nothing to do: a was done by ") {
			t.Errorf("at a terminal it wrote %q, want why nothing ran", text)
		}
		for _, name := range []string{"a", "a:done"} { // whichever somebody thinks of
			if text := shown(t, api, "locks", name); !strings.Contains(text, "a was done by ") {
				t.Errorf("dmutex locks %s says %q, want who did it", name, text)
			}
		}
		launch(t, api, "lock", "a:done", "--try", "--", "true").want(exitBusy)

		holder := launch(t, api, "lock", "b", "--", "sh", "-c", "echo in; cat")
		holder.wantLine("in")
		p := launch(t, api, "lock", "b", "--try", "--busy-status", "200", "--", "true")
		p.want(200)
		p.wantMessage("busy")
		p = launch(t, api, "lock", "b", "--try", "--busy-status", "0", "--", "true")
		p.want(0)
		if text := p.stderr.String(); text != "" {
			t.Errorf("--busy-status 0 wrote %q", text)
		}
	})
}

// A job that handles a signal can exit with 0 before its work is complete (hashicorp/nomad#3691).
func TestInterruptedJobDoesNotCountAsDone(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev")
		const job = "trap 'exit 0' TERM INT HUP USR1; echo started; while :; do sleep 0.05; done"
		for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
			p := launch(t, api, "lock", "a", "--once", "1h", "--", "sh", "-c", job)
			p.wantLine("started")
			p.signal(sig)
			p.want(-int(sig))
			p.wantMessage("does not count as done")
		}
		p := launch(t, api, "lock", "a", "--once", "1h", "--", "sh", "-c", job)
		p.wantLine("started")
		p.signal(syscall.SIGUSR1) // SIGUSR1 is not a request to terminate.
		p.want(0)

		service := launch(t, api, "lock", "a", "--", "sh", "-c", job)
		service.wantLine("started")
		service.signal(syscall.SIGTERM)
		service.want(0) // Without --once, the exit status is that of the command.
	})
}

func TestJobFlagsThatCannotBeMeant(t *testing.T) {
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"a", "--once", "0s", "--", "true"}, "more than 0"},
		{[]string{"a", "--max-hold", "-1s", "--", "true"}, "more than 0"},
		{[]string{"a", "--once", "12h"}, "needs a command"},
		{[]string{"a", "--max-hold", "2h"}, "needs a command"},
		{[]string{"a", "--busy-status", "256", "--", "true"}, "0 to 255"},
		{[]string{strings.Repeat("a", 251), "--once", "12h", "--", "true"}, "250"},
	} {
		if status, _, stderr := run(t, append([]string{"lock"}, test.args...)...); status != exitUsage || !strings.Contains(stderr, test.want) {
			t.Errorf("%.60q: status %d, %q, want %d and %q", test.args, status, stderr, exitUsage, test.want)
		}
	}
}
