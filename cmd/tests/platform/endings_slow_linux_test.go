//go:build slow

package platform

import (
	"fmt"
	"math/rand/v2"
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
	"github.com/treequorum/dmutex/node/lab/testseed"
	"github.com/treequorum/dmutex/transport/x/async"
)

// endingFrame is a script that leaves a worker, and ends when the worker runs. The worker creates the
// file done after the given time, or when the file finish appears.
const endingFrame = `work() { %s; echo $BASHPID >pid; until [ -e finish ] || ((SECONDS >= %d)); do sleep 0.05; done; : >done; }
[ $# = 0 ] || { work; exit; }
%s
until [ -s pid ]; do sleep 0.01; done
%s
`

const (
	ownStatus = 3 // It stands for status n.
	lingering = 5 * time.Second
)

// These lines leave background work, or a daemon.
var (
	workLaunchers = []string{
		`work &`, `(work &)`, `nohup bash "$0" work &`, `timeout 1h bash "$0" work &`, `set -m; work &`, `: > >(work)`,
		`set -m; (timeout 1h bash "$0" work &) &`,
	}
	daemonLaunchers = []string{`setsid bash "$0" work &`, `setsid --fork bash "$0" work`}
)

// tableRow is a row of the table "The end of a command" in docs/reference/STOPPING.md.
type tableRow struct{ how, left, who, status, result string }

// endingsOfLinux returns the rows that name no other system.
func endingsOfLinux(t *testing.T) (rows []tableRow) {
	page, err := os.ReadFile("../../../docs/reference/STOPPING.md")
	must(t, err)
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) == 5 && !strings.HasPrefix(cells[0], "on ") {
			rows = append(rows, tableRow{cells[0], cells[1], cells[2], cells[3], cells[4]})
		}
	}
	return rows[1:]
}

// endingCase is one way to meet a row.
type endingCase struct {
	tableRow

	isJob, hasWorker, isDaemon, exits bool
	script                            string
	signal                            syscall.Signal // It stands for signal n.
}

func drawEndingCase(row tableRow, rng *rand.Rand) endingCase {
	c := endingCase{tableRow: row, isJob: rng.IntN(3) > 0, signal: pick(rng, syscall.SIGTERM, syscall.SIGHUP)}
	c.hasWorker = !strings.HasPrefix(row.left, "nothing") || strings.Contains(row.left, ", or") && rng.IntN(3) > 0
	c.isDaemon = row.left == "a daemon" || strings.HasPrefix(row.left, "anything") && rng.IntN(3) == 0
	c.exits = !strings.HasSuffix(row.how, "still running") || row.how != "still running" && rng.IntN(3) > 0
	launcher, traps, seconds := pick(rng, workLaunchers...), ":", 600
	switch {
	case !c.hasWorker:
		launcher = `echo 0 >pid`
	case c.isDaemon:
		launcher = pick(rng, daemonLaunchers...)
	}
	if strings.HasSuffix(row.left, "within 5 s") {
		seconds = 2
	}
	if row.left == "anything that outlives the signal" {
		traps = `trap '' TERM HUP`
	}
	end := ": >ready; exit 0"
	switch {
	case !c.exits:
		end = ": >ready; sleep 600"
	case strings.Contains(row.how, "after signal n"):
		end = `trap 'exit 0' TERM HUP; : >ready; while :; do sleep 0.05; done`
	case strings.Contains(row.how, "status n"):
		end = fmt.Sprint(": >ready; exit ", ownStatus)
	case row.how == "signal n":
		end = fmt.Sprintf(": >ready; kill -%d $$", c.signal)
	}
	c.script = fmt.Sprintf(endingFrame, traps, seconds, launcher, end)
	return c
}

func (c *endingCase) flags() (flags []string) {
	for flag, applies := range map[string]bool{
		"--once=ever":                  c.isJob,
		"--leave-background":           strings.Contains(c.how, "--leave-background"),
		"--stop-signal=QUIT":           strings.HasPrefix(c.how, "a server"),
		"--health-cmd=test ! -e ready": c.status == "72",
		"--health-interval=500ms":      c.status == "72",
		"--health-start-period=0s":     c.status == "72",
		"--max-hold=3s":                c.who == "`--max-hold`",
		"--stop-timeout=1s":            strings.HasSuffix(c.left, "outlives the signal"),
	} {
		if applies {
			flags = append(flags, flag)
		}
	}
	slices.Sort(flags)
	return flags
}

func (c *endingCase) wantedStatus(t testing.TB) int {
	text, ofJob, differs := strings.Cut(strings.TrimSuffix(c.status, " for a job"), ", or ")
	if differs && c.isJob {
		text = ofJob
	}
	if status, ok := map[string]int{"n": ownStatus, "128 + n": 128 + int(c.signal)}[text]; ok {
		return status
	}
	status, err := strconv.Atoi(text)
	must(t, err)
	return status
}

// endingRun is a script under a lock, in a directory of its own.
type endingRun struct {
	*fleet.Process

	dir     string
	worker  int
	readyAt time.Time
}

