//go:build slow

package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// pidsIn waits until a file lists at least n process IDs, and returns all of them.
func pidsIn(t testing.TB, path string, n int) (pids []int) {
	t.Helper()
	poll.Until(t, patience, "the check has started its processes", func() bool {
		text, _ := os.ReadFile(path)
		pids = nil
		for field := range strings.FieldsSeq(string(text)) {
			pid, _ := strconv.Atoi(field)
			pids = append(pids, pid)
		}
		return len(pids) >= n
	})
	return pids
}

func TestStandbyReplacesALeaderThatHangs(t *testing.T) {
	t.Parallel()
	hung := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	t.Cleanup(hung.Close)
	for name, test := range map[string]struct{ flag, interval, reason string }{
		"the URL hangs":   {"--health-url=" + hung.URL, "200ms", "GET " + hung.URL + ": no result within 200ms"},
		"the line hangs":  {"--health-cmd=sleep 1000", "200ms", "no result within 200ms"},
		"the line fails":  {`--health-cmd=echo first; printf '%s is \033[1mbad\n' "$DMUTEX_LOCK" >&2; exit 3`, "2s", `exit status 3: a is \x1b[1mbad`},
		"the line floods": {"--health-cmd=head -c 1000000 /dev/zero | tr '\\0' '\\377'; false", "2s", `exit status 1: \xff`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			agent, address := startAgent(t, "--dev", "--ttl", longTTL)
			leader := launch(t, address, "lock", "a", "b", test.flag, "--health-interval", test.interval, "--health-retries", "2",
				"--health-start-period", "1s", "--stop-timeout", "500ms", "--", "sh", "-c", `trap '' TERM; echo $$; read x`)
			pid := strconv.Itoa(leader.number())
			launch(t, address, "lock", "a", "--", "test", "!", "-e", "/proc/"+pid).want(0)
			leader.want(exitUnhealthy)
			leader.wantMessage("has failed (2 of 2)")
			leader.wantMessage("unhealthy (no check has ever passed; " + test.reason)
			poll.Until(t, patience, "the agent logs the reason for each lock", func() bool {
				return len(regexp.MustCompile(`it is unhealthy \(.*lock was lost`).FindAllString(agent.stderr.String(), -1)) == 2
			})
			poll.Until(t, patience, "the reason is among the events", func() bool {
				events, _ := io.ReadAll(launch(t, address, "events").stdout)
				return strings.Contains(string(events), "unhealthy (no check has ever passed; "+test.reason)
			})
		})
	}
}

func TestCheckLeavesNoProcessBehind(t *testing.T) {
	t.Parallel()
	// The check has a child, an orphan in another session, and ignores SIGTERM.
	const tree = `trap '' TERM; cd "$DIR"; test -e pids && exit; sleep 1000 & echo $$ $! >>pids; (setsid sleep 1000 & echo $! >>pids); `
	signal := func(sig syscall.Signal) func(_, p *process) { return func(_, p *process) { p.signal(sig) } }
	for name, test := range map[string]struct {
		end      string
		act      func(agent, p *process)
		survives bool // The command is not affected.
	}{
		"it passes":         {end: "true", survives: true},
		"it times out":      {end: "wait", survives: true},
		"the command exits": {end: "wait", act: func(_, p *process) { _ = p.stdin.Close() }},
		"lock is ended":     {end: "wait", act: signal(syscall.SIGTERM)},
		"lock is killed":    {end: "wait", act: signal(syscall.SIGKILL)},
		"lock is stopped":   {end: "wait", act: signal(syscall.SIGSTOP)},
		"the lock is lost":  {end: "wait", act: func(agent, _ *process) { agent.signal(syscall.SIGKILL) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			agent, address := startAgent(t, "--dev", "--ttl", longTTL)
			p := launch(t, address, "lock", "a", "--health-cmd", "DIR="+dir+"; "+tree+test.end, "--health-interval", "3s",
				"--", "sh", "-c", `(setsid sleep 1000 >/dev/null 2>&1 & echo $!); read x`)
			daemon := p.number()
			t.Cleanup(func() { _ = syscall.Kill(daemon, syscall.SIGKILL) })
			pids := pidsIn(t, filepath.Join(dir, "pids"), 3)
			if test.act != nil {
				test.act(agent, p)
			}
			poll.UntilFinal(t, patience, "the processes of the check are dead", func() bool { return !slices.ContainsFunc(pids, runs) })
			if test.survives && !runs(daemon) {
				t.Error("a process of the command was killed together with the check")
			}
		})
	}
}

