package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	underStress = "five sites, under stress"
	// bestLeader is the site at which etcd's leader serves the five sites fastest.
	bestLeader = 2
	// callGap is the time between the starts of two calls for free locks.
	callGap = 100 * time.Millisecond
	// attemptTimeout limits one attempt of a call. etcd would wait 10 s for a frozen leader.
	attemptTimeout = 2 * time.Second
	// busyPeriod is how long contention is measured.
	busyPeriod = 20 * time.Second
)

// compareStress measures lost packets, frozen servers and contention between five sites.
func compareStress(ctx context.Context, o options, out, progress io.Writer) error {
	sites, err := siteSettings()
	if err != nil {
		return err
	}
	systems := installed(progress)
	lossy, err := newLossyNetwork()
	if err != nil {
		fmt.Fprintf(progress, "leaving out lost packets, which need Linux, root and iproute2: %v\n", err)
	}
	if complete := lossy != nil && len(systems) == len(allSystems()); o.update && !complete {
		return errors.New("-update needs all results: install the missing programs, and run as root")
	}
	systems = slices.DeleteFunc(systems, func(s system) bool { return s.dial == nil })
	systems = append(systems, system{title: titleLongHold, slots: true, prepare: prepareMembers, dial: dialLongHolds})
	fmt.Fprintln(progress, "measuring:", underStress)
	var t table
	five := sites[1]
	if lossy != nil {
		withLoss := five
		withLoss.lossy = lossy
		withLoss.measure = measureStress(losePackets, serveLightLoad)
		if err := measure(ctx, "", withLoss, systems, o, &t); err != nil {
			return err
		}
	}
	five.measure = measureStress(freezeServers, contendBetweenSites, busySemaphore)
	if err := measure(ctx, "", five, systems, o, &t); err != nil {
		return err
	}
	full := t.markdown() + shortFooter()
	if _, err := io.WriteString(out, full); err != nil || !o.update {
		return err
	}
	return replaceResults("README.md", beginStress, full)
}

// A stress measures one row for a cluster. It returns no figure if the row does not apply.
type stress func(context.Context, *cluster) ([]figure, error)

// measureStress returns the measurement of a setting. The clusters mostly wait, so they are
// measured concurrently.
func measureStress(rows ...stress) func(context.Context, []*cluster, options, *table) error {
	return func(ctx context.Context, set []*cluster, _ options, t *table) error {
		ctx, cancel := context.WithTimeout(ctx, 5*patience)
		defer cancel()
		for _, row := range rows {
			figures := make([][]figure, len(set))
			err := together(ctx, len(set), func(ctx context.Context, i int) (err error) {
				if err = set[i].settle(ctx, bestLeader); err == nil {
					figures[i], err = row(ctx, set[i])
				}
				if err != nil {
					return fmt.Errorf("%s: %w", set[i].title, err)
				}
				return nil
			})
			if err != nil {
				return err
			}
			for i, c := range set {
				t.add(underStress, c.title, figures[i]...)
			}
		}
		return nil
	}
}

// settle moves the leader to a site if there is a leader, and then uses all clients for 5 s.
func (c *cluster) settle(ctx context.Context, leader int) error {
	if c.moveLeader != nil {
		// The session of a client may have expired while its server was frozen.
		if err := cmp.Or(c.moveLeader(ctx, c.listen, leader), c.connect(ctx)); err != nil {
			return err
		}
	}
	_, err := timeCalls(ctx, c.clients, 50)
	return err
}

// timeCalls acquires n free locks through the clients in turn, and returns the sorted times in
// seconds. The calls start at a constant rate. A call includes its attempts that have failed.
func timeCalls(ctx context.Context, clients []client, n int) ([]float64, error) {
	seconds := make([]float64, n)
	err := together(ctx, n, func(ctx context.Context, i int) error {
		_ = sleep(ctx, time.Duration(i)*callGap) // The loop ends on the same error.
		for start := time.Now(); ; {
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			acquired := func() { seconds[i] = time.Since(start).Seconds() }
			err := pair(attempt, clients[i%len(clients)], newName(), acquired)
			cancel()
			if seconds[i] > 0 {
				return nil
			}
			if sleep(ctx, callGap/2) != nil {
				return err
			}
		}
	})
	slices.Sort(seconds)
	return seconds, err
}

func losePackets(ctx context.Context, c *cluster) ([]figure, error) {
	const calls = 1500
	c.lossy.lossPercent.Store(1)
	seconds, err := timeCalls(ctx, c.clients, calls)
	return []figure{{"a free lock at 1 % loss, p99", seconds[calls*99/100], showMilliseconds}}, err
}

// serveLightLoad offers calls for free locks at one site, on links with loss and jitter. A call is
// served if its only attempt succeeds in time.
func serveLightLoad(ctx context.Context, c *cluster) ([]figure, error) {
	const calls, gap = 2000, 10 * time.Millisecond
	c.lossy.jitterMS.Store(40)
	var served atomic.Int64
	err := together(ctx, calls, func(ctx context.Context, i int) error {
		if err := sleep(ctx, time.Duration(i)*gap); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		_ = pair(attempt, c.clients[bestLeader], newName(), func() { served.Add(1) }) // The row counts the failures.
		return nil
	})
	return []figure{{"100 locks/s with loss and jitter: served", float64(served.Load()) / calls, showPercent}}, err
}

// freezeServers stops each server in turn, after making it the leader, while the other sites call.
func freezeServers(ctx context.Context, c *cluster) ([]figure, error) {
	var slowest float64
	for site, pid := range c.pids {
		signal := func(name string) error { return command(ctx, "sh", "-c", "kill -"+name+" "+strconv.Itoa(pid)).Run() }
		if err := c.settle(ctx, site); err != nil {
			return nil, err
		}
		if err := signal("STOP"); err != nil {
			return nil, err
		}
		seconds, err := timeCalls(ctx, slices.Delete(slices.Clone(c.clients), site, site+1), 60)
		if err := cmp.Or(err, signal("CONT")); err != nil {
			return nil, err
		}
		slowest = max(slowest, slices.Max(seconds))
	}
	return []figure{{"the slowest call while a server is frozen", slowest, showMilliseconds}}, nil
}

func contendBetweenSites(ctx context.Context, c *cluster) ([]figure, error) {
	return contend(ctx, c.clients, busyPeriod)
}

// busySemaphore counts the leases of callers that hold a slot for a second on average. It leaves out
// the start, when all slots are free.
func busySemaphore(ctx context.Context, c *cluster) (_ []figure, err error) {
	const callers, slots, warmUp = 32, 64, 5 * time.Second
	if !c.slots {
		return nil, nil
	}
	clients := make([]client, len(c.listen))
	for site := range clients {
		v := c.view(site)
		v.slots = slots
		if clients[site], err = c.dial(ctx, v); err != nil {
			return nil, err
		}
	}
	var leases atomic.Int64
	start := time.Now().Add(warmUp)
	_, _, err = repeat(ctx, callers, warmUp+busyPeriod, func(ctx context.Context, i int) error {
		return pair(ctx, clients[i%len(clients)], "semaphore", func() {
			if at := time.Since(start); at >= 0 && at < busyPeriod {
				leases.Add(1)
			}
			time.Sleep(time.Second/2 + rand.N(time.Second))
		})
	})
	label := fmt.Sprintf("%d callers, %d slots: leases", callers, slots)
	return []figure{{label, float64(leases.Load()) / busyPeriod.Seconds(), showRate}}, err
}