func (c *endingCase) start(t testing.TB, f *fleet.Fleet, cmd *exec.Cmd) *endingRun {
	r := &endingRun{dir: t.TempDir()}
	// The script closes its streams, which would otherwise delay the end of the process.
	must(t, os.WriteFile(filepath.Join(r.dir, "job.sh"), []byte("exec >/dev/null 2>&1\n"+c.script), 0o600))
	cmd.Dir, cmd.SysProcAttr = r.dir, &syscall.SysProcAttr{Setsid: true}
	r.Process = start(t, f, cmd)
	t.Cleanup(func() {
		r.finish(t)
		poll.UntilFinal(t, patience, "the worker exits", func() bool { return !r.works() })
	})
	poll.Until(t, patience, "the script is ready", func() bool { return r.has("ready") })
	r.readyAt = time.Now()
	text, _ := os.ReadFile(filepath.Join(r.dir, "pid"))
	r.worker, _ = strconv.Atoi(strings.TrimSpace(string(text)))
	return r
}

func (r *endingRun) has(file string) bool {
	_, err := os.Stat(filepath.Join(r.dir, file))
	return err == nil
}

func (r *endingRun) finish(t testing.TB) {
	must(t, os.WriteFile(filepath.Join(r.dir, "finish"), nil, 0o600))
}

func (r *endingRun) works() bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/cwd", r.worker)) // A zombie has none.
	return err == nil
}

// stop does what the row says about who stops the work.
func (c *endingCase) stop(t testing.TB, f *fleet.Fleet, r *endingRun, pause time.Duration) {
	stall.Sleep(pause)
	switch {
	case c.who == "`dmutex unlock`":
		start(t, f, f.On("n1", "unlock", "job"))
	case strings.Contains(c.who, "--force"):
		start(t, f, f.On("n1", "unlock", "job", "--force", "--yes"))
	case c.who == "a stop of the agent":
		must(t, f.StopForGood(t.Context(), "n1"))
		must(t, f.Start(t.Context(), "n1"))
		f.MustBeReady(t)
	case strings.Contains(c.who+c.how, "signal n to"):
		must(t, r.Signal(c.signal))
	case strings.HasSuffix(c.who, "until it exits"):
		if stall.Sleep(time.Second); async.IsClosed(r.Done()) {
			t.Error("the lock was released beside the background work")
		}
		r.finish(t)
	}
}

func (c *endingCase) play(t testing.TB, pause time.Duration) {
	t.Logf("%+v, with the flags %q and a pause of %v:\n%s", c.tableRow, c.flags(), pause, c.script)
	f := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(1)})
	r := c.start(t, f, f.On("n1", slices.Concat([]string{"lock", "job"}, c.flags(), []string{"--", "bash", "job.sh"})...))
	c.stop(t, f, r, pause)
	got := exitStatus(t, r.Process)
	if got < 0 { // The program has passed the signal on to itself, which a shell reports like this.
		got = 128 + int(c.signal)
	}
	if want := c.wantedStatus(t); got != want {
		fleet.Reporter(t, got).Fatalf("got the exit status %d, want %d", got, want)
	}
	took := time.Since(r.readyAt)
	runsOn := strings.HasSuffix(c.who, "without the lock")
	finishes := c.hasWorker && strings.HasPrefix(c.who, "nobody") && !runsOn
	if r.works() != runsOn || r.has("done") != finishes {
		stall.Timing(t).Errorf("the worker still runs: %v, and has finished: %v", r.works(), r.has("done"))
	}
	if late := took > lingering-time.Second; strings.HasSuffix(c.who, "at once") && late || strings.HasSuffix(c.who, "5 s") && !late {
		stall.Timing(t).Errorf("the worker was stopped after %v", took)
	}
	if job, err := f.Client("n1").Job(t.Context(), "job"); c.isJob && string(job.State) != c.result {
		stall.Timing(t).Errorf("the job's result is %q, want %q: %v", job.State, c.result, err)
	}
	if strings.HasPrefix(c.who, "nobody") && !c.isDaemon && !strings.Contains(c.how, "signal n") {
		c.compareWithFlock(t, f, runsOn)
	}
}

// compareWithFlock checks that flock has the same exit status, and keeps its lock in the same cases. It would
// also keep it for a daemon.
func (c *endingCase) compareWithFlock(t testing.TB, f *fleet.Fleet, runsOn bool) {
	args := []string{"file", "bash", "job.sh"}
	if runsOn {
		args = slices.Insert(args, 0, "-o")
	}
	r := c.start(t, f, exec.Command("flock", args...))
	status := exitStatus(t, r.Process)
	isHeld := exec.Command("flock", "-n", filepath.Join(r.dir, "file"), "true").Run() != nil
	if status != c.wantedStatus(t) || isHeld != (c.hasWorker && !runsOn) {
		stall.Timing(t).Errorf("flock has exited with %d, and its lock is held: %v", status, isHeld)
	}
}

// Each round draws a script for one row of the table, and there is at least one round for each row.
func TestRandomScriptsEndAsDocumented(t *testing.T) {
	const lanes = 8
	needUtilities(t)
	loadHost(t)
	rows, firstSeed := endingsOfLinux(t), testseed.New(t)
	inLanes(lanes, max(*rounds, len(rows)), func(i int) {
		seed := firstSeed + uint64(i)
		rng := rand.New(rand.NewPCG(seed, 1))
		c := drawEndingCase(rows[seed%uint64(len(rows))], rng)
		pause := pick(rng, 0, 100*time.Millisecond, time.Second) // The supervisor first looks for work after 0.2 s.
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { stall.Try(t, func(t testing.TB) { c.play(t, pause) }) }) {
			t.Errorf("seed %d failed; replay it with: TEST_SEED=%[1]d go test -tags slow ./cmd/tests/platform "+
				"-run EndAsDocumented/%[1]d", seed)
		}
	})
}