// The process that escapes from the helper stands for one that cannot die, as on a disk that hangs.
func TestStuckCheckDoesNotDelayTheRelease(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "pids")
	line := "setsid sleep 1000 & echo $! >" + path + "; sleep 0.2; kill -KILL $PPID"
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	p := launch(t, address, "lock", "a", "--health-cmd", line, "--health-interval", "2s",
		"--health-retries", "1", "--stop-timeout", "1h", "--", "cat")
	check := pidsIn(t, path, 1)[0]
	t.Cleanup(func() { _ = syscall.Kill(check, syscall.SIGKILL) })
	p.want(exitUnhealthy)
}

func TestStandbyRunsNoChecks(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checked")
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, address, "lock", "a", "--", "sh", "-c", "echo in; cat").wantLine("in")
	launch(t, address, "lock", "a", "--wait", "1s", "--health-cmd", "touch "+path, "--health-interval", "100ms", "--", "cat").want(exitBusy)
	if _, err := os.Stat(path); err == nil {
		t.Error("a check ran without the lock")
	}
}

func TestChecksPauseAfterSIGTERM(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cleanUp, stopTimeout string
		status               int
	}{
		"the command cleans up":  {"sleep 4; exit 0", "1h", 0},
		"the command ignores it": {":", "500ms", exitUnhealthy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				path := filepath.Join(t.TempDir(), "closed")
				_, address := startAgent(t, "--dev", "--ttl", longTTL)
				p := launch(t, address, "lock", "a", "--health-cmd", "test ! -e "+path, "--health-interval", "1s", "--health-retries", "2",
					"--stop-timeout", test.stopTimeout, "--", "sh", "-c", "trap 'touch "+path+"; "+test.cleanUp+"' TERM; echo in; while :; do sleep 0.05; done")
				p.wantLine("in")
				p.signal(syscall.SIGTERM)
				p.want(test.status)
			})
		})
	}
}

// systemd signals the main process, and with its default KillMode then all others.
func TestExpiredWatchdogStopsTheCommand(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		script string
		all    bool
	}{
		"the command dies":       {script: `echo $$ $PPID; read x`},
		"the command is stopped": {script: `echo $$ $PPID; kill -STOP $$`},
		"the command ignores it": {script: `trap '' ABRT; trap 'echo TERM' TERM; echo $$ $PPID; while :; do read x; done`},
		"all are signaled":       {script: `echo $$ $PPID; read x`, all: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, address := startAgent(t, "--dev", "--ttl", longTTL)
			p := launch(t, address, "lock", "a", "--stop-timeout", "1s", "--", "sh", "-c", "ulimit -c 0; "+test.script)
			pids := strings.Fields(p.line())
			standby := launch(t, address, "lock", "a", "--", "test", "!", "-e", "/proc/"+pids[0])
			awaitWaiters(t, address, 1)
			p.signal(syscall.SIGABRT)
			for _, text := range slices.Backward(pids) {
				if pid, _ := strconv.Atoi(text); test.all {
					_ = syscall.Kill(pid, syscall.SIGABRT)
				}
			}
			standby.want(0)
			p.want(exitUnhealthy)
			p.wantLine("")
			if text := p.stderr.String(); !strings.Contains(text, "watchdog") || strings.Contains(text, "goroutine") {
				t.Errorf("it wrote %q, want the reason without a stack dump", text)
			}
		})
	}
}

