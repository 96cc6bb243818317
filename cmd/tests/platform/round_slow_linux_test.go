//go:build slow

package platform

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	memberTTL = 1500 * time.Millisecond
	// handoffLimit is how long after the last step the next holder must have started.
	handoffLimit = 20 * time.Second
	// reactionTime is how long a process that was paused may need to kill the command.
	reactionTime = 250 * time.Millisecond
	// watchTime is how long a round watches for writes that must not happen.
	watchTime = 150 * time.Millisecond
)

// These lines of the log divide the writes of the workers.
const (
	nextHolderLine = "next holder"
	forceDoneLine  = "a forced unlock has had time to kill"
)

// round is one run of a scenario, on agents of its own.
type round struct {
	scenario

	t     testing.TB
	fleet *fleet.Fleet
	self  string // The test binary, which is also the dmutex program.
	// dir is the working directory of the holder and its descendants, and of no other process.
	dir                         string
	input                       io.WriteCloser // The standard input of the script.
	lock, guard, command, agent int            // Process IDs.
	lease                       string

	began  time.Time
	pauses map[int]int // How many pauses of each process are in effect.
	killed map[int]bool
	// unsupervisedAt is when "dmutex lock" and the guard were last seen both paused or killed.
	unsupervisedAt time.Time
	nextHolderAt   time.Time
	exitedByItself bool
	forced         bool
}

// write is a line of the log that a process of the command wrote after the next holder had started.
type write struct {
	name      string
	inGroup   bool // The process was in the command's process group.
	isDaemon  bool // The process had left the session of "dmutex lock".
	forceDone bool // The write follows forceDoneLine.
}

// exception is a documented case in which a process may run beside the next holder.
type exception struct {
	name    string
	applies func(*round, write) bool
}

// exceptions are those of "Platforms" and "Exceptions" in docs/understanding/GUARANTEES.md.
var exceptions = []exception{
	{"a daemon of a command that succeeded", func(r *round, w write) bool { return r.exitedByItself && w.isDaemon }},
	{"a forced unlock does not wait", func(r *round, w write) bool { return r.forced && !w.forceDone }},
	{"outside the group, with dmutex lock and its guard both killed or paused", func(r *round, w write) bool {
		return !w.inGroup && r.nextHolderAt.Sub(r.unsupervisedAt) < reactionTime
	}},
}

// play runs a scenario, and returns the names of the exceptions that it needed.
func (s scenario) play(t testing.TB) []string {
	t.Log(s)
	self, err := os.Executable()
	must(t, err)
	agents := startAgents(t, s, self)
	r := &round{scenario: s, t: t, fleet: agents, self: self, pauses: make(map[int]int), killed: make(map[int]bool)}
	r.findAgent()
	r.startHolder()
	r.startNextHolder()
	r.began = time.Now()
	fmt.Fprintln(r.input)
	var previous time.Duration
	for _, step := range s.steps {
		stall.SleepUntil(step.at-previous, r.nextHolderStarted) // A stall must not shorten the next gap.
		previous = step.at
		if s.exact && !r.working() {
			stall.Timing(t).Errorf("the script ended before the step %q", step.name)
		}
		if r.nextHolderStarted() {
			break
		}
		r.noteSupervision()
		r.logf("%s", step.name)
		step.do(r)
	}
	r.awaitNextHolder()
	r.watch()
	return r.check()
}

