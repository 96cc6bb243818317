package cli

import (
	"bytes"
	"strings"
	"testing"
)

// The shell offers the values of a setting, and does not offer files as lock names.
func TestCompletions(t *testing.T) {
	t.Setenv("DMUTEX_API", "127.0.0.1:1") // Nothing listens there.
	for args, want := range map[string]string{
		"agent --log-level ":  "error\nwarn\ninfo\ndebug\n:4",
		"agent --log-format ": "text\njson\n:4",
		"unlock --force ":     ":4",
		"locks ":              ":4",
		"value ":              ":4",
		"jobs --forget ":      ":4",
		"lock ":               ":4",
	} {
		var out, stderr bytes.Buffer
		status := Run(t.Context(), append([]string{"__complete"}, strings.Split(args, " ")...), Streams{Out: &out, Err: &stderr})
		if got := strings.TrimSpace(out.String()); status != exitOK || got != want {
			t.Errorf("%q: status %d, %q; want %q", args, status, got, want)
		}
	}
}

func TestCompletionScriptsAreWritten(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if status, stdout, _ := run(t, "completion", shell); status != exitOK || !strings.Contains(stdout, "dmutex") {
			t.Errorf("%s: got status %d and %d bytes, want a script", shell, status, len(stdout))
		}
	}
}
