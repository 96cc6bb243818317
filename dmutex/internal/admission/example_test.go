package admission

import (
	"testing"
	"time"
)

// The documentation of the package works this flood through.
func TestDocumentedFlood(t *testing.T) {
	const roundTrip, service = 80 * time.Millisecond, time.Second / 500
	var c Controller
	var inFlight []*Call
	var due []time.Duration
	var busyUntil time.Duration
	for now := time.Hour; now < time.Hour+20*time.Second; now += time.Millisecond {
		call := new(Call)
		call.Admit = func() {
			busyUntil = max(busyUntil+service, now+roundTrip)
			inFlight, due = append(inFlight, call), append(due, busyUntil)
		}
		if c.Enter(call, now) {
			call.Admit()
		}
		for ; len(due) > 0 && due[0] <= now; inFlight, due = inFlight[1:], due[1:] {
			c.Answered(inFlight[0], now)
		}
		for c.AdmitNext(now) {
		}
	}
	if got := len(inFlight); got < 63 || got > 68 {
		t.Errorf("%d calls are in flight, want about 66", got)
	}
}
