package cli

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/pty"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// reporters is a server with one worker. Both print their signals. The server exits when its input
// is closed, and the worker at SIGTERM.
const reporters = `
	report() { for s in HUP INT TERM USR1 USR2; do trap "echo $1 $s; [ $1$s = workerTERM ] && exit" $s; done; }
	report server
	(report worker; echo $PPID; while :; do sleep 0.05; done) 2>/dev/null &
	(trap '' HUP INT TERM USR1 USR2; cat) <&0 &
	until wait $!; do :; done
	echo server exits; exit 1`

// rest closes the input of a process, and returns the rest of its output.
func (p *process) rest() []string {
	_ = p.stdin.Close()
	p.status()
	text, _ := io.ReadAll(p.stdout)
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func TestWhoReceivesASignal(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for i, test := range []struct {
		flags  string
		signal syscall.Signal
		want   string
	}{
		{"", syscall.SIGHUP, "HUP"},
		{"--shared", syscall.SIGUSR1, "USR1"},
		{"--limit 2", syscall.SIGUSR2, "USR2"},
		{"--stop-signal TERM", syscall.SIGTERM, "TERM"},
		{"--stop-signal sigint", syscall.SIGTERM, "INT"},
		{"--stop-signal USR1 --max-hold 3s", 0, "USR1"},
		{"-- " + os.Args[0] + " lock inner --stop-signal INT", syscall.SIGTERM, "INT"},
		{`-- sh -c "$@";: sh ` + os.Args[0] + " lock scripted --stop-signal INT", syscall.SIGTERM, "INT"},
	} {
		t.Run(fmt.Sprint(i, test.want), func(t *testing.T) {
			t.Parallel()
			p := launch(t, api, append(strings.Fields(fmt.Sprint("lock a", i, " ", test.flags)), "--", "bash", "-c", reporters)...)
			p.number()
			p.signal(test.signal)
			p.wantLine("server " + test.want)
			stall.Sleep(500 * time.Millisecond)
			if got := p.rest(); !slices.Equal(got, []string{"server exits", "worker TERM"}) {
				t.Errorf("got %q, want only SIGTERM for the worker, after the server's exit", got)
			}
		})
	}
}

// An operator sends a reload on every host, without knowing which one leads.
func TestStandbyOutlivesReloads(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--shared", "--limit 1", "b", "--once daily", "--wait 1h"} {
		t.Run(flags, func(t *testing.T) {
			t.Parallel()
			_, api := startAgent(t, "--dev", "--ttl", longTTL)
			leader := launch(t, api, "lock", "a", "--", "sh", "-c", "echo leads; cat")
			leader.wantLine("leads")
			standby := launch(t, api, strings.Fields("lock a "+flags+" --stop-signal TERM -- echo leads")...)
			awaitWaiters(t, api, 1)
			for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2} {
				standby.signal(sig)
			}
			leader.rest()
			standby.wantLine("leads")
			standby.want(0)
		})
	}
}

func TestStandbyEndsWithItsStopSignalOrItsTerminal(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "lock", "a", "--", "sh", "-c", "echo leads; cat").wantLine("leads")
	standby := launch(t, api, "lock", "a", "--stop-signal", "HUP", "--", "true")
	awaitWaiters(t, api, 1)
	standby.signal(syscall.SIGHUP)
	standby.want(-int(syscall.SIGHUP))
	awaitWaiters(t, api, 0)

	person, terminal := pty.Open(t)
	cmd := exec.Command(os.Args[0], "lock", "a", "--stop-signal", "TERM", "--", "true")
	cmd.ExtraFiles = []*os.File{terminal}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 3}
	standby = launchCommand(t, api, cmd)
	awaitWaiters(t, api, 1)
	standby.signal(syscall.SIGHUP)
	stall.Sleep(300 * time.Millisecond)
	awaitWaiters(t, api, 1)
	_ = person.Close()
	standby.want(-int(syscall.SIGHUP))
}

func TestUnknownStopSignal(t *testing.T) {
	for _, name := range []string{"", "STOP", "TREM", "15"} {
		if status, _, text := run(t, "lock", "a", "--stop-signal", name, "--", "true"); status != exitUsage || !strings.Contains(text, "INT, QUIT, TERM") {
			t.Errorf("%q: got status %d and %q, want the accepted names", name, status, text)
		}
	}
}

func needsPkill(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("pkill"); err != nil || os.Getenv("USES_MACOS_FILES") != "" {
		t.Skip("this test needs pkill, and the dead man's switch of Linux")
	}
}

