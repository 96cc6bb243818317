package runner

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

func TestSignalsReachTheCommand(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{
		"INT": syscall.SIGINT, "TERM": syscall.SIGTERM, "HUP": syscall.SIGHUP,
		"QUIT": syscall.SIGQUIT, "USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "WINCH": syscall.SIGWINCH,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startCatcher(t, subjectOptions{}, name+":9")
			s.signal(sig)
			s.wantLine(name)
			s.want(9, false)
		})
	}
}

// systemd stops a service by signaling each of its processes. A command that treats a second signal
// as a request to exit immediately must not receive one.
func TestSignalToAllArrivesOnce(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"the command": {os.Args[0], "TERM", "WINCH:4"},
		"its child":   {"sh", "-c", `"$0" TERM WINCH:4 & wait`, os.Args[0]},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				s := start(t, subjectOptions{}.catcher(t), args...)
				s.wantLine("up")
				g := s.group()
				for _, pid := range []int{s.cmd.Process.Pid, g.Guard, -g.ID} {
					if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
						t.Fatal(err)
					}
				}
				s.wantLine("TERM")
				sent := leaseclock.Now()
				poll.Until(t, patience, "the grace is over", func() bool { return leaseclock.Now() > sent+2*machine.Spread+testGrace })
				s.signal(syscall.SIGWINCH)
				s.wantLineAfterSignal("TERM", "WINCH")
				if o := s.result(); o.lost || o.status != 4 && o.status != statusSignal+int(syscall.SIGTERM) {
					t.Errorf("got %+v", o)
				}
			})
		})
	}
}

// A signal that is ignored when dmutex starts is also ignored in the command. The exceptions are
// SIGQUIT, SIGTERM, SIGPIPE and some others: the Go runtime catches them at startup, and so forgets
// that they were ignored.
func TestIgnoredSignalsStayIgnored(t *testing.T) {
	t.Parallel()
	ignoring := []string{"sh", "-c", `trap "" HUP INT; exec "$@"`, "sh"}
	start(t, subjectOptions{prefix: ignoring}, "grep", "SigIgn", "/proc/self/status").wantLine("SigIgn:\t0000000000000003")
}

func TestBlockedSignalStaysBlocked(t *testing.T) {
	t.Parallel()
	block := []string{"env", "--block-signal=USR1"}
	if err := exec.Command(block[0], block[1], "true").Run(); err != nil {
		t.Skip("env cannot block signals here")
	}
	start(t, subjectOptions{prefix: block}, "grep", "SigBlk", "/proc/self/status").wantLine("SigBlk:\t0000000000000200")
}

func TestIgnoredHangupStaysIgnored(t *testing.T) {
	t.Parallel()
	s := startCatcher(t, subjectOptions{prefix: []string{"nohup"}}, "WINCH:4")
	s.signal(syscall.SIGHUP)
	s.signal(syscall.SIGWINCH) // A forwarded SIGHUP would arrive before this signal.
	s.want(4, false)
}