func (r *round) logf(format string, args ...any) {
	r.t.Helper()
	r.t.Logf("%6v %s", time.Since(r.began).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

func (r *round) path(name string) string { return filepath.Join(r.dir, name) }

// startAgents starts the member n1, at which the next holder waits, and the client c1, which is the
// agent of the holder.
func startAgents(t testing.TB, s scenario, self string) *fleet.Fleet {
	programs := make(map[string][]string)
	if s.remote {
		programs["c1"] = append(inPIDNamespace(t), self)
	}
	flags := map[string][]string{"c1": {"--client", "--state", ""}}
	f := fleet.StartForTest(t, fleet.Config{
		Members: []string{"n1"}, Others: []string{"c1"}, Env: []string{"DMUTEX_TTL=" + memberTTL.String()},
		ProgramOn: func(name string) []string { return programs[name] },
		Flags:     func(name string) []string { return flags[name] },
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := f.Start(ctx, "c1"); err != nil {
		stall.Timing(t).Fatal(err)
	}
	must(t, f.AwaitReady(ctx, "c1"))
	return f
}

// findAgent records the process ID of the holder's agent.
func (r *round) findAgent() {
	agent, err := r.fleet.Agent("c1")
	must(r.t, err)
	r.agent = agent.PID()
	if r.remote {
		r.agent, _ = runner.Processes{}.Child(agent.PID())
	}
	if r.agent <= 0 {
		r.t.Fatal("the process of the agent was not found")
	}
}

// inPIDNamespace returns a command that runs its arguments as in a container, or skips the test.
func inPIDNamespace(t testing.TB) []string {
	line := []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if os.Geteuid() != 0 {
		line = append(line, "--map-root-user")
	}
	if out, err := exec.Command(line[0], append(line[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("a remote agent needs unshare, and root or user namespaces: %v: %s", err, out)
	}
	return line
}

// startHolder returns when the script waits for its first line of input.
func (r *round) startHolder() {
	var err error
	r.dir, err = filepath.EvalSymlinks(r.t.TempDir())
	must(r.t, err)
	must(r.t, syscall.Mkfifo(r.path("fifo"), 0o600))
	must(r.t, os.WriteFile(r.path("job.sh"), fmt.Appendf(nil, scriptFrame, r.script), 0o600))
	// Fleet.On would start the holder in a PID namespace too.
	cmd := r.fleet.Command(slices.Concat([]string{"lock", "job"}, r.flags(), []string{"--", "bash", "job.sh"})...)
	cmd.Dir = r.dir
	cmd.Env = append(cmd.Env, "DMUTEX_API="+r.fleet.API("c1"), "PROGRAM="+r.self)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // The script must not find a terminal.
	input, output, err := os.Pipe()
	must(r.t, err)
	defer input.Close()
	r.t.Cleanup(func() { output.Close() })
	cmd.Stdin, r.input = input, output
	holder := start(r.t, r.fleet, cmd)
	r.lock = holder.PID()
	r.t.Cleanup(func() { r.killAll(holder) })

	var text []byte
	poll.Until(r.t, patience, "the script starts", func() bool {
		text, _ = os.ReadFile(r.path("started"))
		return slices.Contains(text, '\n') || async.IsClosed(holder.Done())
	})
	var leases string
	if _, err := fmt.Sscan(string(text), &r.command, &r.guard, &leases); err != nil {
		stall.Timing(r.t).Fatal("the lease ended before the script started")
	}
	var byName map[string]struct{ ID string }
	must(r.t, json.Unmarshal([]byte(leases), &byName))
	r.lease = byName["job"].ID
}

// killAll ends the holder and all its descendants. They share its standard error.
func (r *round) killAll(holder *fleet.Process) {
	poll.UntilFinal(r.t, patience, "all processes of the round have ended", func() bool {
		left := r.processes()
		for _, p := range left {
			_ = syscall.Kill(-p.group, syscall.SIGKILL)
		}
		return len(left) == 0 && async.IsClosed(holder.Done())
	})
}

func (r *round) startNextHolder() {
	const script = `echo "$1" >>"$0/log"; printf '%100s' | tr ' ' '\n' 1<>"$0/fifo"; : >"$0/next"`
	next := start(r.t, r.fleet, r.fleet.On("n1", "lock", "job", "--", "sh", "-c", script, r.dir, nextHolderLine))
	awaitWaiter(r.t, r.fleet, "n1", next)
}

func (r *round) nextHolderStarted() bool {
	info, err := os.Stat(r.path("next"))
	if err == nil {
		r.nextHolderAt = info.ModTime()
	}
	return err == nil
}

// awaitNextHolder fails if the next holder does not start. Pauses stay in effect meanwhile, unless
// an agent that sees the command keeps the lock because no process can kill the command.
func (r *round) awaitNextHolder() {
	stall.SleepUntil(2*memberTTL, r.nextHolderStarted)
	if r.noteSupervision() && !r.remote && !r.nextHolderStarted() {
		r.logf("the agent keeps the lock, so all pauses end")
		r.continueAll()
	}
	stall.SleepUntil(handoffLimit, func() bool {
		r.endBackgroundWork()
		return r.nextHolderStarted()
	})
	if !r.nextHolderStarted() {
		r.t.Fatalf("the next holder did not start; these processes are left: %+v", r.processes())
	}
	r.noteSupervision()
	r.logf("the next holder has started")
}

// endBackgroundWork kills what a script that has succeeded has left in its session, and so keeps the lock.
func (r *round) endBackgroundWork() {
	if !r.exitedByItself {
		return
	}
	for _, p := range r.processes() {
		if p.session == r.lock && !p.dmutex {
			_ = syscall.Kill(p.pid, syscall.SIGKILL)
		}
	}
}

// watch gives the processes that are left a chance to write, before and after all pauses end.
func (r *round) watch() {
	if r.forced { // If "dmutex lock" is paused, the guard acts only at the deadline.
		stall.SleepUntil(2*memberTTL, func() bool { return !r.working() })
		log, err := os.OpenFile(r.path("log"), os.O_WRONLY|os.O_APPEND, 0)
		must(r.t, err)
		defer log.Close()
		fmt.Fprintln(log, forceDoneLine)
	}
	stall.Sleep(watchTime)
	r.continueAll()
	stall.Sleep(watchTime)
}

// check fails for each write beside the next holder to which no exception applies. It returns the
// names of the exceptions that have applied. All processes append to one file, so the order of the
// writes depends on no clock.
func (r *round) check() []string {
	log, err := os.ReadFile(r.path("log"))
	must(r.t, err)
	before, after, found := strings.Cut(string(log), nextHolderLine+"\n")
	if !found {
		r.t.Fatal("the log does not show the start of the next holder")
	}
	needed := make(map[string]bool)
	overlaps := make(map[write]int)
	var w write
	for line := range strings.Lines(after) {
		var group, session int
		if _, err := fmt.Sscanf(line, "write %d %d %s\n", &group, &session, &w.name); err != nil {
			w.forceDone = w.forceDone || line == forceDoneLine+"\n"
			continue
		}
		w.inGroup, w.isDaemon = group == r.command, session != r.lock
		if i := slices.IndexFunc(exceptions, func(e exception) bool { return e.applies(r, w) }); i >= 0 {
			needed[exceptions[i].name] = true
		} else {
			overlaps[w]++
		}
	}
	for w, n := range overlaps {
		r.t.Errorf("%d writes beside the next holder: %+v", n, w)
	}
	names := slices.Sorted(maps.Keys(needed))
	r.t.Logf("%d writes before the next holder; exceptions: %q", strings.Count(before, "\n"), names)
	return names
}

// noteSupervision reports whether "dmutex lock" and the guard are both killed or paused by the
// test. A process does not count if it has died for another reason, or has been continued.
func (r *round) noteSupervision() (unsupervised bool) {
	disabled := func(pid int) bool {
		p, _ := r.process(pid)
		return r.killed[pid] || (r.pauses[pid] > 0 && p.state == "T")
	}
	unsupervised = disabled(r.lock) && disabled(r.guard)
	if unsupervised {
		r.unsupervisedAt = time.Now()
	}
	return unsupervised
}

// signal sends a signal to a process, or to the group -pid. Pauses of one process may overlap, and
// SIGCONT is sent only at the end of the last one.
func (r *round) signal(pid int, sig syscall.Signal) {
	switch sig {
	case syscall.SIGKILL:
		r.killed[pid] = true
	case syscall.SIGSTOP:
		r.pauses[pid]++
	case syscall.SIGCONT:
		if r.pauses[pid] == 0 {
			return
		}
		if r.pauses[pid]--; r.pauses[pid] > 0 {
			return
		}
	}
	_ = syscall.Kill(pid, sig) // The process may have exited.
}

func (r *round) continueAll() {
	for _, pid := range everyDmutexProcess.find(r) {
		r.pauses[pid] = min(r.pauses[pid], 1)
		r.signal(pid, syscall.SIGCONT)
	}
}

// process is the holder or one of its descendants.
type process struct {
	pid, parent, group, session int
	name, state                 string
	dmutex                      bool // It runs the dmutex program.
}

// process returns the process with an ID, if it is alive and belongs to the round.
func (r *round) process(pid int) (process, bool) {
	dir := "/proc/" + strconv.Itoa(pid)
	if cwd, _ := os.Readlink(dir + "/cwd"); cwd != r.dir {
		return process{}, false
	}
	program, _ := os.Readlink(dir + "/exe")
	stat, _ := os.ReadFile(dir + "/stat")
	p := process{dmutex: program == r.self}
	_, err := fmt.Sscan(string(stat), &p.pid, &p.name, &p.state, &p.parent, &p.group, &p.session)
	return p, err == nil && p.group > 1
}

// processes finds the processes of the round without the code that is being tested.
func (r *round) processes() (found []process) {
	entries, err := os.ReadDir("/proc")
	must(r.t, err)
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if p, ok := r.process(pid); ok {
				found = append(found, p)
			}
		}
	}
	return found
}

// working reports whether a process of the script is alive.
func (r *round) working() bool {
	return slices.ContainsFunc(r.processes(), func(p process) bool { return !p.dmutex })
}
