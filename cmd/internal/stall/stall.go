// Package stall tells a machine that stands still for a moment from code that is late.
// Leases go by real time: on a busy machine a lock may be lost, and a command may end
// late, without anybody's fault.
package stall

import (
	"fmt"
	"time"
)

const (
	tick   = 10 * time.Millisecond // how often a watch wants to run
	window = 100                   // how many ticks it looks back: a second
	slack  = time.Millisecond      // a tick that is late by less is on time
)

// watch measures how this machine treats a process that wants to run now and then, as
// those that hold leases do.
type watch struct {
	stop  chan struct{}
	worst chan lateness
}

// lateness is how a machine treated a process, at the worst.
type lateness struct {
	second time.Duration // by how much it kept it from running within a second, or one pause
	pause  time.Duration // the longest pause
}

func (l lateness) String() string {
	return fmt.Sprintf("this machine stood still for %v of a second, and for %v at once, at the worst", l.second, l.pause)
}

// startWatch starts a watch. end ends it.
func startWatch() *watch {
	w := &watch{stop: make(chan struct{}), worst: make(chan lateness, 1)}
	go w.run()
	return w
}

// end returns how late the machine let the watch run.
func (w *watch) end() lateness {
	close(w.stop)
	return <-w.worst
}

func (w *watch) run() {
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
		if last = now; stopped {
			w.worst <- m.worst
			return
		}
	}
}

// meter adds up by how much the last ticks were late.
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
	m.worst.second, m.worst.pause = max(m.worst.second, m.sum), max(m.worst.pause, late)
}
