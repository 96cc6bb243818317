package runner

import (
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/async"
)

// alarm is a timer on the clock of the lease. Unlike those of package time, it counts the time for
// which the machine sleeps, so a process that has one need not read the clock in ticks.
type alarm struct {
	fired   chan struct{}
	opensAt time.Duration // A short command is spared the cost of the timer.
	isTried bool
	fd      int
	file    *os.File // It is nil until the timer exists. A sandbox may forbid it.
}

func newAlarm(tick time.Duration) *alarm {
	return &alarm{fired: make(chan struct{}, 1), opensAt: leaseclock.Now() + tick}
}

// set makes the alarm fire at a reading of leaseclock.Now, and reports whether it will.
func (a *alarm) set(at time.Duration) bool {
	if !a.isTried && leaseclock.Now() >= a.opensAt {
		a.isTried = true
		a.open()
	}
	return a.file != nil && unix.TimerfdSettime(a.fd, unix.TFD_TIMER_ABSTIME, new(timerAt(max(1, at))), nil) == nil
}

func (a *alarm) open() {
	if CheckFilter("timerfd_create timerfd_settime") != nil {
		return
	}
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return
	}
	a.fd, a.file = fd, os.NewFile(uintptr(fd), "alarm")
	go func() {
		for count := make([]byte, 8); ; async.Signal(a.fired) {
			if _, err := a.file.Read(count); err != nil {
				return
			}
		}
	}()
}

func (a *alarm) close() { _ = a.file.Close() }
