package leaseclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now reads the clock on which leases expire. On macOS that is CLOCK_MONOTONIC_RAW, which keeps
// running while the machine sleeps, and is independent of the wall clock.
func Now() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &ts) // macOS has had this clock since 10.12.
	return time.Duration(ts.Nano())
}
