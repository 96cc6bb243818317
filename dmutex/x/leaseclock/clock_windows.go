package leaseclock

import (
	"time"

	"golang.org/x/sys/windows"
)

// Now reads the clock on which leases expire. On Windows that is the time since boot, including
// sleep, with a resolution of about 16 ms.
func Now() time.Duration { return windows.DurationSinceBoot() }
