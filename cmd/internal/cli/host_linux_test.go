//go:build slow && !race

package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// These tests take away what "dmutex lock" and the agent need from the kernel.
// docs/understanding/SUPERVISION.md has the list. The race detector needs memory and /proc itself.

// A restriction is a line of shell code that executes its arguments, "$@", on a restricted host.
type restriction string

func limited(option string) restriction { return restriction("exec prlimit --" + option + ` "$@"`) }

// limitedMemory also fixes the memory that the C library takes for each thread.
func limitedMemory(resource string, mebibytes int) restriction {
	return "export MALLOC_ARENA_MAX=1; ulimit -s 8192; " + limited(fmt.Sprint(resource, "=", mebibytes<<20))
}

func denying(call string) restriction { return injecting(call, "error=EPERM") }

// injecting applies a fault, in the syntax of strace, to a system call.
func injecting(call, fault string) restriction {
	return restriction(fmt.Sprintf(`exec strace -Df -o /dev/null -e trace=%[1]s -e inject=%[1]s:%s "$@"`, call, fault))
}

// afterMount runs the mount command in a new mount namespace, and then applies r.
func afterMount(mount string, r restriction) restriction {
	return restriction(fmt.Sprintf(`exec unshare --mount sh -c 'mount %s && %s' sh "$@"`, mount, r))
}

func inCgroup(dir string) restriction {
	return restriction("echo $$ >" + dir + `/cgroup.procs; exec "$@"`)
}

const (
	unrestricted restriction = `exec "$@"`
	foreignProc  restriction = `exec unshare --pid --kill-child "$@"`
	// asOtherUser runs the program as a user without other processes. That user may be unable to
	// reach the test binary by its path, and needs a temporary directory. Use it only with
	// afterMount.
	asOtherUser restriction = `exec 9<"$1"; shift; mount -t tmpfs tmpfs /tmp; export TMPDIR=/tmp; ` +
		`exec setpriv --reuid=$((3000000+$$)) --regid=65534 --clear-groups /proc/self/fd/9 "$@"`
)

// launch starts the program under the restriction.
func (r restriction) launch(t testing.TB, api string, args ...string) *process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return launchCommand(t, api, exec.Command("sh", append([]string{"-c", string(r), "sh", exe}, args...)...))
}

// needsHost skips the test unless it can apply all restrictions.
func needsHost(t *testing.T) {
	t.Helper()
	const try = "strace -o /dev/null unshare --mount --pid --fork --mount-proc prlimit setpriv true"
	if text, err := exec.Command("sh", "-c", try).CombinedOutput(); err != nil {
		t.Skipf("this test needs root privileges, strace and util-linux: %v: %s", err, text)
	}
}

// newCgroup returns the directory of a new cgroup with a controller.
//
//nolint:usetesting // a cgroup cannot be in the temporary directory
func newCgroup(t testing.TB, controller string) string {
	t.Helper()
	dir, err := os.MkdirTemp("/sys/fs/cgroup/"+controller, "dmutex-test")
	if err != nil { // This may be version 2, which has one hierarchy.
		dir, err = os.MkdirTemp("/sys/fs/cgroup", "dmutex-test")
	}
	if err != nil {
		t.Skipf("this test needs to create a cgroup: %v", err)
	}
	t.Cleanup(func() { poll.Until(t, patience, "the cgroup is empty", func() bool { return os.Remove(dir) == nil }) })
	if files, _ := filepath.Glob(dir + "/" + controller + ".*max*"); len(files) == 0 {
		t.Skipf("this test needs the cgroup controller %s", controller)
	}
	return dir
}

// setLimit writes a limit to those of the files that the cgroup has.
func setLimit(t testing.TB, dir string, limit int, files ...string) {
	t.Helper()
	for _, name := range files {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); err != nil {
			continue
		}
		if err := os.WriteFile(path, []byte(strconv.Itoa(limit)), 0); err != nil {
			t.Fatal(err)
		}
	}
}

