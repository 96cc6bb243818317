//go:build linux

package stack

import (
	"context"
	"errors"
	"slices"
	"time"
	_ "time/tzdata" // The machine may have no time zones.

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

const (
	// skewedClocks is the variant in which each wall clock is wrong by up to clockError.
	skewedClocks = "skewed clocks"
	// wrongClock is the fault that makes the wall clock of one agent wrong by much more.
	wrongClock = "wrong clock"
	// timeZones is the variant in which callers have different time zones, and work at midnight.
	timeZones = "time zones"

	// readingError bounds the delay and the drift in a node's estimate of a clock, without faults.
	readingError = ttl / 8

	day = 24 * time.Hour
)

// zones returns the time zones of the callers.
func zones() []string { return []string{"UTC", "Asia/Kathmandu", "America/Sao_Paulo"} }

// startTime returns when a run begins. With time zones, a day ends for some callers while they
// work.
func (tr *trace) startTime() time.Time {
	if !tr.enables(timeZones) {
		return time.Now()
	}
	midnight := pick(tr.random("midnight"),
		time.Date(2000, time.April, 30, 18, 15, 0, 0, time.UTC), // A week and a month end in Kathmandu.
		time.Date(2000, time.October, 8, 3, 0, 0, 0, time.UTC),  // São Paulo skips its midnight.
		time.Date(2000, time.January, 2, 0, 0, 0, 0, time.UTC),  // The day ends only in UTC.
	)
	return midnight.Add(-workTime) // A period begins 10 seconds early.
}

// skewClocks gives each machine a wall clock that is within the documented bounds. The bound of a
// caller depends on the period of its job, so the clock of one caller is often wrong by hours.
func (sim *simulation) skewClocks(machines []string) {
	if !sim.enables(skewedClocks) {
		return
	}
	d := sim.random("skew")
	for _, name := range machines {
		skew := time.Duration(pick(d, -0.95, 0, 0.95, 1.9*d.Float64()-0.95) * float64(clockError))
		if name == "c1" {
			skew = pick(d, -1, 1, time.Duration(1)) * d.between(time.Minute, day)
		}
		sim.notef("the wall clock of %s is ahead by %v", name, skew)
		sim.Net.Machine(name).StepWall(skew)
	}
}

// hasRightClock reports whether the caller's wall clock stays within the bound.
func (c *caller) hasRightClock() bool {
	if c.home != nil {
		return !c.enables(wrongClock)
	}
	return c.name != "c1" || !c.enables(skewedClocks)
}

// checkClockWarnings checks that an agent of the healed cluster names exactly the clocks that
// differ from the median by more than a fifth of the bound. That is the minute of the
// documentation.
func (a *agent) checkClockWarnings(warnings []status.Problem) {
	var walls []time.Time
	for _, name := range a.members {
		walls = append(walls, a.Net.Machine(name).Wall())
	}
	slices.SortFunc(walls, time.Time.Compare)
	for _, name := range append([]string{a.name}, a.members...) {
		excess := a.Net.Machine(name).Wall().Sub(walls[len(walls)/2]).Abs() - clockError/5
		named := slices.ContainsFunc(warnings, func(p status.Problem) bool {
			return p.Code == problem.ClockWrong && p.Members[0] == name
		})
		if named != (excess > 0) && excess.Abs() > readingError {
			a.foundf("status: it is wrong about a clock", "%s about %s, which exceeds the limit by %v: %q", a.name, name, excess, warnings)
		}
	}
}

// stepClock sets the wall clock of one agent far ahead or back. The clocks of a majority stay
// right.
func stepClock(in *incident) func() {
	step := pick(in.random, -1, time.Duration(1)) * in.between(2*clockError, 30*day)
	in.announce(in.agent.name, step)
	in.agent.machine.StepWall(step)
	return func() {
		in.agent.machine.StepWall(-step)
		time.Sleep(aftermath) // The other nodes remember the wrong time for a while.
	}
}

// expirySlack returns how much sooner and how much later than its TTL a value may expire.
func (sim *simulation) expirySlack() (early, late time.Duration) {
	const drift = ttl / 3 // The members' time is estimated with clocks that drift.
	if !sim.enables(skewedClocks) && !sim.enables(wrongClock) {
		return drift, drift
	}
	// LIMITS.md allows one clockError and three. The time of the write may be wrong by another one.
	return drift + 2*clockError, drift + 4*clockError
}

// letDaysPass advances all wall clocks so far that the record of a job with a short period expires.
// A job with a long period must still remember its runs, and values with a TTL must be gone.
func (sim *simulation) letDaysPass() {
	sim.notef("PHASE nine days pass")
	c := sim.callers[1]
	c.patience = 20 * ttl
	c.start()
	defer c.client.Close()
	const lasting = "job whose success has a short period"
	runs := func(period string, result error) (began, recorded bool) {
		_ = c.call("runs "+lasting, func(ctx context.Context) error {
			schedule := dmutex.Schedule{Period: period, Attempts: 3, RetryDelay: -1}
			_, err := c.locks.Mutex(lasting).DoOnce(ctx, schedule, func(context.Context, *dmutex.Lease) error {
				began = true
				return result
			})
			recorded = began && errors.Is(err, result)
			return err
		})
		return began, recorded
	}
	_, hasFailed := runs("ever", errors.New("the job has failed"))
	_, hasSucceeded := runs("hourly UTC", nil)
	sim.advanceWalls(9 * day)
	if again, _ := runs("ever", nil); again && hasFailed && hasSucceeded {
		c.foundf("jobs: a short period shortens the life of a record", "%s", lasting)
	}
	for _, text := range sim.twoPeriods() {
		c.askForJob(twoPeriodJob, text, 2)
	}
	name := expiringPrefix + c.name
	_ = c.call("peeks at "+name, func(ctx context.Context) error {
		v, err := c.client.PeekValue(ctx, name)
		if len(v.Data) > 0 {
			c.foundf("values: a value outlasts its TTL by days", "%s is %q", name, v.Data)
		}
		return err
	})
}

// letMidnightPass checks that a daily job is due again after midnight in its time zone, although the
// day has not ended in UTC.
func (sim *simulation) letMidnightPass() {
	const name, midnight = "daily job", 18*time.Hour + 15*time.Minute // That of Kathmandu, in UTC.
	sim.notef("PHASE a day ends in Kathmandu")
	c := sim.agents[0].newLocalCaller("nightly")
	defer c.client.Close()
	schedule := dmutex.Schedule{Period: "daily Asia/Kathmandu"}
	tomorrow := c.machine.Wall().Truncate(day).Add(day)
	for _, at := range []time.Duration{midnight - time.Hour, midnight + time.Hour} {
		sim.advanceWalls(tomorrow.Add(at).Sub(c.machine.Wall()))
		ran := false
		err := c.callWithin("runs "+name, 2*ttl, func(ctx context.Context) (err error) {
			ran, err = c.locks.Mutex(name).DoOnce(ctx, schedule, func(context.Context, *dmutex.Lease) error { return nil })
			return err
		})
		if !ran {
			sim.foundf("jobs: a daily job does not run on a new day", "at %v: %v", c.machine.Wall(), err)
		}
	}
}

// advanceWalls sets the wall clocks of all machines ahead, and lets the nodes notice that.
func (sim *simulation) advanceWalls(step time.Duration) {
	for _, name := range append(sim.nodesBesides(nil), remoteMachines()...) {
		sim.Net.Machine(name).StepWall(step)
	}
	time.Sleep(ttl)
}