// The helper process of a check is a Go program, whose runtime can write to standard error.
func TestDebugOutputDoesNotFailACheck(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "pids")
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	p := launchScript(t, address, `GODEBUG=inittrace=1 exec "$0" lock a --health-cmd "echo 1 >>$1" --health-interval 2s -- cat`, path)
	pidsIn(t, path, 2)
	_ = p.stdin.Close()
	p.want(0)
	if _, report, failed := strings.Cut(p.stderr.String(), "has failed"); failed && !strings.Contains(report, "no result") {
		t.Errorf("a check has failed%.100s", report)
	}
}

func TestSuspendedLeaderIsReplacedAtATerminal(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"script", "bash"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	for name, test := range map[string]struct{ stop, keys, job string }{
		"SIGSTOP":    {stop: "kill -STOP $$"},
		"SIGTSTP":    {stop: "kill -TSTP $$"},
		"Ctrl-Z":     {stop: "read x", keys: "\x1a"},
		"background": {stop: "read x", job: "& wait $!"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "job")
			exe, _ := os.Executable()
			job := exe + " lock " + name + ` --health-cmd '! grep -q stopped /proc/$(cat ` + path + `.pid)/status' --health-interval 1s ` +
				`-- sh -c 'echo $$ >` + path + `.pid; echo in; ` + test.stop + `' ` + test.job + "\nexit $?\n"
			if err := os.WriteFile(path, []byte(job), 0o600); err != nil {
				t.Fatal(err)
			}
			p := launchCommand(t, address, exec.Command("script", "--quiet", "--return", "--command", "bash --norc -i "+path, os.DevNull))
			p.wantLine("in\r")
			_, _ = io.WriteString(p.stdin, test.keys)
			p.want(exitUnhealthy)
		})
	}
}

func TestReasonExplainsAWrongURL(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no route\nfor "+r.URL.RawQuery+strings.Repeat("\x00", 1000), http.StatusNotFound)
	}))
	defer server.Close()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	url := strings.Replace(server.URL, "//", "//secret:secret@", 1) + "/typo?key=secret#secret"
	p := launch(t, address, "lock", "a", "--health-url", url, "--health-interval", "2s", "--health-retries", "1", "--", "cat")
	p.want(exitUnhealthy)
	want := "unhealthy (no check has ever passed; GET " + server.URL + "/typo: HTTP status 404 Not Found: no route for "
	p.wantMessage(want)
	var events []byte
	poll.Until(t, patience, "the loss is among the events", func() bool {
		events, _ = io.ReadAll(launch(t, address, "events").stdout)
		return strings.Contains(string(events), "was lost")
	})
	if text := string(events); !strings.Contains(text, want) || !strings.Contains(text, "...)") || strings.Contains(text+p.stderr.String(), "secret") {
		t.Errorf("got the events\n%s\nwant %q, a marked end, and no secret", text, want)
	}
}

func TestInvalidHealthFlags(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--health-interval=1s -- true":                       "no health check for --health-interval",
		"--health-cmd= -- true":                              "no health check",
		"--health-cmd=true --health-url=http://a/ -- true":   "exclude each other",
		"--health-cmd=true":                                  "needs a command",
		"--health-cmd=true --health-interval=0 -- true":      "at least 100ms",
		"--health-cmd=true --health-retries=0 -- true":       "at least 1",
		"--health-cmd=true --health-start-period=-1s -- cat": "negative",
		"--health-url=localhost:8080 -- true":                "use a URL such as",
		"--health-url=tcp://localhost:8080 -- true":          "use a URL such as",
	} {
		p := launch(t, "127.0.0.1:1", append([]string{"lock", "a"}, strings.Fields(args)...)...)
		p.want(exitUsage)
		p.wantMessage(want)
	}
}
