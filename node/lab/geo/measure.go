package geo

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node"
)

// Limits of the options.
const (
	minTTL     = 200 * time.Millisecond
	maxTTL     = 5 * time.Minute
	maxJitter  = 2
	maxLoss    = 0.2
	maxSamples = 1_000_000
)

// Options are the conditions of a measurement.
type Options struct {
	// TTL is the lease TTL.
	TTL time.Duration
	// Jitter is the largest fraction by which a message is slower than half the round trip.
	Jitter float64
	// Loss is the fraction of packets that are lost and retransmitted.
	Loss float64
	// NearestDown makes the member that is nearest to the caller unreachable.
	NearestDown bool
	// Samples is the least number of calls that each result is based on.
	Samples int
	// Seed determines all random choices.
	Seed uint64

	tracer node.Tracer // Observes all members. It may be nil.
}

// Validate returns an error if the options are out of range or do not suit the layout.
func (o Options) Validate(l Layout) error {
	switch {
	case o.TTL < minTTL || o.TTL > maxTTL:
		return fmt.Errorf("a lease TTL of %v is out of range: choose %v to %v", o.TTL, minTTL, maxTTL)
	case !(o.Jitter >= 0 && o.Jitter <= maxJitter):
		return fmt.Errorf("a jitter of %v is out of range: choose 0 to %v, such as 0.3 for 30 %%", o.Jitter, maxJitter)
	case !(o.Loss >= 0 && o.Loss <= maxLoss):
		return fmt.Errorf("a loss of %v is out of range: choose 0 to %v, such as 0.01 for 1 %%", o.Loss, maxLoss)
	case o.Samples < 1 || o.Samples > maxSamples:
		return fmt.Errorf("%d samples are out of range: choose 1 to %d", o.Samples, maxSamples)
	case o.NearestDown && len(l.Sites) < 3:
		return errors.New("two members have no majority while one is down: add a site")
	}
	return nil
}

// Result holds the samples of one row of the report.
type Result struct {
	// Name says what was measured.
	Name string
	// Failures counts the tries of a free lock that failed, or the races without a winner.
	Failures int
	// Sites divides the samples by the site of the caller, in alphabetical order. Only the row for
	// "dmutex lock" on a free lock has them.
	Sites []Result

	times   []time.Duration // The durations of the calls that succeeded. Measure sorts them.
	elapsed time.Duration   // The time in which the calls took turns, or zero if they did not.
}

func (r *Result) record(succeeded bool, d time.Duration) {
	if succeeded {
		r.times = append(r.times, d)
	} else {
		r.Failures++
	}
}

// Cases returns the number of samples, including the failures.
func (r *Result) Cases() int { return len(r.times) + r.Failures }

// Mean returns the mean duration of the calls that succeeded, or zero if there were none.
func (r *Result) Mean() time.Duration {
	var sum time.Duration
	for _, d := range r.times {
		sum += d
	}
	return sum / time.Duration(max(1, len(r.times)))
}

// Percentile returns the duration that p percent of the successful calls did not exceed, or zero if
// there were none. The argument p must be above 0 and at most 100.
func (r *Result) Percentile(p float64) time.Duration {
	if len(r.times) == 0 {
		return 0
	}
	return r.times[int(math.Ceil(p*float64(len(r.times))/100))-1]
}

// Throughput returns the acquisitions per second of a contended lock. It is zero for other rows.
func (r *Result) Throughput() float64 {
	if r.elapsed == 0 {
		return 0
	}
	return float64(len(r.times)) / r.elapsed.Seconds()
}

// row is one line of the report.
type row struct {
	name    string
	measure func(*cluster, *Result)
}

func rows() []row {
	with := func(w workload, options node.CallOptions) func(*cluster, *Result) {
		return func(c *cluster, r *Result) { w(c, options, r) }
	}
	plain := node.CallOptions{}
	command := node.CallOptions{LongHold: true, Token: true}
	try := command
	try.Try = true
	return []row{
		{"bound: nearest majority (Redlock)", majorityBound},
		{"bound: nearest tree quorum", treeBound},
		{"bound: one write to etcd", leaderBound},
		{"free: Lock", with(uncontended, plain)},
		{"free: Lock with token", with(uncontended, node.CallOptions{Token: true})},
		{"free: dmutex lock", with(bySite, command)},
		{"free: dmutex lock --try", with(uncontended, try)},
		{"handoff: Lock", with(handoff, plain)},
		{"handoff: dmutex lock", with(handoff, command)},
		{"contended: Lock", with(contended, plain)},
		{"contended: dmutex lock", with(contended, command)},
		{"race: dmutex lock --try", with(race, try)},
	}
}

// Measure returns the rows of the report for a layout. It computes for up to several seconds with
// the default number of samples. It returns an error if the options are invalid, if a lock has two
// holders, if a fencing token does not rise, or if a lease is lost or a call does not end.
func Measure(l Layout, o Options) ([]Result, error) {
	if err := o.Validate(l); err != nil {
		return nil, err
	}
	var results []Result
	for _, row := range rows() {
		r, err := row.run(l, o)
		if err != nil {
			return nil, err
		}
		results = append(results, r)
	}
	return results, nil
}

// run measures the row on clusters of its own, so that no row influences another.
func (row row) run(l Layout, o Options) (Result, error) {
	l = l.sorted()
	r := Result{Name: row.name}
	for _, out := range outages(l, o.NearestDown) {
		c, err := newCluster(l, o, out)
		if err == nil {
			row.measure(c, &r)
			err = c.err
		}
		if err != nil {
			return Result{}, fmt.Errorf("%s, %s, seed %d: %w", l.Name, row.name, o.Seed, err)
		}
	}
	slices.Sort(r.times)
	for i := range r.Sites {
		slices.Sort(r.Sites[i].times)
	}
	return r, nil
}

// outage says which members of a cluster are up, and which of them are measured as callers.
type outage struct{ up, callers []int }

// outages returns the situations in which each site is the caller once.
func outages(l Layout, nearestDown bool) []outage {
	all := indexes(len(l.Sites))
	if !nearestDown {
		return []outage{{up: all, callers: all}}
	}
	var list []outage
	for _, down := range all {
		callers := slices.DeleteFunc(slices.Clone(all), func(site int) bool { return l.nearest(site) != down })
		if len(callers) > 0 {
			list = append(list, outage{up: without(all, down), callers: callers})
		}
	}
	return list
}
