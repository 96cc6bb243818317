package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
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
		holder := launch(t, api, "lock", "a", "--", "sh", "-c", `"$0" value a --if y; echo $?; cat`, program)
		holder.wantLine("0")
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

func TestValueFromStandardInputIsListed(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	dmutex := func(want int, input string, args ...string) string {
		t.Helper()
		var out strings.Builder
		in, err := os.Open(secretFile(t, "input", input))
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()
		streams := Streams{In: in, Out: &out, Err: &out}
		if status := Run(t.Context(), append(args, "--api", api), streams); status != want {
			t.Fatalf("%q: status %d, %q; want %d", args, status, &out, want)
		}
		return out.String()
	}
	dmutex(exitOK, "two\x00\nlines\n", "value", "a/1", "--set", "-")
	dmutex(exitOK, strings.Repeat("x", 1024), "value", "b", "--set", "-", "--for", "1h")
	for _, test := range [][2]string{
		{dmutex(exitUsage, strings.Repeat("x", 1025), "value", "b", "--set", "-"), "more than the 1024 bytes"},
		{dmutex(exitUsage, "", "value", "b", "--set", "-"), "use --delete"},
		{dmutex(exitOK, "", "value", "a/1"), "^two\x00\nlines\n\n$"},
		{dmutex(exitOK, "", "values"), `^NAME +SIZE +EXPIRES\na/1 +11 +never\nb +1024 +20\S+\n$`},
		{dmutex(exitOK, "", "values", "a/", "--json"), `^{"values":\[{"name":"a/1","size":11}\]}\n$`},
		{dmutex(exitOK, "", "values", "c"), "^no value has a name that begins with c\n$"},
		{dmutex(exitOK, "", "values", "c", "--json"), `^{"values":\[\]}\n$`},
	} {
		if !regexp.MustCompile(test[1]).MatchString(test[0]) {
			t.Errorf("got %q, want %q", test[0], test[1])
		}
	}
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
