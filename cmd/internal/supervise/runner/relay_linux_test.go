package runner

import (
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
					r.witness(unix.SIGTERM, s.at, true)
					r.witness(unix.SIGTERM, s.at, false)
				case "guard alone":
					r.witness(unix.SIGTERM, s.at, true)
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
