// Package wallclock derives all tolerances for wrong wall clocks from one bound: the clocks of a
// majority of the members are right within 5 minutes. The expiry of values follows from the same
// bound in package node/value.
//
// This package is not covered by the compatibility promise.
package wallclock

import (
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// Members is what a node knows about the wall clocks of the members. The true time is at most
// MaxError before Earliest, and at most MaxError after Latest. Those two times differ if members
// are down or their number is even, and the node then cannot know which one is right.
type Members struct {
	// Earliest is the time that a majority has reached.
	Earliest time.Time
	// Latest is the time that a majority has not passed.
	Latest time.Time
	// MaxError is the largest error of a correct clock. Only simulations change it.
	MaxError time.Duration
}

// At returns members that agree on the time t, with the default bound.
func At(t time.Time) Members { return Members{t, t, time.Duration(node.DefaultLimits().ClockError)} }

// Offset returns how far t is ahead of the clocks of a majority. The result is negative if t is
// behind a majority, and zero if it is neither.
func (m Members) Offset(t time.Time) time.Duration {
	return max(0, t.Sub(m.Latest)) + min(0, t.Sub(m.Earliest))
}

// Warning returns the difference between two clocks above which a node warns: one minute.
func (m Members) Warning() time.Duration { return m.MaxError / 5 }

// Tolerance returns the largest Offset that a clock within the bound can have: 10 minutes. Jobs
// also fail while Earliest and Latest differ by more. Package node/value derives the same
// figure in clockSpread.
func (m Members) Tolerance() time.Duration { return 2 * m.MaxError }

// Horizon returns the latest time that any node can have tolerated so far: 30 minutes after Latest.
// At another node, Earliest can have been one Tolerance after this Latest. That node's Latest and
// the clock of its caller can each have added another one.
func (m Members) Horizon() time.Time { return m.Latest.Add(3 * m.Tolerance()) }

// Read returns what a core knows about the clocks, and the reason if jobs cannot rely on them.
func Read(core *node.Core, now node.Instant) (Members, value.Failure) {
	c, failure := core.Values().Time(now)
	return Members{
		Earliest: time.Unix(0, c.Reached),
		Latest:   time.Unix(0, c.Bound),
		MaxError: time.Duration(c.MaxError),
	}, failure
}
