package testbed

import (
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Link describes what happens to the traffic of one direction. Its fields are documented at
// lab.Link, which is converted to this type.
type Link struct {
	Delay, Jitter  time.Duration
	Loss           float64
	Cut            bool
	BytesPerSecond int
	Flip           float64
}

// Counters counts the traffic of one direction. Its fields are documented at lab.Counters.
type Counters struct{ Bytes, Packets, Dropped, Delayed, Flipped uint64 }

// Blocked reports whether no traffic gets through.
func (l *Link) Blocked() bool { return l.Cut || l.Loss >= 1 }

// FirstRetransmission is the minimum retransmission timeout of Linux.
const FirstRetransmission = 200 * time.Millisecond

// Constants of the TCP model.
const (
	maxRetransmissions = 6
	packetBytes        = 1460 // The TCP payload of an Ethernet frame.
)

// Direction holds the Link and the counters of one ordered pair of nodes. Its methods are safe for
// concurrent use.
type Direction struct {
	bytes, packets, dropped, delayed, flipped atomic.Uint64

	mu        sync.Mutex
	link      Link
	changed   chan struct{} // Closed and replaced at each change of link.
	rng       *rand.Rand
	busyUntil time.Time // When the bandwidth limit has passed all queued data.
	latest    time.Time // When the latest in-memory message arrives.
}

// newDirection gives each direction its own random source, so that its choices do not depend on the
// traffic of other directions.
func newDirection(seed uint64, from, to string, link Link) *Direction {
	h := fnv.New64a()
	_, _ = h.Write([]byte(from + "\x00" + to)) // Writing to a hash cannot fail.
	return &Direction{
		link:    link,
		changed: make(chan struct{}),
		rng:     rand.New(rand.NewPCG(seed, h.Sum64())), //nolint:gosec // The faults must be repeatable.
	}
}

// change lets f modify the Link atomically. The queue of the link remains, unless its bandwidth
// changes.
func (d *Direction) change(f func(now *Link)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	bandwidth := d.link.BytesPerSecond
	f(&d.link)
	if d.link.BytesPerSecond != bandwidth {
		d.busyUntil = time.Time{}
	}
	close(d.changed)
	d.changed = make(chan struct{})
}

// Current returns the current Link, and a channel that is closed when the Link changes.
func (d *Direction) Current() (Link, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.link, d.changed
}

// Counters returns the traffic so far.
func (d *Direction) Counters() Counters {
	return Counters{
		Bytes:   d.bytes.Load(),
		Packets: d.packets.Load(),
		Dropped: d.dropped.Load(),
		Delayed: d.delayed.Load(),
		Flipped: d.flipped.Load(),
	}
}

// Delivered counts a chunk of TCP data that has arrived.
func (d *Direction) Delivered(bytes int) {
	d.bytes.Add(uint64(bytes))
	d.packets.Add(1)
}

// Chunk returns the arrival time of TCP data that has just been read, and a channel that is closed
// when the Link that determined this time changes. It may flip a bit of data in place.
func (d *Direction) Chunk(data []byte, now time.Time) (due time.Time, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(data) > 0 && d.draw(d.link.Flip) {
		d.flipped.Add(1)
		bit := d.rng.IntN(8 * len(data))
		data[bit/8] ^= 1 << (bit % 8)
	}
	return now.Add(d.queue(len(data), now) + d.drawDelay() + d.drawRetransmissions(len(data))), d.changed
}

// draw returns true with the given probability. A probability of zero consumes no random number.
// The caller must hold d.mu.
func (d *Direction) draw(probability float64) bool {
	return probability > 0 && d.rng.Float64() < probability
}

// message returns the arrival time of each copy of an in-memory message, or nil if the message is
// lost. Without disorder, messages arrive once and in order, as on one connection.
func (d *Direction) message(now time.Time, disorder Disorder) []time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.link.Blocked() || d.draw(d.link.Loss) {
		d.dropped.Add(1)
		return nil
	}
	d.packets.Add(1)
	arrivals := []time.Time{d.drawArrival(now, disorder.Reorder)}
	if d.draw(disorder.Duplicate) {
		arrivals = append(arrivals, d.drawArrival(now, disorder.Reorder))
	}
	return arrivals
}

// drawArrival returns a random arrival time for a message. The caller must hold d.mu.
func (d *Direction) drawArrival(now time.Time, reorder bool) time.Time {
	if due := now.Add(d.drawDelay()); reorder || due.After(d.latest) {
		d.latest = due
	}
	return d.latest
}

// queue returns how long the bandwidth limit delays the given number of bytes. The caller must hold
// d.mu.
func (d *Direction) queue(bytes int, now time.Time) time.Duration {
	if d.link.BytesPerSecond <= 0 {
		return 0
	}
	if d.busyUntil.Before(now) {
		d.busyUntil = now
	}
	d.busyUntil = d.busyUntil.Add(time.Duration(float64(bytes) / float64(d.link.BytesPerSecond) * float64(time.Second)))
	return d.busyUntil.Sub(now)
}

// drawDelay returns a random one-way delay. The caller must hold d.mu.
func (d *Direction) drawDelay() time.Duration {
	if d.link.Jitter <= 0 {
		return d.link.Delay
	}
	return d.link.Delay + time.Duration(d.rng.Int64N(int64(d.link.Jitter)+1))
}

// drawRetransmissions returns the additional delay that lost packets cause for a chunk of TCP data.
// The caller must hold d.mu.
func (d *Direction) drawRetransmissions(bytes int) time.Duration {
	if d.link.Loss <= 0 || d.link.Loss >= 1 {
		return 0
	}
	var late time.Duration
	for left := bytes; left > 0; left -= packetBytes {
		var delay time.Duration
		timeout := FirstRetransmission
		for try := 0; try < maxRetransmissions && d.rng.Float64() < d.link.Loss; try++ {
			delay += timeout
			timeout *= 2
		}
		late = max(late, delay) // Packets are retransmitted in parallel.
	}
	if late > 0 {
		d.delayed.Add(1)
	}
	return late
}
