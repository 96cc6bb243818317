//go:build slow

package platform

import (
	"bufio"
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

var (
	rounds        = flag.Int("rounds", stall.Runs, "the number of rounds of TestRandomScripts and TestCrowdedHost")
	busyLoops     = flag.Int("busy-loops", 0, "run this many busy loops beside those rounds")
	idleProcesses = flag.Int("idle-processes", 0, "run this many idle processes beside those rounds")
)

// These scripts have one worker.
const (
	trappedScript  = `main() { trap 'exit 1' $stops; { trap 'left=8' $stops; work slow; } & wait; }`
	stubbornScript = `main() { { trap '' $stops; work stubborn; } & cat; }`
	// timeout puts its command into a new process group.
	escapingScript = `escaped() { trap '' $stops; work escaped; }; main() { timeout 60 bash "$0" escaped & cat; }`
	daemonScript   = `daemon() { work daemon; }; main() { setsid bash "$0" daemon & cat; }`
)

// These are the times of the steps of fixed scenarios. A forwarded signal arrives between them.
const (
	first  = 300 * time.Millisecond
	second = 800 * time.Millisecond
)

// fixed returns a scenario with a remote agent, which cannot make up for a mistake of dmutex lock.
func fixed(script string, steps ...step) scenario {
	return scenario{script: script, ttl: memberTTL, stopTimeout: 2 * time.Second, remote: true, steps: steps, exact: true}
}

// TestRandomScripts runs random shell scripts under "dmutex lock", while the supervising processes
// are killed, paused and continued. The script's workers and the next holder append to one file. A
// round fails if the next holder never starts, or if a worker writes after that start. The test
// allows three exceptions, which docs/understanding/GUARANTEES.md admits:
//
//   - The worker is a daemon, and the command has succeeded without a request to stop.
//   - A forced unlock is less than 3 s old.
//   - The worker has left the process group, and "dmutex lock" and its guard are both killed or
//     paused. This exception lasts until 250 ms after the pause.
func TestRandomScripts(t *testing.T) {
	const lanes = 8
	needUtilities(t)
	loadHost(t)
	firstSeed := testseed.New(t)
	inLanes(lanes, *rounds, func(i int) {
		seed := firstSeed + uint64(i)
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { drawScenario(seed).test(t) }) {
			t.Errorf("seed %d failed; replay it with: TEST_SEED=%[1]d go test -tags slow ./cmd/tests/platform "+
				"-run TestRandomScripts -rounds 1 -busy-loops %d -idle-processes %d -count 5", seed, *busyLoops, *idleProcesses)
		}
	})
}

// The script traps a request to stop and exits, while its worker needs time to finish.
func TestWorkerOfATrappingScriptEndsBeforeTheRelease(t *testing.T) {
	local := fixed(trappedScript, send(first, syscall.SIGTERM, theLock))
	local.remote = false
	testAll(t, map[string]scenario{
		"kill":       local,
		"hangup":     fixed(trappedScript, send(first, syscall.SIGHUP, theLock)),
		"ctrl-c":     fixed(trappedScript, send(first, syscall.SIGINT, theGroup)),
		"everywhere": fixed(trappedScript, send(first, syscall.SIGTERM, everyProcess)),
	})
}

// The command is dead, and all of dmutex fails while a worker still has time to stop.
func TestGroupEndsIfDmutexFailsDuringAStop(t *testing.T) {
	terminate := send(first, syscall.SIGTERM, theLock)
	testAll(t, map[string]scenario{
		"killed":        fixed(stubbornScript, terminate, send(second, syscall.SIGKILL, everyDmutexProcess)),
		"paused":        fixed(stubbornScript, terminate, send(second, syscall.SIGSTOP, everyDmutexProcess)),
		"after-a-crash": fixed(stubbornScript, send(first, syscall.SIGKILL, theCommand), send(second, syscall.SIGSTOP, both)),
		"after-unlock":  fixed(stubbornScript, unlock(first), send(second, syscall.SIGKILL, both)),
	})
}

// With dmutex lock paused, the guard has one grace period to find a process outside the group.
func TestCrowdedHost(t *testing.T) {
	if *idleProcesses == 0 {
		t.Skip(`this test needs -idle-processes; ".ci/long supervision" runs it`)
	}
	needUtilities(t)
	loadHost(t)
	s := fixed(escapingScript, send(first, syscall.SIGSTOP, theLock))
	s.ttl = 500 * time.Millisecond
	inLanes(2, *rounds, func(i int) { t.Run(strconv.Itoa(i+1), s.test) })
}

// This test also shows that a round detects a process that runs beside the next holder.
func TestExceptionsOfSupervisionAreNeeded(t *testing.T) {
	needUtilities(t)
	causes := []scenario{ // They are in the order of the exceptions.
		fixed(daemonScript, exitByItself(first)),
		fixed(stubbornScript, send(first, syscall.SIGSTOP, theLock), forceUnlock(first)),
		fixed(escapingScript, send(first, syscall.SIGSTOP, both)),
	}
	inLanes(len(exceptions), len(exceptions), func(i int) {
		name := exceptions[i].name
		t.Run(name, func(t *testing.T) {
			stall.Try(t, func(t testing.TB) {
				if needed := causes[i].play(t); !slices.Equal(needed, []string{name}) {
					stall.Timing(t).Errorf("the round needed the exceptions %q", needed)
				}
			})
		})
	})
}

func (s scenario) test(t *testing.T) { stall.Try(t, func(t testing.TB) { s.play(t) }) }

func testAll(t *testing.T, scenarios map[string]scenario) {
	needUtilities(t)
	var all sync.WaitGroup
	for name, s := range scenarios {
		all.Go(func() { t.Run(name, s.test) })
	}
	all.Wait()
}

// inLanes calls f with the numbers below n, in several goroutines. A round mostly waits.
func inLanes(lanes, n int, f func(int)) {
	var all sync.WaitGroup
	for lane := range lanes {
		all.Go(func() {
			for i := lane; i < n; i += lanes {
				f(i)
			}
		})
	}
	all.Wait()
}

func needUtilities(t *testing.T) {
	if out, err := exec.Command("timeout", "60", "setsid", "--fork", "bash", "-c", "true").CombinedOutput(); err != nil {
		t.Skipf("this test needs bash, setsid and timeout: %v: %s", err, out)
	}
}

// loadHost starts the busy loops and the idle processes of the flags, until the test ends.
func loadHost(t *testing.T) {
	f := fleet.NewForTest(t, fleet.Config{})
	for range *busyLoops {
		start(t, f, exec.Command("sh", "-c", "while :; do :; done"))
	}
	// The idle processes exit when their input is closed.
	const script = `exec 3<&0; for _ in $(seq $0); do read -r _ <&3 & done; echo; wait`
	cmd := exec.Command("sh", "-c", script, strconv.Itoa(*idleProcesses))
	input, err := cmd.StdinPipe()
	must(t, err)
	output, err := cmd.StdoutPipe()
	must(t, err)
	idle := start(t, f, cmd)
	t.Cleanup(func() {
		input.Close()
		exitStatus(t, idle)
	})
	if *idleProcesses > 0 {
		_, err = bufio.NewReader(output).ReadByte()
		must(t, err)
	}
}
