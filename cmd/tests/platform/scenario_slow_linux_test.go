//go:build slow

package platform

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// scenario is a script under "dmutex lock", and everything that happens to it.
type scenario struct {
	script                    string // The functions for scriptFrame.
	ttl, stopTimeout, maxHold time.Duration
	stopSignal                string
	fails                     bool   // The script never exits with 0.
	remote                    bool   // The agent cannot see the command.
	steps                     []step // They are sorted by time, and end when the next holder starts.
	exact                     bool   // Each step must find a process of the script alive.
}

// step is an event at some time after the start of the script.
type step struct {
	at   time.Duration
	name string
	do   func(*round)
}

func (s scenario) flags() []string {
	flags := []string{"--ttl", s.ttl.String(), "--stop-timeout", s.stopTimeout.String()}
	if s.stopSignal != "" {
		flags = append(flags, "--stop-signal", s.stopSignal)
	}
	if s.maxHold > 0 {
		flags = append(flags, "--max-hold", s.maxHold.String())
	}
	return flags
}

func (s scenario) String() string {
	return fmt.Sprintf("dmutex lock %s; remote agent: %t\n%s", strings.Join(s.flags(), " "), s.remote, s.script)
}

// target is the processes to which a step sends a signal.
type target struct {
	name string
	find func(*round) []int
}

var (
	theLock    = target{"dmutex lock", func(r *round) []int { return r.living(r.lock) }}
	theGuard   = target{"the guard", func(r *round) []int { return r.living(r.guard) }}
	both       = target{"dmutex lock and the guard", func(r *round) []int { return r.living(r.lock, r.guard) }}
	theCommand = target{"the command", func(r *round) []int { return r.living(r.command) }}
	theAgent   = target{"the agent", func(r *round) []int {
		if r.fleet.Check("c1") != nil {
			return nil
		}
		return []int{r.agent}
	}}
	theGroup = target{"the command's group", func(r *round) []int {
		if len(r.living(r.command)) == 0 {
			return nil
		}
		return []int{-r.command}
	}}
	theDeadman = target{"the dead man's switch", func(r *round) []int {
		return r.matching(func(p process) bool { return p.name == "(lock-deadman)" && p.group == r.command })
	}}
	// systemd stops a service by signaling each of its processes.
	everyProcess = target{"the holder and all its descendants", func(r *round) []int {
		return r.matching(func(process) bool { return true })
	}}
	// "pkill dmutex" also reaches the agent and nested locks.
	everyDmutexProcess = target{"all dmutex processes", func(r *round) []int {
		return append(r.matching(func(p process) bool { return p.dmutex }), theAgent.find(r)...)
	}}
)

func (r *round) living(pids ...int) []int {
	return slices.DeleteFunc(pids, func(pid int) bool {
		_, ok := r.process(pid)
		return !ok
	})
}

func (r *round) matching(match func(process) bool) (pids []int) {
	for _, p := range r.processes() {
		if match(p) {
			pids = append(pids, p.pid)
		}
	}
	return pids
}

// send returns a step that signals the processes of a target, in an order that at determines.
func send(at time.Duration, sig syscall.Signal, to target) step {
	return step{at, unix.SignalName(sig) + " to " + to.name, func(r *round) {
		pids := to.find(r)
		rand.New(rand.NewPCG(uint64(at), 0)).Shuffle(len(pids), func(i, j int) { pids[i], pids[j] = pids[j], pids[i] })
		for _, pid := range pids {
			r.signal(pid, sig)
		}
	}}
}

func unlock(at time.Duration) step {
	return step{at, "unlock", func(r *round) {
		start(r.t, r.fleet, r.fleet.On("n1", "unlock", "job", "--lease", r.lease))
	}}
}

func forceUnlock(at time.Duration) step {
	return step{at, "unlock --force", func(r *round) {
		r.forced = true
		start(r.t, r.fleet, r.fleet.On("n1", "unlock", "job", "--lease", r.lease, "--force", "--yes"))
	}}
}

