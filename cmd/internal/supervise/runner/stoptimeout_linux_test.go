package runner

import (
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// lingering is a command whose child prints its own ID, and then TERM for each SIGTERM. The child
// never exits by itself.
const lingering = `sh -c 'trap "echo TERM" TERM; echo $$; while :; do sleep 1000 & wait; done' & wait`

// healthyStop is a way in which a command is stopped while its lease is healthy.
type healthyStop struct {
	name      string
	limit     bool // The command reaches Config.Limit.
	drain     bool // The agent drains.
	suspended bool // The job is suspended before that.
	script    string
}

func healthyStops() []healthyStop {
	return []healthyStop{
		{name: "limit", limit: true, script: lingering},
		{name: "limit of a suspended job", limit: true, suspended: true, script: lingering},
		{name: "limit with a child in another group", limit: true, script: "setsid " + lingering},
		{name: "drain", drain: true, script: lingering},
		{name: "drain of a suspended job", drain: true, suspended: true, script: lingering},
		{name: "leftovers after a signal", script: lingering},
	}
}

// begin starts the command and stops it. It returns after the command's child has received SIGTERM,
// with the ID of that child and a time before the termination began.
func (h healthyStop) begin(t testing.TB, o subjectOptions) (s *subject, child int, began time.Duration) {
	t.Helper()
	if strings.HasPrefix(h.script, "setsid") {
		skipOnMacOS(t, "subreapers")
	}
	socket := fmt.Sprintf("@runner-test-%d-%d", os.Getpid(), leaseclock.Now())
	agent, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = agent.Close() })
	o.env = []string{agentVariable + "=" + socket}
	o.attr = &syscall.SysProcAttr{Setpgid: true}
	if h.limit {
		o.limit = leaseclock.Now() + startTime
	}
	s = start(t, o, "sh", "-c", h.script)
	s.expiring = s.expiring || h.limit // A stall can delay the command's start beyond the limit.
	g, child := s.group(), s.number()
	t.Cleanup(func() {
		if runs(child) { // The test has ended early, and the child may be outside the command's group.
			_ = syscall.Kill(child, syscall.SIGKILL)
		}
	})
	if h.suspended {
		s.signal(syscall.SIGTSTP)
		poll.UntilFinal(t, patience, "the job is suspended or over", func() bool { return isStopped(s.cmd.Process.Pid) || !runs(g.ID) })
	}
	began = max(leaseclock.Now(), o.limit)
	switch {
	case h.limit && began > o.limit:
		stall.Timing(t).Fatal("the limit has passed before the test was ready")
	case h.drain:
		s.send("closing")
		if !h.suspended {
			break
		}
		if err := hangUpOnce(agent); err != nil {
			s.reporter(!runs(child)).Fatalf("the suspended job has not connected to its agent: %v", err)
		}
	case !h.limit:
		s.signal(syscall.SIGHUP) // It reaches only the command itself.
	}
	s.wantLine("TERM")
	return s, child, began
}

// hangUpOnce closes the connection of a suspended job, as an agent does when it begins to drain.
func hangUpOnce(agent *net.UnixListener) error {
	if err := agent.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	conn, err := agent.Accept()
	if err != nil {
		return err
	}
	return conn.Close()
}

func TestCommandHasTheStopTimeoutUnderAHealthyLease(t *testing.T) {
	t.Parallel()
	for _, h := range healthyStops() {
		t.Run(h.name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				const timeout = 2 * time.Second
				s, child, began := h.begin(t, subjectOptions{stop: timeout})
				terminated := leaseclock.Now()
				time.Sleep(terminated + timeout - leaseclock.Now())
				s.wantKilled("the stop timeout", child)
				s.wantNotBefore(s.result().at, began+timeout)
			})
		})
	}
}

// The first deadline does not limit the stop timeout, because the lease is still renewed. The last
// one does.
func TestDeadlineShortensTheStopTimeout(t *testing.T) {
	t.Parallel()
	for _, h := range healthyStops() {
		t.Run(h.name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				s, child, _ := h.begin(t, subjectOptions{grace: longGrace, lease: 4 * time.Second})
				if leaseclock.Now() >= s.deadline-3*s.grace {
					stall.Timing(t).Fatal("the first deadline is too close for a renewal")
				}
				deadline := s.deadline + time.Second
				s.expireAt(deadline, child)
				if ended := s.result().at; ended < deadline-s.grace {
					stall.Timing(t).Errorf("the command was killed %v too early", deadline-s.grace-ended)
				}
			})
		})
	}
}

// A suspended supervisor would not renew the lease.
func TestCommandIsNotSuspendedDuringItsStopTimeout(t *testing.T) {
	t.Parallel()
	s := startCatcher(t, subjectOptions{attr: &syscall.SysProcAttr{Setpgid: true}}, "TERM", "CONT:3")
	s.send("closing")
	s.wantLine("TERM")
	s.signal(syscall.SIGTSTP)
	s.wantLine("CONT")
	s.wantStopped()
}
