package cli

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const (
	sleeper  = `echo $$; exec sleep 600` // It prints its process ID. Unlike loop, it does not fork.
	stubborn = `trap '' TERM; ` + sleeper
	// crashGrace leaves a busy machine time to kill many commands at once.
	crashGrace = testTTL / 8
)

// holder is a "dmutex lock" whose command runs.
type holder struct {
	*process

	lock     string
	pid      int // The process that the command has printed.
	launched time.Time
}

// startHolders runs a script under each of the n locks a, aa, aaa and so on. The script must print
// a process ID. Sharing an agent is the cheapest way to repeat a scenario.
func startHolders(t testing.TB, api string, n int, script string) []holder {
	t.Helper()
	var holders []holder
	for i := range n {
		h := holder{lock: strings.Repeat("a", i+1), launched: time.Now()}
		h.process = launchJob(t, api, "lock", h.lock, "--grace", crashGrace.String(), "--", "sh", "-c", script)
		h.pid = h.number()
		holders = append(holders, h)
	}
	return holders
}

// startHoldersOfThree starts stall.Runs commands, each under three locks. The holder's own lock
// is neither the first nor the last of them. The grace period is so long that a kill after it
// cannot pass as immediate, so the agent must have longTTL.
func startHoldersOfThree(t testing.TB, api, script string) []holder {
	t.Helper()
	var holders []holder
	for i := range stall.Runs {
		n := strconv.Itoa(i)
		h := holder{lock: "b" + n, launched: time.Now()}
		h.process = launchJob(t, api, "lock", "a"+n, h.lock, "c"+n, "--grace", "7s", "--", "sh", "-c", script)
		h.pid = h.number()
		holders = append(holders, h)
	}
	return holders
}

// wantDead checks that the command has not outlived an event, and kills it otherwise.
func (h holder) wantDead(event string) {
	h.t.Helper()
	if runs(h.pid) {
		h.t.Errorf("the command of %s still runs after %s", h.lock, event)
		_ = syscall.Kill(h.pid, syscall.SIGKILL)
	}
}

// wantLost checks that "dmutex lock" reports a loss, and that its command is dead by then.
func (h holder) wantLost() {
	h.t.Helper()
	h.status()
	h.wantDead("dmutex lock has exited")
	h.want(exitLost)
}

// suspend suspends the job, as Ctrl-Z does.
func (h holder) suspend() {
	h.t.Helper()
	h.signal(syscall.SIGTSTP)
	poll.UntilFinal(h.t, patience, "the job is suspended", h.suspended)
}

func (h holder) suspended() bool { return stopped(h.t, h.cmd.Process.Pid) && stopped(h.t, h.pid) }

// force forces the unlock of the holder's lock.
func (h holder) force(api string) {
	h.t.Helper()
	status, _, text := run(h.t, "unlock", "--force", "--yes", h.lock, "--api", api)
	if status != exitOK {
		h.t.Fatalf("unlock --force %s: status %d: %s", h.lock, status, text)
	}
}

// wantKilledByForce checks that the commands are killed immediately after a forced unlock, and that
// each "dmutex lock" reports the loss. The check of the commands is final.
func wantKilledByForce(t testing.TB, holders []holder) {
	t.Helper()
	const atOnce = 2 * time.Second // A busy machine may take this long to kill all commands.
	stall.SleepUntil(atOnce, func() bool { return !slices.ContainsFunc(holders, func(h holder) bool { return runs(h.pid) }) })
	for _, h := range holders {
		h.wantDead("the forced unlock")
	}
	for _, h := range holders {
		h.wantLost()
	}
}

// wantDeadAfterTTL checks that the commands are dead when their leases have expired. The renewals
// must have stopped at the given time.
func wantDeadAfterTTL(t testing.TB, holders []holder, since time.Time) {
	t.Helper()
	time.Sleep(testTTL - crashGrace - time.Since(since))
	stall.Sleep(crashGrace) // SIGKILL is due by now, and has one grace period to take effect.
	for _, h := range holders {
		h.wantDead("its lease has expired")
	}
}

// The command is terminated by the local clock, whether the agent is killed or stopped.
func TestCommandEndsWithoutItsAgent(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "stopped": syscall.SIGSTOP} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				agent, api := startAgent(t, "--dev")
				holders := startHolders(t, api, stall.Runs, stubborn)
				agent.signal(sig)
				failed := time.Now()
				last := holders[len(holders)-1]
				time.Sleep(testTTL / 4)
				if !runs(last.pid) && time.Since(last.launched) < testTTL/2 {
					t.Error("the command was killed early, want a little before the lease's end")
				}
				wantDeadAfterTTL(t, holders, failed)
				for _, h := range holders {
					h.wantLost()
					h.wantMessage("lost " + h.lock)
				}
			})
		})
	}
}