// wantOneLine checks that standard error consists of one line with the text, followed by rest.
func (p *process) wantOneLine(text, rest string) {
	p.t.Helper()
	first, after, _ := strings.Cut(p.stderr.String(), "\n")
	if !strings.HasPrefix(first, "dmutex: ") || !strings.Contains(first, text) || after != rest {
		p.t.Errorf("got %q, want one message about %q, followed by %q", p.stderr.String(), text, rest)
	}
}

// startsAsAgent waits until the agent has started or exited, and reports whether it has started.
func (p *process) startsAsAgent() bool {
	p.t.Helper()
	started := func() bool { return strings.Contains(p.stderr.String(), "agent started") }
	poll.Until(p.t, patience, "the agent starts or exits", func() bool { return started() || len(p.exit) > 0 })
	return started()
}

type outcome int

const (
	works outcome = iota // The program has nothing to report.
	warns
	fails
)

func TestRestrictedHostCausesAWarningOrAnError(t *testing.T) {
	needsHost(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for i, test := range []struct {
		restriction restriction
		lock, agent outcome
		message     string
	}{
		{unrestricted, works, works, ""},
		{limited("sigpending=0"), warns, works, "ulimit -i"},
		{denying("timer_create"), warns, works, "timer_create: operation not permitted: allow"},
		{denying("timer_settime"), warns, works, "timer_settime"},
		{injecting("timer_create", "signal=KILL"), fails, works, "lock-deadman was killed"},
		{injecting("timer_settime", "signal=KILL:when=1"), fails, works, "lock-deadman was killed"},
		{injecting("timer_settime", "signal=KILL:when=2"), fails, works, "lock-deadman was killed"},
		{denying("clock_gettime"), fails, fails, "clock_gettime"},
		{afterMount("--make-private /", "prlimit --nproc=11 --pid $$; "+asOtherUser), fails, fails, "ulimit -u"},
		{limited("nofile=12"), fails, fails, "ulimit -n"},
		{denying("socketpair"), fails, works, "socketpair"},
		{denying("pipe2"), fails, works, "pipe2"},
		{denying("prctl"), fails, works, "prctl"},
		{denying("kill"), fails, fails, "kill"},
		{denying("setpgid"), fails, works, "setpgid"},
		{denying("wait4"), fails, works, "wait4"},
		{denying("ppoll"), fails, works, "ppoll"},
		{denying("sendmsg"), fails, works, "sendmsg"},
		{denying("recvmsg"), fails, works, "recvmsg"},
		{denying("pidfd_open"), works, works, ""},
		{denying("flock"), works, warns, "cannot be locked"},
		{denying("statx"), works, warns, "no birth times"},
		{afterMount("-t tmpfs tmpfs /proc", unrestricted), fails, warns, "/proc is not mounted"},
		{foreignProc, fails, warns, "another PID namespace"},
		{afterMount("-t proc -o hidepid=1 proc /proc", asOtherUser), warns, warns, "hidepid"},
		{afterMount("-t proc -o hidepid=2 proc /proc", asOtherUser), warns, warns, "hidepid"},
		{afterMount("-t proc -o subset=pid proc /proc", unrestricted), warns, warns, "subset=pid"},
	} {
		t.Run(fmt.Sprint(i, " lock ", test.message), func(t *testing.T) {
			p := test.restriction.launch(t, api, "lock", strconv.Itoa(i), "--", "sh", "-c", "echo ran >&2")
			switch test.lock {
			case works:
				if p.want(0); p.stderr.String() != "ran\n" {
					t.Errorf("got %q, want only the output of the command", p.stderr.String())
				}
			case warns:
				p.want(0)
				p.wantOneLine(test.message, "ran\n")
			case fails:
				p.want(exitCannotRun)
				p.wantOneLine(test.message, "")
			}
		})
		t.Run(fmt.Sprint(i, " agent ", test.message), func(t *testing.T) {
			p := test.restriction.launch(t, "", "agent", "--dev", "--api", "127.0.0.1:0", "--log-format", "json")
			if started := p.startsAsAgent(); started == (test.agent == fails) {
				t.Fatalf("the agent has started: %v", started)
			}
			switch test.agent {
			case works:
				if n := strings.Count(p.stderr.String(), `"level":"warning"`); n != 1 {
					t.Errorf("got %d warnings, want only the one about --dev", n)
				}
			case warns:
				poll.Until(t, patience, "the agent warns", func() bool { return strings.Contains(p.stderr.String(), test.message) })
			case fails:
				p.want(exitFailure)
				p.wantOneLine(test.message, "")
			}
		})
	}
}

func TestStatusShowsWhatTheFileSystemLacks(t *testing.T) {
	needsHost(t)
	t.Parallel()
	for call, want := range map[string]string{"statx": "no birth times", "flock": "cannot be locked"} {
		socket := filepath.Join(t.TempDir(), "api.sock")
		denying(call).launch(t, "", "agent", "--dev", "--api", socket)
		poll.Until(t, patience, "the status warns", func() bool {
			_, out, _ := run(t, "status", "--api", socket)
			return strings.Contains(strings.Join(strings.Fields(out), " "), want)
		})
	}
}

func TestSwitchThatFiresAtItsStartIsALoss(t *testing.T) {
	needsHost(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", "2s")
	p := injecting("timer_settime", "delay_exit=3s:when=2").launch(t, api, "lock", "job", "--", "true")
	poll.Until(t, patience, "the lock is requested again", func() bool {
		return strings.Contains(p.stderr.String(), "so asking again")
	})
}

// Each value of a limit either suffices or causes an error, from the lowest value at which the Go
// runtime can start a program.
func TestNoLimitCausesACrash(t *testing.T) {
	needsHost(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, test := range []struct {
		message    string
		from, step int
		restrict   func(t *testing.T, limit int) restriction
	}{
		{"pids.max", 9, 1, func(t *testing.T, limit int) restriction {
			dir := newCgroup(t, "pids")
			setLimit(t, dir, limit, "pids.max")
			return inCgroup(dir)
		}},
		{"ulimit -n", 9, 1, func(_ *testing.T, limit int) restriction { return limited(fmt.Sprint("nofile=", limit)) }},
		{"ulimit -d", 144, 8, func(_ *testing.T, limit int) restriction { return limitedMemory("data", limit) }},
		{"ulimit -v", 1392, 16, func(_ *testing.T, limit int) restriction { return limitedMemory("as", limit) }},
	} {
		for _, args := range [][]string{{"lock", "a", "--", "true"}, {"agent", "--dev", "--api", "127.0.0.1:0"}} {
			for limit, refused := test.from, true; refused; limit += test.step {
				refused = false
				t.Run(fmt.Sprint(args[0], " ", test.message, " ", limit), func(t *testing.T) {
					p := test.restrict(t, limit).launch(t, api, args...)
					if p.startsAsAgent() {
						p.signal(syscall.SIGTERM)
					}
					if p.status() != 0 {
						p.wantOneLine(test.message, "")
						refused = !t.Failed()
					}
				})
			}
		}
	}
}

// startRestrictedHolders is like startHolders, under a restriction.
func startRestrictedHolders(t testing.TB, r restriction, api string, n int, script string) []holder {
	t.Helper()
	var holders []holder
	for i := range n {
		h := holder{lock: strings.Repeat("a", i+1)}
		h.process = r.launch(t, api, "lock", h.lock, "--grace", crashGrace.String(), "--", "sh", "-c", script)
		h.pid = h.number()
		holders = append(holders, h)
	}
	return holders
}

// The limit is lowered below the number of running tasks. That is worse than a job that uses up
// the limit, because no process that exits makes room.
func TestCommandEndsInTimeWhenNoThreadCanStart(t *testing.T) {
	t.Parallel()
	for name, stopLock := range map[string]bool{"by dmutex lock": false, "by the guard": true} {
		t.Run(name, func(t *testing.T) {
			stall.Try(t, func(t testing.TB) {
				dir := newCgroup(t, "pids")
				address := freeport.Addrs(t, 1)[0]
				agent := inCgroup(dir).launch(t, "", "agent", "--dev", "--api", address, "--ttl", testTTL.String())
				agent.startsAsAgent()
				holders := startRestrictedHolders(t, inCgroup(dir), address, stall.Runs, stubborn)
				setLimit(t, dir, 1, "pids.max")
				for _, h := range holders {
					h.signal(syscall.SIGWINCH)
				}
				launch(t, address, "lock", "b", "--once", "ever", "--", "true").want(0)
				for _, h := range holders {
					if stopLock {
						h.signal(syscall.SIGSTOP)
					}
				}
				agent.signal(syscall.SIGKILL)
				wantDeadAfterTTL(t, holders, time.Now())
				agent.want(-int(syscall.SIGKILL))
				for _, h := range holders {
					_ = h.cmd.Process.Signal(syscall.SIGCONT)
					h.wantLost()
					h.wantOneLine("lost "+h.lock, "")
				}
				if events, _ := os.ReadFile(dir + "/pids.events"); !strings.HasPrefix(string(events), "max 0\n") {
					t.Errorf("pids.events is %q, want no attempt to start a thread", events)
				}
			})
		})
	}
}

// Without the timer, the other half of the dead man's switch still works.
func TestKernelKillsTheGroupOfADeadGuardWithoutATimer(t *testing.T) {
	needsHost(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	h := startRestrictedHolders(t, limited("sigpending=0"), api, 1, "sleep 600 & echo $!; echo $PPID; wait")[0]
	guard := h.number()
	h.signal(syscall.SIGSTOP)
	poll.Until(t, patience, "dmutex lock has stopped", func() bool { return stopped(t, h.cmd.Process.Pid) })
	_ = syscall.Kill(guard, syscall.SIGKILL)
	stall.SleepUntil(2*time.Second, func() bool { return !runs(h.pid) })
	h.wantDead("the death of its guard")
}

func TestCommandThatRunsOutOfMemoryIsReported(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	dir := newCgroup(t, "memory")
	setLimit(t, dir, 200<<20, "memory.max", "memory.limit_in_bytes", "memory.memsw.limit_in_bytes")
	setLimit(t, dir, 0, "memory.swap.max")
	h := startRestrictedHolders(t, inCgroup(dir), api, 1, "setsid sleep 600 & echo $!; exec tail /dev/zero")[0]
	h.want(exitSignal + int(syscall.SIGKILL))
	h.wantDead("dmutex lock has exited")
}

// If /proc cannot be read, a process that has left the group must not count as dead.
func TestLockIsKeptForProcessesThatCannotBeSeen(t *testing.T) {
	needsHost(t)
	t.Parallel()
	for name, blind := range map[string]string{
		"no descriptors": "prlimit --nofile=0 --pid $PPID; prlimit --nofile=0 --pid $(cut -d' ' -f4 /proc/$PPID/stat)",
		"no /proc":       "mount -t tmpfs tmpfs /proc",
	} {
		t.Run(name, func(t *testing.T) {
			_, api := startAgent(t, "--dev", "--ttl", longTTL)
			script := blind + `; setsid sh -c 'echo $$; exec sleep 600' & read line; kill -9 $$`
			h := startRestrictedHolders(t, afterMount("--make-private /", unrestricted), api, 1, script)[0]
			_ = h.stdin.Close()
			poll.Until(t, patience, "dmutex lock warns", func() bool { return strings.Contains(h.stderr.String(), "cannot read /proc") })
			launch(t, api, "lock", h.lock, "--try", "--", "true").want(exitBusy)
			_ = syscall.Kill(h.pid, syscall.SIGKILL)
			h.want(exitSignal + int(syscall.SIGKILL))
		})
	}
}

func TestCheckFailsWithoutACrashWhenNoProcessCanStart(t *testing.T) {
	needsHost(t)
	t.Parallel()
	dir := newCgroup(t, "pids")
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	p := inCgroup(dir).launch(t, address, "lock", "a", "--health-cmd", "true", "--health-interval", "500ms", "--", "sh", "-c", "echo in; read x")
	p.wantLine("in")
	setLimit(t, dir, 1, "pids.max")
	p.want(exitUnhealthy)
	p.wantMessage("cannot start the check")
}
