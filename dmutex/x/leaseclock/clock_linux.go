package leaseclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now reads the clock on which leases expire. On Linux that is CLOCK_BOOTTIME, which keeps running
// while the machine sleeps. Processes on the same machine can compare their readings.
func Now() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) // Linux has had this clock since 2.6.39.
	return time.Duration(ts.Nano())
}
