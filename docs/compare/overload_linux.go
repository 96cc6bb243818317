package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// overloadTTL is short, so that a leader whose renewals starve is lost within one step.
	overloadTTL = 5 * time.Second
	// callTimeout is the deadline of each call.
	callTimeout = time.Second
	// capacityTime is how long the capacity is measured before each load.
	capacityTime = 3 * time.Second
	// stepTime is how long each load lasts. The calls of the first warmUp do not count, because the
	// queues are still filling.
	stepTime = 9 * time.Second
	warmUp   = 3 * time.Second
	// leaders is the number of locks that are held during each load.
	leaders = 9
	// leastGoodput is the share of its peak that dmutex must keep from floodLoad on, as LIMITS.md
	// promises. At lower loads, it can be less efficient, because fewer messages share a system call.
	floodLoad    = 5
	leastGoodput = 0.5
)

// A flooded is a system with the settings of its overload.
type flooded struct {
	system
	// quota is the percentage of a core that each server gets. It is low enough for this program to
	// offer ten times the capacity.
	quota int
	// keepsPeak and keepsLeaders are the highest multiples of its capacity at which the system must
	// do so. Otherwise the run fails.
	keepsPeak, keepsLeaders float64
}

func floodedSystems() []flooded {
	named := func(title string) system {
		all := allSystems()
		return all[slices.IndexFunc(all, func(s system) bool { return s.title == title })]
	}
	recovered := named(titleEtcd)
	recovered.dial = dialRecoveredEtcd
	return []flooded{
		{named(titleDmutex), 2, 10, 10},
		{system{title: titleConnect, prepare: prepareAgentAPIs, dial: dialConnect}, 10, 10, 10},
		{system{title: titlePlainHTTP, prepare: prepareAgentAPIs, dial: dialPlainHTTP}, 10, 0, 2},
		{system: named(titleRedsync), quota: 2},
		{system: recovered, quota: 10},
	}
}

// dialRecoveredEtcd is like dialEtcd, but first waits until each member has applied the backlog of
// the previous load. Until then, the member refuses writes, and a linearizable read blocks.
func dialRecoveredEtcd(ctx context.Context, v view) (client, error) {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, addr := range v.addrs {
		conn, err := connectEtcd(view{local: addr})
		if err != nil {
			return nil, err
		}
		_, err = conn.Get(limited, newName())
		if err := cmp.Or(err, conn.Close()); err != nil {
			return nil, fmt.Errorf("wait for the member at %s: %w", addr, err)
		}
	}
	return dialEtcd(ctx, v)
}

// compareOverload measures the goodput of each system beyond its capacity.
func compareOverload(ctx context.Context, o options, out, progress io.Writer) (err error) {
	titles, ok := map[string][]string{
		"dmutex": {titleDmutex, titleConnect},
		"http":   {titlePlainHTTP},
		"all":    nil,
	}[o.overload]
	if !ok {
		return errors.New("-overload takes dmutex, http or all")
	}
	systems := slices.DeleteFunc(floodedSystems(), func(f flooded) bool {
		unwanted := titles != nil && !slices.Contains(titles, f.title)
		return unwanted || !isInstalled(progress, f.title, f.needs)
	})
	if o.update && len(systems) < len(floodedSystems()) {
		return errors.New("-update needs all results: install the missing programs, and use -overload all")
	}
	var undo cleanup
	defer func() { err = errors.Join(err, undo.run()) }()
	dir, err := tempDir("", &undo)
	if err != nil {
		return err
	}
	program, err := buildProgram(ctx, dir)
	if err != nil {
		return err
	}
	curves, err := measureCurves(ctx, program, systems, o, progress, &undo)
	if err != nil {
		return err
	}
	var broken error
	for i, f := range systems {
		broken = errors.Join(broken, f.check(curves[i]))
	}
	results := overloadTable(curves) + fmt.Sprintf("\nRounds: %d. ", o.rounds) + shortFooter()
	if _, err := io.WriteString(out, results); err != nil || broken != nil || !o.update {
		return cmp.Or(err, broken)
	}
	return errors.Join(
		replaceResults("README.md", beginOverload, results),
		os.WriteFile("overload.svg", []byte(overloadChart(curves)), 0o644),
	)
}

// measureCurves returns the median curve of each system. Each round starts new servers. One round
// is not enough, because the CPU time of the same work varies by a fifth on a virtual machine.
func measureCurves(
	ctx context.Context, program string, systems []flooded, o options, progress io.Writer, undo *cleanup,
) (medians []curve, _ error) {
	rounds := make([][]curve, len(systems))
	for range o.rounds {
		for i, f := range systems {
			c := curve{title: f.title, quota: f.quota}
			s := setting{name: localhost, ttl: overloadTTL}
			s.measure = func(ctx context.Context, set []*cluster, _ options, _ *table) error {
				return c.measure(ctx, set[0], undo)
			}
			if err := measure(ctx, program, s, []system{f.system}, o, nil); err != nil {
				return nil, fmt.Errorf("%s: %w", f.title, err)
			}
			fmt.Fprint(progress, "measured: ", c.row())
			rounds[i] = append(rounds[i], c)
		}
	}
	for _, curves := range rounds {
		medians = append(medians, medianCurve(curves))
	}
	return medians, nil
}

