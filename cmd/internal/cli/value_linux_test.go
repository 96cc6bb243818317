package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

func TestValue(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev", "--ttl", longTTL)
		expect := func(want int, wantOut string, args ...string) {
			t.Helper()
			status, out, stderr := run(t, append([]string{"value", "a", "--api", api}, args...)...)
			if fleet.TimedOut(status) {
				stall.Timing(t).Fatalf("%q: status %d, %q", args, status, stderr)
			}
			if status != want || out != wantOut || (stderr == "") != (want <= exitFailure) {
				t.Errorf("%q: status %d, %q, %q; want %d and %q", args, status, out, stderr, want, wantOut)
			}
		}
		expect(exitOK, "")
		expect(exitFailure, "", "--if", "x", "--set", "y")
		expect(exitOK, "", "--if", "", "--set", "x\x1b\xff", "--for", "30d")
		expect(exitOK, "x\x1b\xff\n")
		expect(exitFailure, "x\x1b\xff\n", "--if", "", "--set", "y")
		expect(exitOK, "", "--set", "y")
		expect(exitOK, "", "--if", "y")
		expect(exitFailure, "y\n", "--if", "z")
		expect(exitFailure, "y\n", "--if", "z", "--delete")

		program, _ := os.Executable()
		holder := launch(t, api, "lock", "a", "--", "sh", "-c", `"$0" value a --delete; echo $?; cat`, program)
		holder.wantLine("64") // The command would wait for its own lock.
		expect(exitBusy, "", "--delete", "--wait", "50ms")
		expect(exitOK, "y\n")
		_ = holder.stdin.Close()
		expect(exitOK, "", "--if", "y", "--delete")
		expect(exitOK, "")

		expect(exitOK, "", "--set", "brief", "--for", "1ns")
		launch(t, api, "lock", "a", "--", "sleep", "0.01").want(exitOK)
		expect(exitOK, "", "--if", "")
	})
}

func TestValueUsageErrors(t *testing.T) {
	for want, args := range map[string][]string{
		"exclude":      {"--set", "x", "--delete"},
		"use --delete": {"--set", ""},
		"needs --set":  {"--for", "1h"},
		"at most 1024": {"--set", strings.Repeat("x", 1025)},
		"such as 90s":  {"--set", "x", "--for", "1w"},
		"--set TEXT":   {"41"},
	} {
		if status, _, stderr := run(t, append([]string{"value", "a"}, args...)...); status != exitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%.60q: status %d, %q; want %d and %q", args, status, stderr, exitUsage, want)
		}
	}
}
