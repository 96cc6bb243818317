package sim

import "github.com/treequorum/dmutex/node"

// moment is true time, in nanoseconds since the start of the run.
type moment int64

// never is later than every event.
const never = moment(1 << 62)

func (m moment) add(d node.Duration) moment { return m + moment(d) }

func (m moment) sub(o moment) node.Duration { return node.Duration(m - o) }

const million = 1_000_000

// clock is the clock of one machine. It runs while the process is paused.
type clock struct {
	base  moment       // When the clock started to run at its current rate.
	local node.Instant // The clock's reading at the moment base.
	ppm   int64        // The error of the rate in parts per million.
}

// read returns the clock's reading at t, which must not be before base.
func (c *clock) read(t moment) node.Instant {
	span := int64(t - c.base)
	return c.local.Add(node.Duration(span + span*c.ppm/million))
}

// when returns the first moment at which the reading is at least at. The result is never before
// base.
func (c *clock) when(at node.Instant) moment {
	if at <= c.local {
		return c.base
	}
	span := int64(at - c.local)
	t := c.base + moment(span/(million+c.ppm)*million+span%(million+c.ppm)*million/(million+c.ppm))
	for t > c.base && c.read(t-1) >= at {
		t--
	}
	for c.read(t) < at {
		t++
	}
	return t
}

// setRate makes the clock run at another rate from t on.
func (c *clock) setRate(t moment, ppm int64) {
	c.local = c.read(t)
	c.base = t
	c.ppm = ppm
}

// jump steps the clock. Only a deliberately injected bug does this, because the core requires a
// monotonic clock.
func (c *clock) jump(t moment, d node.Duration) {
	c.local = max(c.read(t).Add(d), 1)
	c.base = t
}
