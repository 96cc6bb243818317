package admission

import (
	"cmp"
	"time"
)

const (
	// initialLimit applies whenever work begins after a pause. A higher one would flood a link that
	// is both long and narrow.
	initialLimit = 32
	minLimit     = 8
	// growth is added to the limit in each round trip, once an answer has been late.
	growth = 4
	// targetDelay is the time that a prompt answer may spend in queues. It is well below the time
	// after which a member counts as failed.
	targetDelay = 50 * time.Millisecond
	// relearnTime is how long answers must be late at minLimit to show that the route has become
	// longer.
	relearnTime = 5 * time.Second
	// maxRoundTrip is the longest answer that may be attributed to the length of the route.
	maxRoundTrip = 400 * time.Millisecond
	// queuingTime is how long a late answer counts as a sign of queues.
	queuingTime = 2 * time.Second
)

// Controller limits the calls that await their first answer.
type Controller struct {
	queue      Queue
	admitted   int // The number of admitted calls that have not left.
	operations int // See SetOperations.
	limit      float64
	wasLate    bool // An answer has been late since the last pause.

	queuingUntil time.Duration // See Queuing.

	distance   time.Duration // See SetDistance.
	fastest    time.Duration // The shortest time that an answer has taken.
	aboveMinAt time.Duration // When the limit was last above minLimit.
}

// Len returns the number of waiting calls.
func (c *Controller) Len() int { return c.queue.Len() }

// Full reports whether calls wait for lack of room, and not only behind a serial call.
func (c *Controller) Full() bool { return c.queue.turns.Len() > 0 }

// Queuing reports whether a recent answer was late while many calls were in progress. Load causes
// such answers even before a call has to wait for admission. An outage causes no answers at all.
func (c *Controller) Queuing(now time.Duration) bool { return now < c.queuingUntil }

// Has reports whether a new call for the lock would have to wait behind another one.
func (c *Controller) Has(lock string) bool { return c.queue.Has(lock) }

// SetDistance sets the round trip of a call that meets no queue. While many calls are in progress,
// it ignores a longer one, which may include the queues that those calls have caused.
func (c *Controller) SetDistance(d time.Duration) {
	if c.admitted < minLimit || d < c.distance {
		c.distance = min(d, maxRoundTrip)
	}
}

// SetOperations sets the number of reads and writes that existing leases have in progress. They
// count toward the limit, but leave minLimit places, so that a hung disk does not stop new calls.
func (c *Controller) SetOperations(n int) { c.operations = n }

// Enter adds a new call, and reports whether it is admitted at once. Otherwise it waits until
// [Controller.AdmitNext] calls its Admit function. In both cases, the call must leave in the end.
func (c *Controller) Enter(call *Call, now time.Duration) bool {
	if c.admitted+c.Len() == 0 {
		c.limit = initialLimit
		c.wasLate = false
		c.fastest = cmp.Or(c.distance, c.fastest)
	}
	if c.Full() || c.Has(call.Lock) || !c.hasRoom() {
		c.queue.Push(call, now)
		return false
	}
	if call.Serial {
		c.queue.joinLine(call)
	}
	c.admit(call, now)
	return true
}

// AdmitNext admits one waiting call if there is room for it, and reports whether it has.
func (c *Controller) AdmitNext(now time.Duration) bool {
	if !c.hasRoom() {
		return false
	}
	call := c.queue.Pop(now)
	if call == nil {
		return false
	}
	c.admit(call, now)
	call.Admit()
	return true
}

func (c *Controller) hasRoom() bool { return c.admitted < max(minLimit, int(c.limit)-c.operations) }

func (c *Controller) admit(call *Call, now time.Duration) {
	call.since = now
	call.admitted = true
	c.admitted++
}

// AdmittedFor returns the time since the admission of a call, or zero if the call waits or has
// left.
func (call *Call) AdmittedFor(now time.Duration) time.Duration {
	if !call.admitted {
		return 0
	}
	return now - call.since
}

// Answered removes a call whose first answer has arrived at the given time, and adjusts the limit.
// It does nothing if the call has left.
//
// The limit doubles in each round trip until an answer is late. It grows slowly after that, because
// most of the work of a call follows its first answer.
func (c *Controller) Answered(call *Call, now time.Duration) {
	defer c.Abandon(call, now)
	took := call.AdmittedFor(now)
	if took <= 0 { // The answer has not needed the network.
		return
	}
	if c.limit > minLimit {
		c.aboveMinAt = now
	}
	if c.fastest == 0 || took < c.fastest || now-c.aboveMinAt > relearnTime {
		c.fastest = min(took, maxRoundTrip)
	}
	late := c.delay(call, now) > targetDelay
	if late && c.admitted >= minLimit {
		c.queuingUntil = now + queuingTime
	}
	switch {
	case late, c.admitted+c.operations < int(c.limit)/2:
	case c.wasLate:
		c.limit += growth / c.limit
	default:
		c.limit++
	}
}

// Abandon removes a call that has no answer. It lowers the limit if the answer is overdue.
func (c *Controller) Abandon(call *Call, now time.Duration) {
	if delay := c.delay(call, now); delay > targetDelay {
		c.wasLate = true
		c.limit = max(minLimit, c.limit-min(1, float64(delay)/float64(2*targetDelay)))
	}
	c.Remove(call)
}

// Remove removes a call without adjusting the limit. It does nothing if the call has left.
func (c *Controller) Remove(call *Call) {
	c.queue.Remove(call)
	if call.admitted {
		call.admitted = false
		c.admitted--
	}
}

// delay returns the time that an admitted call has spent in queues.
func (c *Controller) delay(call *Call, now time.Duration) time.Duration {
	return call.AdmittedFor(now) - max(c.fastest, c.distance)
}
