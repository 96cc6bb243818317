package runner

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// The guard exits after the command, so that the agent sees that nothing is left. The continued
// supervisor must report a loss, even if Config.Limit has passed in the meantime.
func TestGuardKillsTheCommandOfAStoppedSupervisor(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			limit := leaseclock.Now() + 2*time.Second
			deadline := limit + longGrace
			s := start(t, subjectOptions{grace: longGrace, limit: limit}, "sh", "-c", `trap '' TERM; echo $$; exec sleep 1000`)
			s.expiring = true // The limit is as close as the deadline.
			g := s.group()
			pid := s.number()
			s.expireAt(deadline, pid)
			s.stopWith(syscall.SIGSTOP)
			poll.UntilFinal(t, patience, "the command is dead", func() bool { return !runs(pid) })
			s.wantNotBefore(leaseclock.Now(), deadline-2*s.grace)
			poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !(Processes{}).Alive(g.Guard, g.GuardStart) })
			time.Sleep(deadline - leaseclock.Now())
			s.signal(syscall.SIGCONT)
			s.want(0, true)
		})
	})
}

// Only the guard can kill a process outside the command's group while the supervisor is stopped.
func TestGuardKillsAllProcessesOfAStoppedSupervisor(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s, pids := startStubborn(t, subjectOptions{grace: hugeGrace})
		killAt := leaseclock.Now() + 700*time.Millisecond
		s.setDeadline(killAt + s.grace)
		stall.Sleep(300 * time.Millisecond) // The supervisor passes the deadline to the guard.
		s.signal(syscall.SIGSTOP)
		time.Sleep(killAt - leaseclock.Now())
		s.wantKilled("SIGKILL was due", pids...)
	})
}

// stubbornGroup is a command with a child in its group. It prints the IDs of both processes.
const stubbornGroup = `trap '' TERM; sleep 1000 & echo $!; echo $$; wait`

func TestKernelKillsTheGroupIfSupervisorAndGuardAreStopped(t *testing.T) {
	skipOnMacOS(t, "the dead man's switch")
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			s := start(t, subjectOptions{grace: longGrace}, "sh", "-c", stubbornGroup)
			g := s.group()
			child := s.number()
			command := s.number()
			deadline := leaseclock.Now() + 1700*time.Millisecond
			s.expireAt(deadline, child, command)
			s.stopWith(syscall.SIGSTOP)
			if err := unix.Kill(g.Guard, unix.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			poll.UntilFinal(t, patience, "the group is dead", func() bool { return !runs(child) && !runs(command) })
			s.wantNotBefore(leaseclock.Now(), deadline-s.grace)
			s.signal(syscall.SIGCONT)
			s.want(0, true)
		})
	})
}

// The first deadline reaches the dead man's switch in another way than the renewals do.
func TestKernelEnforcesTheFirstDeadline(t *testing.T) {
	skipOnMacOS(t, "the dead man's switch")
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s := start(t, subjectOptions{grace: longGrace, env: []string{slowGuardVariable + "=1"}}, "sh", "-c", stubbornGroup)
		guard := s.number()
		s.setDeadline(leaseclock.Now() + 4*time.Second)
		stall.Sleep(100 * time.Millisecond) // The supervisor reads the deadline.
		_ = s.stdin.Close()
		child, command := s.number(), s.number()
		s.expireAt(s.deadline, child, command)
		s.stopWith(syscall.SIGSTOP)
		_ = unix.Kill(guard, unix.SIGSTOP)
	})
}

// A guard that is late is still the only process that can reach the descendants outside the group.
func TestGuardSurvivesTheDeadMansSwitch(t *testing.T) {
	skipOnMacOS(t, "the dead man's switch")
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s, pids := startStubborn(t, subjectOptions{grace: longGrace})
		g := s.group()
		deadline := leaseclock.Now() + 1700*time.Millisecond
		s.expireAt(deadline, g.ID)
		s.stopWith(syscall.SIGSTOP)
		_ = unix.Kill(g.Guard, unix.SIGSTOP)
		time.Sleep(deadline - leaseclock.Now())
		_ = unix.Kill(g.Guard, unix.SIGCONT)
		s.wantKilled("the guard's return", pids...)
	})
}

// The process of the switch stops with the command's group, but must still receive the renewals.
func TestStoppedGroupOutlastsItsFirstDeadline(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		s := start(t, subjectOptions{lease: 2 * time.Second}, "sh", "-c", `echo up; read x; exit 4`)
		g := s.group()
		s.wantLine("up")
		_ = unix.Kill(-g.ID, unix.SIGSTOP)
		first := s.deadline
		s.setDeadline(leaseclock.Now() + time.Hour)
		time.Sleep(first - leaseclock.Now())
		_ = unix.Kill(-g.ID, unix.SIGCONT)
		_ = s.stdin.Close()
		s.want(4, false)
	})
}

func TestKernelKillsTheGroupIfTheGuardDiesBesideAStoppedSupervisor(t *testing.T) {
	skipOnMacOS(t, "the dead man's switch")
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{}, "sh", "-c", stubbornGroup)
		g, child := s.group(), s.number()
		s.signal(syscall.SIGSTOP)
		poll.Until(t, patience, "the supervisor has stopped", func() bool { return stateOf(s.cmd.Process.Pid) == 'T' })
		if err := unix.Kill(g.Guard, unix.SIGKILL); err != nil {
			t.Fatal(err)
		}
		s.wantKilled("the guard's death", child)
	})
}

