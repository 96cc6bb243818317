package machine

import (
	"flag"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

var depth = flag.Int("depth", 2, "the number of disturbances in each order of events")

// explorer visits every snapshot that can be reached with a limited number of disturbances.
type explorer struct {
	catalog

	stopSignal syscall.Signal

	ordinary, disturbances []move

	seed      maphash.Seed
	visited   map[uint64]struct{}
	trace     []step
	snapshots [256]snapshot // The snapshot after each step of the trace.
	failure   string
	states    uint8 // One bit for each state that the guard has reached.
}

type step struct {
	at   time.Duration
	name string
}

// newExplorer returns an explorer in whose snapshots the given signal asks the command to stop.
func newExplorer(request syscall.Signal) *explorer {
	x := &explorer{seed: maphash.MakeSeed(), visited: make(map[uint64]struct{})}
	x.ordinary = x.ordinaryMoves()
	x.disturbances = slices.Concat(x.leaseMoves(), x.commandMoves(request), x.faultMoves())
	return x
}

// require records the first property that is violated, with the moves that have led there.
func (x *explorer) require(holds bool, violation string) {
	if holds || x.failure != "" {
		return
	}
	lines := []string{violation}
	for _, s := range x.trace {
		lines = append(lines, fmt.Sprintf("%v: %s", s.at, s.name))
	}
	x.failure = strings.Join(lines, "\n")
}

func (x *explorer) visit(w *snapshot) {
	key := maphash.Comparable(x.seed, *w)
	if _, seen := x.visited[key]; seen || x.failure != "" {
		return
	}
	x.visited[key] = struct{}{}
	x.states |= 1 << w.guard.State()
	for _, m := range x.ordinary {
		x.try(w, m, 0)
	}
	if w.budget == 0 || w.released {
		return
	}
	for _, m := range x.disturbances {
		x.try(w, m, 1)
	}
}

func (x *explorer) try(w *snapshot, m move, cost int) {
	if !m.possible(w) {
		return
	}
	next := &x.snapshots[len(x.trace)]
	*next = *w
	next.budget -= cost
	x.trace = append(x.trace, step{w.now, m.name})
	if cost > 0 {
		next.noteRace()
	}
	m.apply(next)
	next.normalize()
	x.visit(next)
	x.trace = x.trace[:len(x.trace)-1]
}

// normalize discards what no longer matters, so that more snapshots are equal.
func (w *snapshot) normalize() {
	if w.spec.delayed {
		w.spec.terminateAt = Never
		w.spec.killAt = Never
		w.spec.spared = false
	}
	if w.holder.life == absent {
		w.holder = host{}
	}
	if w.parent.life == absent {
		w.parent = host{}
		w.observed = ""
	}
}

// The test tries all orders of the machines' steps, the command's start and exit, the timers, and
// a number of disturbances. spec_test.go has the properties.
func TestAllOrdersOfEvents(t *testing.T) {
	testsize.LeaveToCI(t)
	for p, name := range []string{linux: "Linux", macOS: "macOS", windows: "Windows"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			explore(t, platform(p), syscall.SIGTERM, 0, *depth)
			if platform(p) != windows {
				explore(t, platform(p), syscall.SIGTERM, syscall.SIGINT, *depth)
				explore(t, platform(p), syscall.SIGHUP, syscall.SIGTERM, *depth) // SIGHUP reloads this server.
			}
			for _, request := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
				explore(t, platform(p), request, 0, 1)
			}
		})
	}
}

func explore(t *testing.T, p platform, request, stopSignal syscall.Signal, depth int) {
	x := newExplorer(request)
	x.stopSignal = stopSignal
	for budget := range depth + 1 { // This finds a short trace first.
		for _, limit := range []time.Duration{0, limit} {
			snapshots := []snapshot{
				x.newSnapshot(p, snapshotOptions{forks: true, limit: limit, budget: budget}),
				x.newSnapshot(p, snapshotOptions{limit: limit, budget: max(0, budget-1)}),
			}
			for i := range snapshots {
				if x.visit(&snapshots[i]); x.failure != "" {
					t.Fatalf("with the signal %d, the stop signal %d, a limit of %v, and descendants %v: %s\n"+
						"replay: go test -tags slow ./cmd/internal/supervise/runner/machine -run %s -depth %d",
						request, stopSignal, limit, snapshots[i].forks, x.failure, t.Name(), budget)
				}
			}
		}
	}
	t.Logf("signal %d: %d snapshots", request, len(x.visited))
	if p != windows && x.states != 1<<(Done+1)-1 {
		t.Errorf("the guard has reached only the states %08b", x.states)
	}
}
