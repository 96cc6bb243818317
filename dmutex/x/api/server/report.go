package server

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// The members extend a lease after each KeepAlive of the node, which leaves every sixteenth of the TTL.
// A caller whose poll ends just afterwards has the latest deadline, however long that poll is.

// extension follows when the members have extended a lease.
type extension struct {
	deadline time.Duration // The latest deadline that a response has seen.
	age      time.Duration // The age of its KeepAlive when a response saw it first.
}

// report returns the response that promises the lock to the caller, for a request that has arrived at
// a reading of Config.Clock. The caller must hold l.mu.
func (l *lease) report(arrived time.Duration) *wire.LeaseResponse {
	cfg := &l.server.cfg
	l.hold.reported = true
	l.hold.reportedStepDown = l.stepDown()
	granted := l.held.Deadline()
	if l.supervisesCommand() {
		// The promise must hold even if the command exits and its caller never renews again.
		l.terms.Expires = max(l.terms.Expires, granted)
	}
	deadline := min(granted, l.terms.Expires)
	now := cfg.Clock()
	response := &wire.LeaseResponse{
		ID:          l.held.ID(),
		Slot:        l.held.Slot(),
		TTLMS:       l.terms.TTL.Milliseconds(),
		Token:       l.terms.Token,
		ValidMS:     l.validity(deadline-now, now-arrived).Milliseconds(),
		ExtensionMS: (now - arrived + l.untilExtension(granted, now)).Milliseconds(),
		Observed:    l.seesCaller(),
		Resumable:   cfg.Node.Suspends(),
		StepDown:    l.hold.reportedStepDown,
		Restarting:  l.suspended,
	}
	if l.terms.SameClock {
		response.NowNS = int64(now)
		response.DeadlineNS = int64(deadline)
	}
	if losing := l.held.Renewal(); losing.Since > 0 {
		response.Losing = &losing
	}
	return response
}

// validity returns how long the caller may act from the moment at which it sent its request. That was
// before the call began to wait here, so the time of a usual poll counts too.
func (l *lease) validity(left, waited time.Duration) time.Duration {
	if left <= 0 {
		return 0
	}
	drift := l.server.cfg.Drift // The agent's clock may run fast while the caller's clock runs slow.
	return time.Duration(float64(left+min(waited, l.ttl()/12)) * (1 - drift) / (1 + drift))
}

// untilExtension estimates when the members will next extend a deadline. The replies to a KeepAlive take
// an unknown time. Each estimate is therefore a little earlier than the previous one, until a poll returns
// before the extension, which makes the next estimate later again.
func (l *lease) untilExtension(deadline, now time.Duration) time.Duration {
	ttl, pace := l.ttl(), l.pace()
	age := max(0, time.Duration(float64(ttl)*(1-l.server.cfg.Drift))-(deadline-now))
	if deadline != l.hold.extension.deadline {
		l.hold.extension = extension{deadline: deadline, age: min(age, pace/8)}
	}
	return max(0, ttl/16-age+max(l.hold.extension.age-pace/256, pace/128))
}