// A stopped guard could not report that the command has exited.
func TestStoppedGuardIsWoken(t *testing.T) {
	t.Parallel()
	s := start(t, subjectOptions{}, "sh", "-c", `echo up; read line; exit 3`)
	g := s.group()
	s.wantLine("up")
	if err := unix.Kill(g.Guard, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(s.stdin, "go on\n"); err != nil {
		t.Fatal(err)
	}
	s.want(3, false)
}

// The command dies even if it is still waiting at its gate.
func TestCommandDiesWithItsSupervisor(t *testing.T) {
	t.Parallel()
	for _, behind := range []bool{false, true} {
		t.Run("behind the gate "+strconv.FormatBool(behind), func(t *testing.T) {
			t.Parallel()
			stall.Repeat(t, func(t *testing.T) {
				s := start(t, subjectOptions{manual: behind}, "sh", "-c", `echo up; while :; do sleep 1000; done`)
				g := s.group()
				if !behind {
					s.wantLine("up")
				}
				s.signal(syscall.SIGKILL)
				poll.UntilFinal(t, patience, "the command is dead", func() bool { return !runs(g.ID) })
				poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !runs(g.Guard) })
				if text, _ := io.ReadAll(s.stdout); behind && len(text) != 0 {
					t.Errorf("the command ran and printed %q", text)
				}
			})
		})
	}
}

// The guard sends SIGTERM first. After the grace period it kills all descendants, including those
// in other groups and sessions. It exits last.
func TestGuardKillsAllProcessesOfADeadSupervisor(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			exe, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}
			const grace = time.Second
			script := `trap 'echo TERM' TERM
(trap '' TERM; exec sh -c 'echo $$; exec sleep 1000') &
` + modeVariable + `=` + modeEscape + ` ` + exe + ` &
echo $$
while :; do sleep 1000 & wait $!; done`
			s := start(t, subjectOptions{grace: grace}, "sh", "-c", script)
			pids := []int{s.number(), s.number(), s.number()}
			g := s.group()
			if p := (Processes{}); !p.Alive(g.Guard, g.GuardStart) {
				t.Fatalf("the guard, process %d, does not run", g.Guard)
			}
			began := leaseclock.Now()
			s.signal(syscall.SIGKILL)
			if line := s.line(); line != "TERM" {
				stall.Timing(t).Errorf("the command printed %q within its grace period, want TERM", line)
			}
			for _, pid := range pids {
				if !runs(pid) && leaseclock.Now()-began < grace {
					t.Fatalf("process %d of %v was not given its grace", pid, pids)
				}
			}
			poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !runs(g.Guard) })
			s.wantDead("the guard", pids...)
			if took := leaseclock.Now() - began; took < grace {
				t.Errorf("all was over within %v, want the grace of %v", took, grace)
			}
		})
	})
}

// Signals to the job or to all processes do not terminate the guard.
func TestGuardOutlivesSignals(t *testing.T) {
	t.Parallel()
	s := startCatcher(t, subjectOptions{}, "WINCH:4")
	g := s.group()
	for _, sig := range []syscall.Signal{
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
		syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGPIPE, syscall.SIGALRM,
	} {
		if err := syscall.Kill(g.Guard, sig); err != nil {
			t.Fatal(err)
		}
	}
	if own, err := unix.Getpgid(g.Guard); err != nil || own != g.Guard {
		t.Errorf("the guard is in group %d (%v), want one of its own", own, err)
	}
	s.signal(syscall.SIGWINCH)
	s.want(4, false)
	poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !runs(g.Guard) })
}

// The kernel kills the command, and the supervisor kills the remaining processes.
func TestSupervisorKillsAllProcessesOfADeadGuard(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s, pids := startStubborn(t, subjectOptions{grace: hugeGrace})
		if err := syscall.Kill(s.group().Guard, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		s.wantKilled("the guard's death", pids...)
		o := s.want(137, false)
		if !strings.Contains(o.err, ErrGuardGone.Error()) {
			t.Errorf("got %+v, want %q", o, ErrGuardGone)
		}
	})
}

func TestStoppedGuardDoesNotDelayTermination(t *testing.T) {
	t.Parallel()
	stall.Repeat(t, func(t *testing.T) {
		s := start(t, subjectOptions{grace: longGrace}, "sh", "-c", `echo $$; while :; do sleep 1000; done`)
		pid := s.number()
		guard := s.group().Guard
		if err := syscall.Kill(guard, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		deadline := leaseclock.Now() + time.Second
		s.expireAt(deadline, pid)
		poll.UntilFinal(t, patience, "the command is dead", func() bool { return !runs(pid) })
		s.wantNotBefore(leaseclock.Now(), deadline-2*s.grace)
		s.want(0, true) // The supervisor has continued the guard.
	})
}

// The agent releases the lock of a dead supervisor when the guard exits. The guard must therefore
// exit with the last process of the command, and must do so without polling. A busy machine can
// only lower the number of its wakeups.
func TestGuardSleepsUntilTheLastProcessExits(t *testing.T) {
	skipOnMacOS(t, "subreapers")
	t.Parallel()
	s := start(t, subjectOptions{grace: 10 * time.Minute, env: []string{quietVariable + "=1"}},
		"sh", "-c", stubbornChild)
	g, last := s.group(), s.number()
	s.signal(syscall.SIGKILL)
	poll.UntilFinal(t, patience, "the command is dead", func() bool { return !runs(g.ID) })
	poll.Until(t, patience, "the guard sleeps for 200 ms", func() bool {
		before := wakeups(g.Guard)
		time.Sleep(200 * time.Millisecond)
		return before > 0 && wakeups(g.Guard) == before
	})
	if err := unix.Kill(last, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !runs(g.Guard) })
}

// wakeups returns how often the threads of a process have blocked.
func wakeups(pid int) (sum int) {
	threads, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/status")
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		_, rest, _ := strings.Cut(string(text), "\nvoluntary_ctxt_switches:")
		var count int
		_, _ = fmt.Sscan(rest, &count)
		sum += count
	}
	return sum
}
