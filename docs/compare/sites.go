package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node/lab/geo"
	"github.com/treequorum/dmutex/quorum"
)

// The names of the settings.
const (
	localhost  = "localhost"
	threeSites = "three sites"
	fiveSites  = "five sites"
)

// The lease TTLs of the benchmark, which are the same in all systems.
const (
	localTTL = 3 * time.Second
	sitesTTL = 10 * time.Second
	shortTTL = 500 * time.Millisecond
)

const (
	// samples is the least number of measurements of the library in one pass.
	samples = 12
	// sitesHold is the least time for which a lock is held before a handoff. It lets the farthest
	// waiter join the queue.
	sitesHold = 2 * time.Second
	// spacing is the time between two concurrent measurements, which use the sites in turn. It keeps
	// them from overlapping at one site, where etcd would make one read wait for another.
	spacing = 250 * time.Millisecond
)

// A setting is a network and a lease TTL with which the systems are compared.
type setting struct {
	name       string
	ttl        time.Duration
	roundTrips [][]time.Duration // The round trips between the sites, or nil on localhost.
	lossy      *lossyNetwork     // The network between the sites, or nil for proxies that only delay.
	measure    func(context.Context, []*cluster, options, *table) error
}

func (s setting) hasSites() bool { return s.roundTrips != nil }

// siteSettings returns the settings with several sites. "dmutexlab geo" also shows these layouts.
func siteSettings() ([]setting, error) {
	three, err3 := geo.Regions("eu-west-1", "us-east-1", "us-west-2")
	five, err5 := geo.Regions("ap-southeast-1", "eu-central-1", "eu-west-1", "us-east-1", "us-west-2")
	return []setting{
		{name: threeSites, ttl: sitesTTL, roundTrips: three.RoundTrips, measure: measureSites},
		{name: fiveSites, ttl: sitesTTL, roundTrips: five.RoundTrips, measure: measureSites},
	}, errors.Join(err3, err5)
}

// A pass measures a cluster with one placement of the server that matters most. The number of the
// pass is both the site of etcd's leader and the rotation of dmutex's quorum tree.
type pass struct {
	*cluster
	number int
	prefix string // The names of the values of the pass begin with prefix.
}

// A siteWorkload returns the mean time in seconds that an operation takes over all sites.
type siteWorkload struct {
	label   string
	applies bool
	measure func(pass, context.Context) (float64, error)
	means   []float64 // The result of each pass.
}