// check returns an error if the system has broken a promise.
func (f flooded) check(c curve) (err error) {
	for _, p := range c.points {
		if floodLoad <= p.load && p.load <= f.keepsPeak && p.goodput < leastGoodput*c.peak() {
			err = errors.Join(err, fmt.Errorf("%s serves only %s of its peak at %g times its capacity",
				f.title, showPercent(p.goodput/c.peak()), p.load))
		}
		if p.load <= f.keepsLeaders && p.lost > 0 {
			err = errors.Join(err, fmt.Errorf("%s loses %d leaders at %g times its capacity", f.title, p.lost, p.load))
		}
	}
	return err
}

// measure offers multiples of a cluster's capacity. It finds the capacity again for each load,
// because the speed of the machine drifts.
func (c *curve) measure(ctx context.Context, servers *cluster, undo *cleanup) error {
	groups, err := confineServers(servers.pids, undo)
	if err != nil {
		return err
	}
	var capacities []float64
	for _, load := range loads() {
		// Each load begins with healthy servers and new clients, whatever the previous one has
		// left.
		clients, stop, err := startLeaders(ctx, servers)
		if err := cmp.Or(err, setQuota(groups, c.quota)); err != nil {
			return err
		}
		capacity, err := findCapacity(ctx, clients)
		if err != nil {
			return err
		}
		goodput := offer(ctx, clients, load*capacity)
		if err := setQuota(groups, 100); err != nil {
			return err
		}
		c.points = append(c.points, point{load: load, goodput: goodput, lost: stop()})
		capacities = append(capacities, capacity)
	}
	c.capacity = median(capacities)
	return nil
}

// findCapacity returns the throughput of a closed-loop workload, in calls per second.
func findCapacity(ctx context.Context, clients []client) (float64, error) {
	var turn atomic.Uint64
	calls, seconds, err := repeat(ctx, 2*goroutines, capacityTime, func(ctx context.Context, _ int) error {
		lockInTime(ctx, clients[turn.Add(1)%localServers], time.Now())
		return nil
	})
	return calls / seconds, err
}

// confineServers moves each server into a cgroup of its own.
func confineServers(pids []int, undo *cleanup) (groups []cgroup, _ error) {
	hierarchy := "cpu"
	if onlyCgroupV2() {
		hierarchy = unified
	}
	for _, pid := range pids {
		group, err := newLimitedCgroup(hierarchy, undo)
		if err = cmp.Or(err, group.set("cgroup.procs", strconv.Itoa(pid))); err != nil {
			return nil, fmt.Errorf("limit the CPU of a server, which needs root: %w", err)
		}
		groups = append(groups, group)
	}
	return groups, nil
}

// setQuota gives each cgroup a percentage of a core. The period is short, because a server pauses
// for most of it.
func setQuota(groups []cgroup, percent int) (err error) {
	const leastQuota = 1000 // In microseconds, like the period.
	period := max(20_000, leastQuota*100/percent+1)
	quota := strconv.Itoa(period * percent / 100)
	for _, g := range groups {
		if onlyCgroupV2() {
			err = errors.Join(err, g.set("cpu.max", fmt.Sprint(quota, " ", period)))
		} else {
			err = errors.Join(err, g.set("cpu.cfs_period_us", strconv.Itoa(period)), g.set("cpu.cfs_quota_us", quota))
		}
	}
	return err
}

// startLeaders returns a new client for each server, which also hold the leaders' locks. The
// function stop releases those locks, and returns how many of them were lost.
func startLeaders(ctx context.Context, servers *cluster) (clients []client, stop func() int, _ error) {
	for i := range localServers {
		v := servers.view(i)
		c, err := servers.dial(ctx, v)
		if err != nil {
			return nil, nil, err
		}
		clients = append(clients, c)
	}
	renewing, stopRenewing := context.WithCancel(ctx)
	var locks []held
	stop = func() (lost int) {
		stopRenewing()
		for _, h := range locks {
			if h.unlock() != nil {
				lost++
			}
		}
		return lost
	}
	for i := range leaders {
		h, err := clients[i%len(clients)](ctx, newName())
		if err != nil {
			stop()
			return nil, nil, err
		}
		locks = append(locks, h)
		go h.keep(renewing, servers.ttl)
	}
	return clients, stop, nil
}

// offer starts calls at random times with a mean rate per second, whether or not earlier ones have
// returned. It returns the rate of those that have succeeded in time.
func offer(ctx context.Context, clients []client, rate float64) float64 {
	var good atomic.Int64
	var calls sync.WaitGroup
	start := time.Now()
	for at := start; at.Before(start.Add(stepTime)) && ctx.Err() == nil; {
		time.Sleep(time.Until(at))
		began := at
		calls.Go(func() {
			if lockInTime(ctx, clients[rand.N(len(clients))], began) && began.Sub(start) >= warmUp {
				good.Add(1)
			}
		})
		at = at.Add(time.Duration(rand.ExpFloat64() / rate * float64(time.Second)))
	}
	time.Sleep(callTimeout) // Later results are too late, and some calls outlast their context.
	return float64(good.Load()) / (stepTime - warmUp).Seconds()
}

// lockInTime acquires and releases a new lock, and reports whether it was acquired within
// callTimeout of the given time.
func lockInTime(ctx context.Context, c client, began time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, began.Add(callTimeout))
	defer cancel()
	h, err := c(ctx, newName())
	if err != nil {
		return false
	}
	inTime := ctx.Err() == nil
	_ = h.unlock() // The lock expires if this fails.
	return inTime
}
