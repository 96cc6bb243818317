// Package stall distinguishes a stalled machine from slow code in tests that use real time. Leases
// expire in real time, so on an overloaded machine a correct program can lose its lock or miss a
// deadline.
package stall

import (
	"fmt"
	"time"
)

const (
	tick   = 10 * time.Millisecond // How often the monitor wakes up.
	window = 100                   // The number of ticks in the sliding window of one second.
	slack  = time.Millisecond      // A tick that is late by less than this counts as punctual.
)

// Sleep sleeps for at least d, in short steps. A pause of the machine counts as only one step, so
// other processes have had about d in which to run when Sleep returns. An assertion that they have
// acted by then therefore needs no retry.
func Sleep(d time.Duration) {
	SleepUntil(d, func() bool { return false })
}

// SleepUntil is like [Sleep], but returns as soon as done reports true.
func SleepUntil(d time.Duration, done func() bool) {
	for left := d; left > 0 && !done(); left -= tick {
		time.Sleep(min(left, tick))
	}
}

// monitor measures how late the machine wakes a goroutine that sleeps periodically, as the renewal
// of a lease does.
type monitor struct {
	stop  chan struct{}
	worst chan lateness
}

// lateness is the worst scheduling delay that a monitor has observed.
type lateness struct {
	sumPerSecond time.Duration // The highest sum of delays within one second.
	longestPause time.Duration // The longest single delay.
}

func (l lateness) String() string {
	return fmt.Sprintf("the machine stalled for up to %v within one second, and its longest pause was %v",
		l.sumPerSecond, l.longestPause)
}

// startMonitor starts a monitor. The caller must call end.
func startMonitor() *monitor {
	w := &monitor{stop: make(chan struct{}), worst: make(chan lateness, 1)}
	go w.run()
	return w
}

// end stops the monitor and returns its result.
func (w *monitor) end() lateness {
	close(w.stop)
	return <-w.worst
}

func (w *monitor) run() {
	timer := time.NewTimer(tick)
	defer timer.Stop()
	var m meter
	for last := time.Now(); ; timer.Reset(tick) {
		stopped := false
		select {
		case <-timer.C:
		case <-w.stop:
			stopped = true
		}
		now := time.Now()
		m.add(now.Sub(last))
		last = now
		if stopped {
			w.worst <- m.worst
			return
		}
	}
}

// meter sums the delays of the ticks in a sliding window.
type meter struct {
	late  [window]time.Duration
	next  int
	sum   time.Duration
	worst lateness
}

func (m *meter) add(took time.Duration) {
	late := took - tick
	if late < slack {
		late = 0
	}
	m.sum += late - m.late[m.next]
	m.late[m.next] = late
	m.next = (m.next + 1) % window
	m.worst.sumPerSecond = max(m.worst.sumPerSecond, m.sum)
	m.worst.longestPause = max(m.worst.longestPause, late)
}