func exitByItself(at time.Duration) step {
	return step{at, "the script exits by itself", func(r *round) {
		r.exitedByItself = !r.fails && len(r.living(r.command)) > 0
		r.input.Close()
	}}
}

// exitAfterRequest ends a script that has ignored a request to stop. It does nothing while "dmutex
// lock" is paused, because the request may not have arrived yet.
func exitAfterRequest(at time.Duration) step {
	return step{at, "the script exits, if it still runs", func(r *round) {
		if r.pauses[r.lock] == 0 {
			r.input.Close()
		}
	}}
}

// drawScenario returns a random script with one ending, and up to three faults before or after it.
func drawScenario(seed uint64) scenario {
	const ms = time.Millisecond
	rng := rand.New(rand.NewPCG(seed, 0))
	s := scenario{
		script:      drawScript(rng),
		ttl:         pick(rng, memberTTL/2, time.Second, memberTTL),
		stopTimeout: pick(rng, 200*ms, 600*ms, 2*time.Second),
		remote:      pick(rng, true, false),
		stopSignal:  pick(rng, "", "", "", "TERM", "INT", "WINCH"),
		fails:       pick(rng, true, false),
	}
	if s.fails {
		s.script += "\n[ $# = 1 ] || trap 'exit 1' EXIT"
	}
	endAt := pick(rng, upTo(rng, 30*ms), 200*ms+upTo(rng, 200*ms), 400*ms+upTo(rng, 200*ms))
	bySignal := s.drawEnding(rng, endAt)
	for range pick(rng, 0, 0, 1, 1, 1, 2, 2, 3) {
		at := endAt + pick(rng, -upTo(rng, endAt), upTo(rng, 10*ms), upTo(rng, 300*ms), upTo(rng, 800*ms))
		s.drawFault(rng, at)
	}
	slices.SortStableFunc(s.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	if bySignal {
		s.steps = append(s.steps, exitAfterRequest(s.steps[len(s.steps)-1].at+700*ms))
	}
	return s
}

// drawEnding adds the event that ends the lease. It reports whether that is a signal which the
// script may ignore.
func (s *scenario) drawEnding(rng *rand.Rand, at time.Duration) (bySignal bool) {
	if rng.IntN(5) < 2 {
		sig := pick(rng, syscall.SIGTERM, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT)
		s.steps = append(s.steps, send(at, sig, pick(rng, theLock, theLock, theGroup, theGroup, everyProcess, theGuard)))
		return true
	}
	endings := []step{
		unlock(at),
		forceUnlock(at),
		exitByItself(at),
		send(at, syscall.SIGKILL, theCommand),
		send(at, syscall.SIGUSR1, theCommand),
		send(at, syscall.SIGSTOP, theLock),
		send(at, syscall.SIGKILL, theAgent),
		send(at, syscall.SIGSTOP, theAgent),
	}
	if i := rng.IntN(len(endings) + 1); i < len(endings) {
		s.steps = append(s.steps, endings[i])
	} else {
		s.maxHold = at + 200*time.Millisecond // The script starts some time after the lease.
	}
	return false
}

// drawFault kills or pauses some processes of dmutex. A pause ends early, at some time around the
// deadline, or only after the next holder has started.
func (s *scenario) drawFault(rng *rand.Rand, at time.Duration) {
	victims := pick(rng, theLock, theLock, theGuard, theGuard, both, both, everyDmutexProcess, everyDmutexProcess, theDeadman)
	sig := pick(rng, syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGSTOP)
	s.steps = append(s.steps, send(at, sig, victims))
	if sig == syscall.SIGSTOP && rng.IntN(2) == 0 {
		length := upTo(rng, pick(rng, s.ttl/4, s.ttl*5/4))
		s.steps = append(s.steps, send(at+length, syscall.SIGCONT, victims))
	}
}

func upTo(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(limit) + 1))
}
