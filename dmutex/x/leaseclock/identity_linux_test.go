package leaseclock

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Checkpoints and the callers of other versions have deadlines on this clock.
func TestIdentitiesNeverChange(t *testing.T) {
	var before, after unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &before)
	now := Now()
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &after)
	if now < time.Duration(before.Nano()) || now > time.Duration(after.Nano()) {
		t.Errorf("got %d, want a reading of CLOCK_BOOTTIME from %d to %d", now, before.Nano(), after.Nano())
	}
}
