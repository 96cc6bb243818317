//go:build unix && !linux && !darwin

package leaseclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now reads the clock on which leases expire. On this system the clock may stop while the machine
// sleeps. A lease can then outlive its deadline, so resources should check the fencing token.
func Now() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts) // POSIX requires this clock.
	return time.Duration(ts.Nano())
}