func TestPkillStopsAScriptButNotItsCleanup(t *testing.T) {
	needsPkill(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, work := range []string{"sleep 99; true", "sleep 99 & wait"} {
		stall.Try(t, func(t testing.TB) {
			p := launchAs(t, &syscall.SysProcAttr{Setsid: true}, api, "lock", "a", "--", "bash", "-c",
				`trap "sleep 0.5 && echo cleaned; exit" TERM; echo $$; `+work, "backup")
			p.number()
			stall.Sleep(300 * time.Millisecond)
			if err := exec.Command("pkill", "-s", strconv.Itoa(p.cmd.Process.Pid), "-f", "backup").Run(); err != nil {
				t.Fatal(err)
			}
			if got := p.rest(); got[0] != "cleaned" {
				stall.Timing(t).Errorf("%s: got %q, want a complete cleanup", work, got)
			}
		})
	}
}

func TestEachWayToSignalReachesTheCommandOnce(t *testing.T) {
	needsPkill(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for way, line := range map[string]string{
		"lock and guard": "kill $0 $1",
		"all":            "pkill -s $0",
		"by name":        "pkill -s $0 'dmutex|cli.test'",
		"by program":     "pkill -s $0 -f cli.test",
		"by argument":    "pkill -s $0 -f backup",
	} {
		for form, command := range map[string][]string{
			"script":  {"bash", "-c", reporters, "backup"},
			"exec":    {"bash", "-c", `exec bash -c "$1"`, "backup", reporters, "/etc/cli.test"},
			"wrapper": {"nice", "-n", "1", "env", "A=b", "bash", "-c", reporters, "backup"},
		} {
			t.Run(way+" "+form, func(t *testing.T) {
				t.Parallel()
				stall.Try(t, func(t testing.TB) {
					p := launchAs(t, &syscall.SysProcAttr{Setsid: true}, api, append([]string{"lock", way + form, "--"}, command...)...)
					guard := p.line()
					for range 2 {
						if err := exec.Command("sh", "-c", line, strconv.Itoa(p.cmd.Process.Pid), guard).Run(); err != nil {
							t.Fatal(err)
						}
						stall.Sleep(700 * time.Millisecond)
					}
					if got := fmt.Sprint(p.rest()); strings.Count(got, "server TERM") != 2 {
						stall.Timing(t).Errorf("got %s, want each of the two signals once", got)
					}
				})
			})
		}
	}
}

// A shell defers its traps until its child has exited, so the child needs the signal too.
func TestScriptsCleanUpAtOnce(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for i, trap := range []string{"", `trap "echo cleaned" EXIT;`, `trap "echo cleaned; exit" TERM;`} {
		for _, way := range []string{"handoff", "signal", "nested"} {
			name := fmt.Sprint(way, i)
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				args := []string{"lock", name, "--stop-timeout", "1h", "--"}
				if way == "nested" {
					args = append(args, os.Args[0], "lock", name+"inner", "--stop-timeout", "1h", "--")
				}
				p := launch(t, api, append(args, "bash", "-c", trap+`sh -c 'echo $$; exec sleep 99'; true`)...)
				child := p.number()
				if way == "signal" {
					p.signal(syscall.SIGTERM)
				} else {
					launch(t, api, "unlock", name)
				}
				if got := p.rest(); runs(child) || (got[0] == "cleaned") != (trap != "") {
					t.Errorf("got %q, and the child runs: %t", got, runs(child))
				}
			})
		}
	}
}

func TestFailedCommandLeavesNoWorker(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	p := launch(t, api, "lock", "a", "--", "sh", "-c", `sh -c 'sleep 99 & echo $!; kill -9 $$'; exit $?`)
	worker := p.number()
	if p.want(137); runs(worker) {
		t.Error("the worker outlives the lock")
	}
}

func TestMistakesWithAServerAreNamed(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev", "--ttl", longTTL)
		for script, want := range map[string]string{"sleep 3 &": "foreground", "setsid sleep 3 &": "foreground", "sleep 99; true": "raise --stop-timeout"} {
			p := launch(t, api, append(strings.Fields("lock a --stop-signal WINCH --max-hold 2s --stop-timeout 1s --grace 0.2s -- sh -c"), script)...)
			if p.status(); !strings.Contains(p.stderr.String(), want) { // A stall can shift the events past the limits.
				stall.Timing(t).Errorf("%s: got %q, want a warning with %q", script, &p.stderr, want)
			}
		}
	})
}

func TestKillSparesTheLoggerOfAWrapper(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	wrapper := exec.Command("bash", "-c", `exec "$0" lock a --max-hold 1s --stop-timeout 0.2s -- sh -c 'trap "" TERM; sleep 99' 2> >(cat)`, os.Args[0])
	wrapper.Env = append(os.Environ(), fleet.ProgramVariable+"=1", "DMUTEX_API="+api)
	if log, _ := wrapper.Output(); !strings.Contains(string(log), "--max-hold") {
		t.Errorf("the logger wrote %q, want the reason of the stop", log)
	}
}
