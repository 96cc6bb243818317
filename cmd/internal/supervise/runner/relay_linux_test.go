package runner

import (
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

func TestRelayDeliversEachTerminationOnce(t *testing.T) {
	type step struct {
		at time.Duration
		// The cause: "guard" or "caller" received SIGTERM, the agent "closes", or the "clock"
		// reached the deadline.
		who  string
		want int // The number of signals that have been forwarded by then.
	}
	for name, steps := range map[string][]step{
		"to the caller alone":         {{0, "caller", 0}, {machine.Spread - 1, "", 0}, {machine.Spread, "", 1}, {repeatWindow, "", 1}},
		"to all, the guard last":      {{0, "caller", 0}, {machine.Spread - 1, "guard", 0}, {repeatWindow, "", 0}},
		"to all, the guard first":     {{0, "guard", 0}, {machine.Spread - 1, "caller", 0}, {repeatWindow, "", 0}},
		"to all, then to the caller":  {{0, "guard", 0}, {machine.Spread, "caller", 0}, {2 * machine.Spread, "", 1}},
		"to the caller and the guard": {{0, "guard alone", 0}, {0, "caller", 0}, {machine.Spread, "", 1}},
		"twice at once":               {{0, "caller", 0}, {1, "caller", 0}, {machine.Spread, "", 1}, {repeatWindow, "", 1}},
		"twice":                       {{0, "caller", 0}, {machine.Spread, "", 1}, {2 * machine.Spread, "caller", 1}, {3 * machine.Spread, "", 2}},
		"to the caller, then closes":  {{0, "caller", 0}, {machine.Spread, "", 1}, {repeatWindow, "closes", 1}, {2 * repeatWindow, "", 1}},
		"closes, then to the caller":  {{0, "closes", 0}, {1, "caller", 1}, {repeatWindow, "", 1}},
		"the agent closes, too":       {{0, "guard", 0}, {repeatWindow - 1, "closes", 0}, {repeatWindow + machine.Spread, "", 0}},
		"the agent closes long after": {{0, "guard", 0}, {repeatWindow, "closes", 0}, {repeatWindow + machine.Spread, "", 1}},
		"the clock does not wait":     {{0, "caller", 0}, {1, "clock", 0}, {2, "", 1}, {repeatWindow, "", 1}},
	} {
		t.Run(name, func(t *testing.T) {
			r, passed := newRelay(), 0
			for _, s := range steps {
				for sig, _ := r.next(s.at); sig != 0; sig, _ = r.next(s.at) {
					passed++
				}
				switch s.who {
				case "guard":
					r.witness(unix.SIGTERM, s.at, byGuard)
					r.witness(unix.SIGTERM, s.at, bySwitch)
				case "guard alone":
					r.witness(unix.SIGTERM, s.at, byGuard)
				case "caller":
					r.schedule(&machine.Action{Kind: machine.Forward, Event: machine.Event{Signal: unix.SIGTERM}}, s.at)
				case "closes", "clock":
					r.schedule(&machine.Action{Kind: machine.Terminate, Event: machine.Event{Signal: unix.SIGTERM}}, s.at)
				}
				if passed != s.want {
					t.Errorf("%v after the first signal %d were passed on, want %d", s.at, passed, s.want)
				}
			}
		})
	}
}

// The test tries each series of up to four reloads, to the supervisor or to all processes, at all
// distances up to three times machine.Spread. The server must read the last configuration, and must
// not reload more often than it was asked to.
func TestAllOrdersOfReloads(t *testing.T) {
	var visit func(series []reload)
	visit = func(series []reload) {
		last := series[len(series)-1]
		if got := deliveriesOf(series); len(got) == 0 || len(got) > len(series) || got[len(got)-1] < last.at {
			t.Fatalf("the reloads %+v arrive at %v", series, got)
		}
		for gap := reloadStep; gap <= 3*machine.Spread && len(series) < 4; gap += reloadStep {
			visit(append(series, reload{at: last.at + gap, toAll: true}))
			// Within machine.Spread, a signal to the supervisor counts as its copy of a signal to
			// all.
			isCopy := func(r reload) bool { return r.toAll && last.at+gap < r.at+machine.Spread }
			if !slices.ContainsFunc(series, isCopy) {
				visit(append(series, reload{at: last.at + gap}))
			}
		}
	}
	visit([]reload{{at: time.Second}})
	visit([]reload{{at: time.Second, toAll: true}})
}

const reloadStep = machine.Spread / 4

type reload struct {
	at    time.Duration
	toAll bool
}

// deliveriesOf returns the times at which a server receives SIGHUP.
func deliveriesOf(series []reload) (times []time.Duration) {
	r := newRelay()
	forward := &machine.Action{Kind: machine.Forward, Event: machine.Event{Signal: unix.SIGHUP}, Alone: true}
	for now := series[0].at; now <= series[len(series)-1].at+2*machine.Spread; now += reloadStep {
		if i := slices.IndexFunc(series, func(r reload) bool { return r.at == now }); i >= 0 {
			if series[i].toAll {
				times = append(times, now)
				r.witness(unix.SIGHUP, now, byGuard)
				r.witness(unix.SIGHUP, now, bySwitch)
			}
			r.schedule(forward, now)
		}
		if sig, _ := r.next(now); sig != 0 {
			times = append(times, now)
		}
	}
	return times
}
