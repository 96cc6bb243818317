package cli

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// run runs the program in this process, with files as its streams, and returns
// its status and what it wrote.
func run(t testing.TB, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	dir := t.TempDir()
	open := func(name string) *os.File {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	streams := Streams{In: open("in"), Out: open("out"), Err: open("err")}
	status = Run(t.Context(), args, streams)
	text := func(name string) string {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	return status, text("out"), text("err")
}

func TestUsageErrors(t *testing.T) {
	t.Setenv("DMUTEX_API", "127.0.0.1:1") // Nothing listens there, so valid arguments would fail with 69.
	tests := []struct {
		args []string
		want string // in the message
	}{
		{[]string{"lokc", "a"}, "did you mean lock"},
		{[]string{"lock", "--try", "--", "-x"}, "would protect nothing"},
		{strings.Fields("lock a b --once dayly -- go"), "--once: "},
		{[]string{"stauts"}, "did you mean status?"},
		{strings.Fields("lock a --once 0 3 * * * -- true"), "quote it"},
		{strings.Fields("lock --once file1 file2 file1 file2 file1 a -- true"), "quote it"},
		{[]string{"state", "--help"}, "unknown command"},
		{[]string{"help", "state"}, "unknown command"},
		{[]string{"unlock", "a", "--to", ""}, "--to"},
		{[]string{"unlock", "a", "--to", "h", "--force", "--yes"}, "planned handoff"},
		{[]string{"unlock", "a", "--to", "h", "--all"}, "exclude"},
		{[]string{"unlock", "a", "--wait", "-1s"}, "negative"},
		{[]string{"unlock", "--force"}, "arg"},
		{[]string{"unlock", "--force", "a"}, "add --yes"},
		{[]string{"unlock", "--force", "--yes", "a\x1b"}, "U+001B"},
		{[]string{"unlock", "--force", "--yes", "a", "--as", "x\ny"}, "U+000A"},
		{[]string{"locks", "a", "b"}, "arg"},
		{[]string{"locks", "a\x1b"}, "U+001B"},
		{[]string{"members", "a"}, "a"},
		{[]string{"tree", "a", "b"}, "arg"},
		{[]string{"status", "--watch=maybe"}, "--watch"},
		{[]string{"status", "--api", "x"}, "host:port"},
		{[]string{"--nope"}, "--nope"},
		{[]string{"lock"}, "NAME"},
		{[]string{"lock", "--", "true"}, "NAME"},
		{[]string{"lock", "a", "true"}, "--"},
		{[]string{"unlock", "--force", "--yes", "a", "--all", "--lease", "1"}, "exclude"},
		{[]string{"lock", "a", "--"}, "no command"},
		{[]string{"lock", "a", "--", ""}, "no command"},
		{[]string{"lock", ""}, "is empty: use 1 to 255 bytes"},
		{[]string{"lock", "--", "true"}, "needs the NAME"}, // "true" is not taken as the name.
		{[]string{"lock", "--", "--", "true"}, "needs the NAME"},
		{[]string{"lock", "--", "-x", "true"}, `unexpected "true": write --`},
		{[]string{"lock", "--", "-x", "--"}, "no command after --"},
		{[]string{"lock", strings.Repeat("x", 256)}, "256 bytes"},
		{[]string{"lock", "a\nb"}, "U+000A"},
		{[]string{"lock", "a\xff"}, "UTF-8"},
		{[]string{"lock", "a", "--bogus"}, "--bogus"},
		{[]string{"lock", "a", "--wait"}, "--wait"},
		{[]string{"lock", "a", "--wait", "10"}, "10"},
		{[]string{"lock", "a", "--wait", "-1s"}, "negative"},
		{[]string{"lock", "a", "--try", "--wait", "1s"}, "exclude"},
		{[]string{"lock", "a", "--ttl", "0s"}, "at least 200ms"},
		{[]string{"lock", "a", "--ttl", "199ms"}, "at least 200ms"},
		{[]string{"lock", "a", "--ttl", "2h"}, "setting ttl"},
		{[]string{"lock", "a", "--ttl", "5"}, "write --ttl 5s"},
		{[]string{"lock", "a", "--ttl", "1s", "--grace", "126ms"}, "at most 125ms"},
		{[]string{"lock", "a", "--grace", "0s"}, "--grace"},
		{[]string{"lock", "a", "--grace", "-1s"}, "--grace"},
		{[]string{"lock", "a", "--stop-timeout", "0s"}, "--stop-timeout"},
		{[]string{"lock", "a", "--stop-timeout", "-1s"}, "--stop-timeout"},
		{[]string{"lock", "a", "--stop-timeout", "30"}, "such as 90s"},
		{[]string{"lock", "a", "--label", strings.Repeat("x", 129), "--api", "no..answer:1"}, "label"},
		{[]string{"lock", "a", "--api", "ftp://127.0.0.1:7980"}, "host:port or https://host[:port]"},
		{[]string{"lock", "a", "--api", "7980"}, "host:port or https://host[:port]"},
		{[]string{"lock", "a", "--api", ":7980"}, "loopback"},
		{[]string{"lock", "a", "--api", "192.0.2.1:7980"}, "loopback"},
		{[]string{"agent", "--peers", "a=h:1", "b=h:2", "c=h:3"}, "in one argument, with commas"},
		{[]string{"agent", "--peers", "h1,", "h2,", "h3"}, `unexpected "h2,": write the peers in one argument, with commas`},
		{[]string{"agent", "--peers", "a=h:1,b=h:2", "--name", "c"}, "make any other host a client"},
		{[]string{"agent", "--peers", "a=h:1,b=h:2", "--name", "a", "--client"}, "run it as a member"},
		{[]string{"agent", "--peers", "a=h:1,b=h:2", "--name", "c", "--client", "--listen", ":1"}, "remove either --listen or --client"},
		{[]string{"agent", "--peers", "a=h:1,b=h:2,c=h:3"}, "--name: none of the peers (a, b, c)"},
		{[]string{"agent", "--dev", "--client=perhaps"}, "--client"},
		{[]string{"agent", "--peers", "a=127.0.0.1:1", "--name", "a"}, "add --state /var/lib/dmutex"},
		{[]string{"recover"}, "--config"},
		{[]string{"jobs", "--forget", "a", "b"}, "one NAME"},
		{[]string{"value"}, "needs the NAME"},
		{[]string{"agent", "x"}, "x"},
		{[]string{"agent"}, "--peers"},
		{[]string{"agent", "--ttl", "3"}, "--ttl"},
		{[]string{"agent", "--dev", "--peers", "a=h:1"}, "--dev"},
		{[]string{"agent", "--dev", "--config", "x.toml"}, "--dev"},
		{[]string{"agent", "--dev", "--api", ":7980"}, "loopback"},
		{[]string{"agent", "--dev", "--api", "0.0.0.0:7980"}, "loopback"},
		{[]string{"agent", "--dev", "--api", "192.0.2.1:7980"}, "loopback"},
		{[]string{"agent", "--dev", "--api", "[::]:7980"}, "loopback"},
		{[]string{"agent", "--dev", "--api", "7980"}, "host:port"},
		{[]string{"agent", "--peers", "a=h:1,b=h:2", "--name", "c"}, `"c"`},
	}
	for _, test := range tests {
		status, stdout, stderr := run(t, test.args...)
		if status != exitUsage || !strings.HasPrefix(stderr, "dmutex: ") || !strings.Contains(stderr, test.want) || stdout != "" {
			t.Errorf("dmutex %q: status %d, %q on standard output, message %q; want status %d and a message about %q",
				test.args, status, stdout, stderr, exitUsage, test.want)
		}
	}
}

func TestGoodNamesAreNoUsageError(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Setenv("DMUTEX_API", "127.0.0.1:1")
	program := os.Args[0] // It exists on every system.
	for _, args := range [][]string{
		{"lock", "nightly", "--try", "--", program},
		{"lock", "dns/example.com", "--try", "--", program},
		{"lock", "--try", "--", "-x", "--", program},
		{"lock", "--wait", "200ms", "ü", "--", program, "-c", "exit 3"},
		{"lock", strings.Repeat("x", 255), "--try", "--grace", "1s", "--label", strings.Repeat("x", 128), "--", program},
	} {
		status, _, stderr := run(t, args...)
		if status != exitUnavailable || !strings.Contains(stderr, "127.0.0.1:1") || !strings.Contains(stderr, "dmutex agent") {
			t.Errorf("dmutex %q: status %d, %q; want status %d, the address and how to start an agent", args, status, stderr, exitUnavailable)
		}
	}
}

func TestAPIFlagWinsOverEnvironment(t *testing.T) {
	t.Setenv("DMUTEX_API", "127.0.0.1:1")
	if _, _, stderr := run(t, "lock", "a", "--try", "--api", "127.0.0.1:2", "--", os.Args[0]); !strings.Contains(stderr, "127.0.0.1:2") {
		t.Errorf("asked at %q, want the address of the flag", stderr)
	}
}

func TestTakenPortsSayWhatToDo(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	addr := taken.Addr().String()
	for _, args := range [][]string{
		{"agent", "--dev", "--api", addr},
		{"agent", "--peers", "a=" + addr, "--listen", addr, "--api", "127.0.0.1:0", "--state", t.TempDir()},
	} {
		status, _, stderr := run(t, args...)
		if status != exitFailure || !strings.Contains(stderr, addr) || !strings.Contains(stderr, "choose another") {
			t.Errorf("dmutex %q: status %d, %q; want status %d, the address and what to do", args, status, stderr, exitFailure)
		}
	}
}

// documentedStatuses returns the rows of the manual's table. A row has the whole match, the exit
// status, and the commands.
func documentedStatuses(t testing.TB) [][]string {
	t.Helper()
	text, err := os.ReadFile("manual/text/exit-status.txt")
	if err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile(`(?m)^\| (\d.*?) \| (.*?) \|`).FindAllStringSubmatch(string(text), -1)
}

// The manual lists all exit statuses, and names only existing commands.
func TestExitStatusesAreDocumented(t *testing.T) {
	testsize.SkipUnlessFull(t)
	var statuses []string
	var all strings.Builder
	for _, row := range documentedStatuses(t) {
		statuses = slices.Compact(append(statuses, row[1]))
		all.WriteString(row[2])
	}
	want := []string{
		fmt.Sprint(exitOK), fmt.Sprint(exitFailure), fmt.Sprint(exitUsage), fmt.Sprint(exitUnavailable), fmt.Sprint(exitLost),
		fmt.Sprint(exitSteppedDown), fmt.Sprint(exitUnhealthy),
		fmt.Sprint(exitStoreFull), fmt.Sprint(exitBusy), fmt.Sprint(exitNoAttempts), fmt.Sprint(exitDenied), fmt.Sprint(exitOverdue),
		"126", "127", fmt.Sprintf("%d + n", exitSignal),
	}
	if !slices.Equal(statuses, want) {
		t.Errorf("the table has %q, the program %q", statuses, want)
	}
	for _, name := range regexp.MustCompile("`([^`]*)`").FindAllStringSubmatch(all.String(), -1) {
		if err := checkCommand(NewCommand(Streams{}), name[1:]); err != nil {
			t.Errorf("the table has a command that is none: %v", err)
		}
	}
	for _, command := range [][]string{
		{"locks"},
		{"jobs"},
		{"value", "x"},
		{"value", "x", "--delete"},
		{"members"},
		{"tree"},
		{"status"},
		{"unlock", "--force", "x", "--yes"},
		{"lock", "x", "--try", "--", os.Args[0]},
		{"unlock", "x"},
	} {
		if status, _, _ := run(t, append(command, "--api", "127.0.0.1:1")...); status != exitUnavailable {
			t.Errorf("%q without an agent: status %d, want %d as in the table", command, status, exitUnavailable)
		}
	}
}

func TestGuessedCommandsLeadToPeers(t *testing.T) {
	for _, line := range []string{"join h1", "leave", "help join", "members add h4", "member remove h3", "members --api h1 remove h3 --force"} {
		if status, _, text := run(t, strings.Fields(line)...); status != exitUsage || !strings.Contains(text, "edit peers") {
			t.Errorf("%s: got status %d and %q", line, status, text)
		}
	}
}
