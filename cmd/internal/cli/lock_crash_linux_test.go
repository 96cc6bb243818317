package cli

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// The command is terminated by the local clock, whether the agent is killed or stopped.
func TestCommandEndsWithoutItsAgent(t *testing.T) {
	for name, sig := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "stopped": syscall.SIGSTOP} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				agent, api := startAgent(t, "--dev")
				p := launch(t, api, "lock", "a", "--", "sh", "-c", "trap '' TERM; "+loop)
				pid := p.number()
				agent.signal(sig)
				began := time.Now()
				p.want(exitLost)
				if took := time.Since(began); took > testTTL || took < testTTL/4 {
					t.Errorf("the command was ended after %v, want a little before the lease's end", took)
				}
				if runs(pid) {
					t.Error("the command still runs")
				}
				p.wantMessage("lost a")
			})
		})
	}
}

// After kill -9 of "dmutex lock", all descendants of the command are dead before the next caller
// acquires the lock. A draining agent waits for them too.
func TestKilledLockIsReleasedOnlyAfterAllProcessesAreDead(t *testing.T) {
	for name, command := range map[string][]string{
		"command":       {"sh", "-c", loop},
		"stubborn":      {"sh", "-c", "trap '' TERM; " + loop},
		"child":         {"sh", "-c", "sh -c 'trap \"\" TERM; " + loop + "' & wait"},
		"another group": {"sh", "-c", "timeout 30 sh -c 'trap \"\" TERM; " + loop + "'; true"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				agent, api := startAgent(t, "--dev")
				for _, sig := range []syscall.Signal{0, syscall.SIGTERM} {
					p := launch(t, api, append([]string{"lock", "a", "--"}, command...)...)
					pid := p.number()
					next := launch(t, api, "lock", "a", "--wait", "20s", "--", "sh", "-c",
						"cut -d' ' -f3 /proc/"+strconv.Itoa(pid)+"/stat 2>/dev/null || echo gone")
					p.signal(syscall.SIGKILL)
					if sig == 0 {
						if line := next.line(); line != "Z" && line != "gone" {
							t.Errorf("the next holder sees the process in state %q", line)
						}
						next.want(0)
						continue
					}
					agent.signal(sig)
					agent.want(0)
					if runs(pid) {
						t.Error("the process still runs after the agent has released its lock")
					}
				}
			})
		})
	}
}

// The guard kills the command while "dmutex lock" is stopped.
func TestStoppedLockKillsItsCommand(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev")
		p := launch(t, api, "lock", "a", "--", "sh", "-c", "trap '' TERM; "+loop)
		pid := p.number()
		p.signal(syscall.SIGSTOP)
		poll.Until(t, patience, "lock has stopped", func() bool { return stopped(t, p.cmd.Process.Pid) })
		agent.signal(syscall.SIGKILL)
		began := time.Now()
		poll.Until(t, patience, "the command is dead", func() bool { return !runs(pid) })
		if took := time.Since(began); took > testTTL {
			t.Errorf("the command was killed %v after the last renewal, want less than %v", took, testTTL)
		}
		p.signal(syscall.SIGCONT)
		p.want(exitLost)
	})
}

// A suspended job that has lost its lock must be killed. Otherwise a SIGCONT would run it alongside
// the next holder.
func TestForcedUnlockEndsASuspendedJob(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		// The command uses exec, because a shell that is forking cannot be stopped until its child
		// runs.
		p := launchJob(t, address, "lock", "a", "--", "sh", "-c", "echo $$; exec sleep 60")
		pid := p.number()
		p.signal(syscall.SIGTSTP)
		poll.Until(t, patience, "the job is suspended", func() bool { return stopped(t, p.cmd.Process.Pid) && stopped(t, pid) })
		launch(t, address, "unlock", "--force", "--yes", "a").want(0)
		poll.Until(t, patience, "the command is dead", func() bool { return !runs(pid) })
		p.want(exitLost)
	})
}

// An agent without a state directory asks the commands to exit, and its waiters move to the next
// agent.
func TestAgentWithoutStateTerminatesItsCommands(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev")
		p := launch(t, api, "lock", "a", "--", "sh", "-c", `echo $$; read x`)
		pid := p.number()
		waiter := launch(t, api, "lock", "a", "--", "echo", "ran")
		awaitWaiters(t, api, 1)
		agent.signal(syscall.SIGTERM)
		p.want(exitLost)
		p.wantMessage("shutting down")
		if runs(pid) {
			t.Error("the command still runs")
		}
		agent.want(0)
		startAgent(t, "--dev", "--api", api)
		waiter.wantLine("ran")
		waiter.want(0)
	})
}

func TestSecondSignalEndsTheAgentAtOnce(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev", "--ttl", "1m")
		p := launch(t, api, "lock", "a", "--", "sh", "-c", "trap '' TERM; "+loop)
		p.number()
		agent.signal(syscall.SIGTERM)
		poll.Until(t, patience, "the agent closes", func() bool { return strings.Contains(agent.stderr.String(), "second signal") })
		first := time.Now()
		agent.signal(syscall.SIGTERM) // This signal counts as part of the first one.
		poll.Until(t, patience, "a while", func() bool { return time.Since(first) > 600*time.Millisecond })
		select {
		case status := <-agent.exit:
			t.Fatalf("the agent has ended with status %d by a signal that came together with the first", status)
		default:
		}
		agent.signal(syscall.SIGTERM)
		agent.want(exitFailure)
	})
}
