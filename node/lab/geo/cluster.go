package geo

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

const (
	// minRetransmit is the least time that Linux adds to the round trip before it retransmits a
	// packet (TCP_RTO_MIN in include/net/tcp.h).
	minRetransmit = 200 * time.Millisecond
	// diskWrite is how long a write to a state directory takes.
	diskWrite = 2 * time.Millisecond
	// wallClock is the wall clock at the start, in nanoseconds since the Unix epoch.
	wallClock = 1_750_000_000 * int64(time.Second)
	// drift is the library's default bound on the clock drift, in parts per million.
	drift = 100_000
	// patience is how many lease TTLs a workload may wait before the measurement is given up.
	patience = 1000
)

// cluster connects the cores of a layout in virtual time.
type cluster struct {
	timeline
	outage
	Options
	layout  Layout
	rand    *rand.Rand // The choices of the workload, which do not depend on the number of messages.
	network *rand.Rand // The jitter and the losses.
	members []*member
	locks   []*lock // One lock for each rotation of the quorum tree.
	calls   map[node.CallID]*call
	lastID  node.CallID
	err     error // The first failure. Time does not advance after a failure.
}

// member is a core and the state of its driver.
type member struct {
	site    int
	core    *node.Core
	crashed bool
	tickAt  node.Instant    // When the timer fires, or zero if it is not set.
	busyTo  []time.Duration // When the latest message to each site arrives.
}

// newCluster returns a cluster that has finished its startup. If the outage has a member that is
// down, the other members have noticed that.
func newCluster(l Layout, o Options, out outage) (*cluster, error) {
	c := &cluster{
		Options: o,
		outage:  out,
		layout:  l,
		rand:    rand.New(rand.NewPCG(o.Seed, 1)),
		network: rand.New(rand.NewPCG(o.Seed, 2)),
		locks:   newLocks(len(l.Sites)),
		calls:   make(map[node.CallID]*call),
	}
	for site, name := range l.Sites {
		core, err := node.New(node.Config{
			Name:            name,
			Members:         l.Sites,
			PersistentState: new(node.PersistentState),
			LeaseTTL:        node.Duration(o.TTL),
			Drift:           drift,
			Tracer:          o.tracer,
			Incarnation:     node.Incarnation{Start: wallClock, Random: c.rand.Uint64()},
		}, c.instant(), wallClock+int64(c.now))
		if err != nil {
			return nil, err
		}
		core.SetFounding(c.instant(), true)
		m := &member{site: site, core: core, busyTo: make([]time.Duration, len(l.Sites))}
		c.members = append(c.members, m)
		c.drain(m)
		// Members that start at the same instant would send their keep-alives in step.
		c.sleep(c.random(o.TTL / time.Duration(len(l.Sites))))
	}
	c.sleep(3 * o.TTL)
	for _, m := range c.members {
		m.crashed = !slices.Contains(out.up, m.site)
	}
	c.sleep(2 * o.TTL)
	return c, c.err
}

// newLocks returns locks whose trees have the rotations 0 to n-1.
func newLocks(n int) []*lock {
	var locks []*lock
	for i := 0; len(locks) < n; i++ {
		if name := fmt.Sprintf("job%d", i); quorum.Rotation(name, n) == len(locks) {
			locks = append(locks, &lock{name: name})
		}
	}
	return locks
}

// random returns a duration from zero to limit.
func (c *cluster) random(limit time.Duration) time.Duration {
	return time.Duration(c.rand.Float64() * float64(limit))
}

func (c *cluster) fail(format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf(format, args...)
	}
}

// runUntil advances the time until done returns true or the cluster has failed.
func (c *cluster) runUntil(done func() bool) {
	for limit := c.now + patience*c.TTL; c.err == nil && !done(); c.advance() {
		if c.now > limit {
			c.fail("a call did not end within %d lease TTLs: choose a longer TTL", patience)
		}
	}
}

func (c *cluster) sleep(d time.Duration) {
	awake := false
	c.after(d, func() { awake = true })
	c.runUntil(func() bool { return awake })
}

// step calls a core, unless its member has crashed, and carries out what the core asks for.
func (c *cluster) step(m *member, f func(now node.Instant)) {
	if !m.crashed {
		f(c.instant())
		c.drain(m)
	}
}

// drain carries out the output of a core, and sets its timer.
func (c *cluster) drain(m *member) {
	out := m.core.TakeOutput()
	for _, msg := range out.Messages {
		c.send(m, msg)
	}
	for i := range out.Events {
		c.observe(&out.Events[i])
	}
	if out.Write != nil {
		c.after(diskWrite, func() { c.step(m, func(now node.Instant) { m.core.Written(now, true) }) })
	}
	if out.Append != nil {
		c.after(diskWrite, func() { c.step(m, func(now node.Instant) { m.core.Values().Appended(now, true) }) })
	}
	next := max(m.core.NextTick(), c.instant())
	if m.tickAt != 0 && m.tickAt <= next {
		return
	}
	m.tickAt = next
	c.after(time.Duration(next.Sub(c.instant())), func() {
		if m.tickAt == next {
			m.tickAt = 0
			c.step(m, m.core.Tick)
		}
	})
}

// send delivers a message after its delay, but not before the previous message on its connection.
func (c *cluster) send(from *member, msg node.Message) {
	site, _ := slices.BinarySearch(c.layout.Sites, msg.To)
	if site >= len(c.members) { // The receiver has not started yet.
		return
	}
	to := c.members[site]
	from.busyTo[site] = max(from.busyTo[site], c.now+c.delay(c.layout.RoundTrips[from.site][site]))
	c.after(from.busyTo[site]-c.now, func() { c.step(to, func(now node.Instant) { to.core.Step(now, msg) }) })
}

// delay returns how long one message takes. Each loss of its packet adds a retransmission timeout,
// which doubles from one attempt to the next.
func (c *cluster) delay(roundTrip time.Duration) time.Duration {
	d := time.Duration(float64(roundTrip/2) * (1 + c.Jitter*c.network.Float64()))
	for timeout := roundTrip + minRetransmit; c.network.Float64() < c.Loss; timeout *= 2 {
		d += timeout
	}
	return d
}
