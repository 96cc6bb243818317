package cli

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestBackgroundWorkKeepsTheLock(t *testing.T) {
	t.Parallel()
	const work = `(read line; echo finished) <&3 &`
	for name, script := range map[string]string{
		"a job":       work,
		"an orphan":   "(" + work + ")",
		"nohup":       `nohup sh -c 'read line; echo finished' <&3 2>&1 &`,
		"a successor": `(sleep 0.5; ` + work + `) &`,
		"a new group": `bash -c 'set -m; sh -c "read line; echo finished" <&3 &'`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, address := startAgent(t, "--dev", "--ttl", longTTL)
			p := launch(t, address, "lock", "a", "--", "sh", "-c", "exec 3<&0; "+script+"\necho exiting")
			p.wantLine("exiting")
			p.awaitMessage("its background processes keep the lock: sh (pid ")
			p.wantMessage("--leave-background")
			launch(t, address, "lock", "a", "--try", "--", "true").want(exitBusy)
			_ = p.stdin.Close()
			p.wantLine("finished")
			p.want(exitOK)
			launch(t, address, "lock", "a", "--wait", "20s", "--", "true").want(exitOK)
		})
	}
}

func TestLeftoversEndBeforeTheLock(t *testing.T) {
	t.Parallel()
	const cutShort = "its background processes had to be stopped"
	for name, test := range map[string]struct {
		flags  []string
		signal syscall.Signal
		status int
	}{
		"a time limit":   {flags: []string{"--max-hold", "2s"}, status: exitOverdue},
		"a signal":       {signal: syscall.SIGTERM, status: -int(syscall.SIGTERM)},
		"a stop signal":  {flags: []string{"--stop-signal", "QUIT"}},
		"a health check": {flags: []string{"--health-cmd", "true"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, address := startAgent(t, "--dev", "--ttl", longTTL)
			p := launch(t, address, append(append([]string{"lock", "a"}, test.flags...), "--", "sh", "-c", "sleep 1000 & echo $!")...)
			leftover := p.number()
			if test.signal != 0 {
				p.awaitMessage("keep the lock")
				p.signal(test.signal)
			}
			p.want(test.status)
			if runs(leftover) {
				t.Error("the process has outlived the lock")
			}
			if text := p.stderr.String(); strings.Contains(text, cutShort) != (test.status != exitOK) {
				t.Errorf("it wrote %q", text)
			}
		})
	}
}

func TestLeftoverCannotWaitForItsOwnLock(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	for _, pause := range []string{"0.05", "1"} {
		p := launch(t, address, "lock", "a", "--", "sh", "-c", `(sleep $1; "$0" lock a -- true; echo $?) &`, os.Args[0], pause)
		p.wantLine("64")
		p.want(exitOK)
	}
}

func TestLeftoverGetsTheTerminal(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	for _, launcher := range []string{"", "timeout 1h "} { // timeout begins a new group.
		script := `'` + launcher + `sh -c "sleep 0.5; stty sane </dev/tty && echo finished" &'`
		if got := atTerminal(t, address, "lock a --max-hold 20s -- sh -c", script); !strings.Contains(got, "finished") {
			t.Errorf("%s: the terminal shows %q", script, got)
		}
	}
}

func TestDaemonDetaches(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	p := launch(t, address, "lock", "a", "--", "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 & echo $!")
	daemon := p.number()
	t.Cleanup(func() { _ = syscall.Kill(daemon, syscall.SIGKILL) })
	p.want(exitOK)
	if !runs(daemon) {
		t.Error("the daemon was stopped")
	}
}

// The lock is free beside the background process, so that process must not count as nested. The
// command lasts for a while, so that nothing but its exit wakes the supervisor.
func TestBackgroundThatIsLeftLocksForItself(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	const script = `(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; sleep 0.1; "$0" lock a -- echo again) & sleep 0.5`
	p := launch(t, address, "lock", "a", "--leave-background", "--", "sh", "-c", script, os.Args[0])
	p.wantLine("again")
	p.want(exitOK)
}

func TestLogOfAFailedCommandIsFinished(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	const script = `exec > >(sleep 1; cat); echo cause; exit 3`
	p := launch(t, address, "lock", "a", "--", "bash", "-c", script)
	p.wantLine("cause")
	p.want(3)
	hurried := launch(t, address, "lock", "a", "--stop-timeout", "300ms", "--", "bash", "-c", "sleep 1000 & exit 3")
	hurried.want(3)
	hurried.wantMessage("its background processes were stopped")
}
