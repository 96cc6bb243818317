package cli

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

func TestSurprisingSkipsAreExplained(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, step := range []struct {
		line    string
		status  int
		message string
	}{
		{"index --once monthly -- true", 0, ""},
		{"index --once @monthly -- true", 0, ""},
		{"index --once @yearly -- false", 0, "-- dmutex lock index -- CMD"},
		{"index --once @yearly -- false", 0, "another period"},
		{"migrate --once ever -- true", 0, ""},
		{"migrate --once ever -- false", 0, "dmutex jobs --forget migrate"},
		{"hung --once ever --max-hold 1s -- sleep 99", 124, "--max-hold"},
		{"hung --once ever -- true", 76, "--max-hold"},
		{"hung --once ever --attempts 3 --retry-delay 0 --max-hold 1s -- sleep 99", 124, "--max-hold"},
		{"hung --once ever --attempts 3 --retry-delay 0 -- true", 0, ""},
	} {
		p := launch(t, api, strings.Fields("lock "+step.line)...)
		p.want(step.status)
		if got := p.stderr.String(); !strings.Contains(got, step.message) || step.message == "" && got != "" {
			t.Errorf("%s: got %q, want %q", step.line, got, step.message)
		}
	}
}

func TestWaitInCINamesTheHolder(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "lock", "a", "--label", "deploy 7", "--", "sh", "-c", "echo in; cat").wantLine("in")
	p := launchCommand(t, api, exec.Command("env", "CI=true", os.Args[0], "lock", "a", "--", "true"))
	poll.UntilFinal(t, patience, "the waiter names the holder", func() bool { return strings.Contains(p.stderr.String(), "deploy 7") })
}