// After kill -9 of "dmutex lock", all descendants of the command are dead before the next caller
// acquires the lock. A draining agent waits for them too.
func TestKilledLockIsReleasedOnlyAfterAllProcessesAreDead(t *testing.T) {
	t.Parallel()
	const child = `sh -c 'trap "" TERM; ` + sleeper + `'`
	for name, test := range map[string]struct {
		script string
		runs   int
	}{
		"command":  {sleeper, 1},
		"stubborn": {stubborn, 1},
		"child":    {child + " & wait", 1},
		// This process outlives SIGTERM, its parent and its group, so it is the hardest case.
		"another group": {"timeout 600 " + child + "; true", stall.Runs},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			agent, api := startAgent(t, "--dev", "--ttl", longTTL)
			var waiters sync.WaitGroup
			for _, h := range startHolders(t, api, test.runs, test.script) {
				waiters.Go(func() { h.killAndSucceed(api) })
				time.Sleep(crashGrace / 4) // Simultaneous kills would stall the machine.
			}
			waiters.Wait()

			holders := startHolders(t, api, test.runs, test.script)
			for _, h := range holders {
				h.signal(syscall.SIGKILL)
			}
			agent.signal(syscall.SIGTERM)
			agent.want(0)
			for _, h := range holders {
				h.wantDead("the agent has released its lock")
			}
		})
	}
}

// killAndSucceed kills "dmutex lock", and checks that its command is dead when the next caller has
// acquired the lock.
func (h holder) killAndSucceed(api string) {
	_ = h.cmd.Process.Kill()
	lease, err := (&option.Agent{Addr: api}).Client().Lock(h.t.Context(), h.lock, client.Options{MaxWait: patience})
	if err != nil {
		h.t.Errorf("the next caller of %s: %v", h.lock, err)
		return
	}
	h.wantDead("the next caller has acquired the lock")
	err = lease.Unlock(h.t.Context())
	if err != nil {
		h.t.Errorf("the next holder of %s: %v", h.lock, err)
	}
}

// The guard kills the command while "dmutex lock" is stopped.
func TestStoppedLockKillsItsCommand(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev")
		holders := startHolders(t, api, stall.Runs, stubborn)
		for _, h := range holders {
			_ = h.cmd.Process.Signal(syscall.SIGSTOP) // After a stall, it may have lost its lock and exited.
		}
		agent.signal(syscall.SIGKILL)
		wantDeadAfterTTL(t, holders, time.Now())
		for _, h := range holders {
			_ = h.cmd.Process.Signal(syscall.SIGCONT)
			h.wantLost()
		}
	})
}

// The dead man's switch spares the guard, which must not keep the lock after the command is gone.
func TestLockIsFreedBesideAStoppedGuard(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev")
	h := startHolders(t, address, 1, sleeper)[0]
	guard, _ := runner.Processes{}.Child(h.cmd.Process.Pid)
	h.signal(syscall.SIGSTOP)
	poll.Until(t, patience, "the guard has stopped", func() bool {
		_ = syscall.Kill(guard, syscall.SIGSTOP)
		return stopped(t, h.cmd.Process.Pid) && stopped(t, guard)
	})
	launch(t, address, "lock", h.lock, "--wait", "10s", "--", "true").want(0)
	h.wantDead("the next holder")
}

// The enclosing switch kills the nested "dmutex lock", whose guard knows no deadline.
func TestStoppedNestedReaderEndsWithTheEnclosingLease(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev")
	p := launchJob(t, address, "lock", "-s", "a", "--", "sh", "-c",
		`echo $$; echo $PPID; exec "$0" lock -s a -- sh -c 'echo $PPID; echo $$; exec sleep 600'`, os.Args[0])
	nested, guards, worker := p.number(), []int{p.number(), p.number()}, p.number()
	for _, pid := range []int{p.cmd.Process.Pid, nested} {
		_ = syscall.Kill(pid, syscall.SIGSTOP)
		poll.Until(t, patience, "the supervisor has stopped", func() bool { return stopped(t, pid) })
	}
	for _, pid := range guards {
		_ = syscall.Kill(pid, syscall.SIGSTOP)
	}
	poll.UntilFinal(t, patience, "the nested command is dead", func() bool { return !runs(worker) })
}

// The loss of any one lock kills the command, without a grace period.
func TestForcedUnlockEndsTheCommand(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	holders := startHoldersOfThree(t, api, stubborn)
	for _, h := range holders {
		h.force(api)
	}
	wantKilledByForce(t, holders)
}

// A suspended job that has lost its lock must be killed. Otherwise a SIGCONT would run it alongside
// the next holder.
func TestForcedUnlockEndsASuspendedJob(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	// A shell that is forking cannot be stopped until its child runs, so the command must not fork.
	holders := startHoldersOfThree(t, api, sleeper)
	for _, h := range holders {
		h.suspend()
		h.force(api)
	}
	wantKilledByForce(t, holders)
}

// An agent without a state directory asks the commands to exit, and its waiters move to the next
// agent.
func TestAgentWithoutStateTerminatesItsCommands(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev", "--ttl", longTTL)
		holders := startHolders(t, api, stall.Runs, sleeper)
		waiter := launch(t, api, "lock", "a", "--", "echo", "ran")
		awaitWaiters(t, api, 1)
		agent.signal(syscall.SIGTERM)
		for _, h := range holders {
			h.wantLost()
			h.wantMessage("shutting down")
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
			if status != exitFailure {
				t.Fatalf("the agent has ended with status %d while a command runs", status)
			}
			// A stall can separate the two signals.
			stall.Timing(t).Fatal("the agent was ended by a signal that came together with the first")
		default:
		}
		agent.signal(syscall.SIGTERM)
		agent.want(exitFailure)
	})
}