// measureSites adds the means over all passes to the table. For a system with a leader, it also
// adds the best pass. The clusters mostly wait, so they are measured concurrently.
func measureSites(ctx context.Context, set []*cluster, _ options, t *table) error {
	results := make([][]siteWorkload, len(set))
	err := together(ctx, len(set), func(ctx context.Context, i int) error {
		c := set[i]
		results[i] = slices.DeleteFunc([]siteWorkload{
			{label: labelAcquire, applies: c.clients != nil, measure: pass.acquire},
			{label: labelPair, applies: c.clients != nil, measure: pass.lockAndUnlock},
			{label: labelHandoff, applies: c.clients != nil, measure: pass.handoff},
			{label: labelUpdate, applies: c.updaters != nil, measure: pass.updateNew},
			{label: "update an existing value", applies: c.updaters != nil, measure: pass.updateExisting},
			{label: labelCommand, applies: c.commands != nil, measure: pass.runCommand},
		}, func(w siteWorkload) bool { return !w.applies })
		for number := range c.listen {
			if err := (pass{c, number, newName()}).run(ctx, results[i]); err != nil {
				return fmt.Errorf("%s: %w", c.title, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, c := range set {
		for _, w := range results[i] {
			t.add(c.name, c.title, figure{w.label, mean(w.means), showMilliseconds})
			if c.moveLeader != nil {
				t.add(c.name, titleBestEtcd, figure{w.label, slices.Min(w.means), showMilliseconds})
			}
		}
	}
	return nil
}

// run adds one result to each workload.
func (p pass) run(ctx context.Context, workloads []siteWorkload) error {
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	if p.moveLeader != nil {
		if err := p.moveLeader(ctx, p.listen, p.number); err != nil {
			return fmt.Errorf("move the leader: %w", err)
		}
		if _, err := p.acquire(ctx); err != nil { // Afterwards every member knows the leader.
			return err
		}
	}
	for i, w := range workloads {
		result, err := w.measure(p, ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", w.label, err)
		}
		workloads[i].means = append(w.means, result)
	}
	return nil
}

// lockName returns a new name whose quorum tree has the rotation of the pass.
func (p pass) lockName() string { return p.rotated(newName()) }

// rotated extends a name so that its quorum tree has the rotation of the pass.
func (p pass) rotated(base string) string { return rotatedName(base, p.number, len(p.listen)) }

// rotatedName extends a name so that its quorum tree of n members has the given rotation.
func rotatedName(base string, rotation, n int) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(base, "-", i); quorum.Rotation(name, n) == rotation {
			return name
		}
	}
}

// meanOf measures n cases equally often, and returns the mean in seconds. The measurements mostly
// wait, so they run concurrently. Measurement i starts after i times gap, and has case i modulo n.
func meanOf(
	ctx context.Context,
	n int,
	gap time.Duration,
	measure func(context.Context, int) (time.Duration, error),
) (float64, error) {
	seconds := make([]float64, (samples+n-1)/n*n)
	err := together(ctx, len(seconds), func(ctx context.Context, i int) error {
		time.Sleep(time.Duration(i) * gap)
		took, err := measure(ctx, i)
		seconds[i] = took.Seconds()
		return err
	})
	return mean(seconds), err
}

// client returns the client for measurement i.
func (p pass) client(i int) client { return p.clients[i%len(p.clients)] }

func (p pass) acquire(ctx context.Context) (float64, error) {
	return meanOf(ctx, len(p.clients), spacing/10, func(ctx context.Context, i int) (took time.Duration, err error) {
		start := time.Now()
		err = pair(ctx, p.client(i), p.lockName(), func() { took = time.Since(start) })
		return took, err
	})
}

func (p pass) lockAndUnlock(ctx context.Context) (float64, error) {
	return meanOf(ctx, len(p.clients), spacing/10, func(ctx context.Context, i int) (time.Duration, error) {
		start := time.Now()
		err := pair(ctx, p.client(i), p.lockName(), nil)
		return time.Since(start), err
	})
}

// handoff measures a handoff from each site to each other site. All waiters join their queues
// first, and the holders then unlock one after another.
func (p pass) handoff(ctx context.Context) (float64, error) {
	n := len(p.clients)
	return meanOf(ctx, n*(n-1), 0, func(ctx context.Context, i int) (time.Duration, error) {
		holder := p.client(i + 1 + i/n%(n-1))
		return timeHandoff(ctx, holder, p.client(i), p.lockName(), sitesHold+time.Duration(i)*spacing)
	})
}

func (p pass) updateNew(ctx context.Context) (float64, error) { return p.update(ctx, 0) }

// updateExisting updates the values that updateNew has created, each from another site.
func (p pass) updateExisting(ctx context.Context) (float64, error) { return p.update(ctx, 1) }

// update increments the counters of the pass, which must have the count old.
func (p pass) update(ctx context.Context, old int) (float64, error) {
	return meanOf(ctx, len(p.updaters), spacing, func(ctx context.Context, i int) (time.Duration, error) {
		start := time.Now()
		count, err := p.updaters[(i+old)%len(p.updaters)](ctx, p.rotated(fmt.Sprint(p.prefix, "/", i)))
		if err == nil && count != uint64(old)+1 {
			err = errLostUpdate
		}
		return time.Since(start), err
	})
}

// runCommand measures one site at a time, because starting a program keeps a core busy.
func (p pass) runCommand(ctx context.Context) (float64, error) {
	var seconds []float64
	for site := range p.commands {
		took, err := p.timeCommand(ctx, site, p.lockName())
		if err != nil {
			return 0, err
		}
		seconds = append(seconds, took.Seconds())
	}
	return mean(seconds), nil
}
