package geo

import (
	"math"
	"slices"
	"time"

	"github.com/treequorum/dmutex/quorum"
)

// The functions in this file add up round trips. They ignore jitter, loss, disks and computation,
// so they are lower bounds.

// majorityRoundTrip returns the round trip from a site to its nearest majority.
func (c *cluster) majorityRoundTrip(site int) time.Duration {
	var roundTrips []time.Duration
	for _, to := range c.up {
		roundTrips = append(roundTrips, c.layout.RoundTrips[site][to])
	}
	slices.Sort(roundTrips)
	return roundTrips[quorum.Majority(len(c.members))-1]
}

// majorityBound is the cost of Redlock with a Redis server at each site.
func majorityBound(c *cluster, r *Result) {
	for _, site := range c.callers {
		r.record(true, c.majorityRoundTrip(site))
	}
}

// treeBound is the round trip to the nearest tree quorum. If the members that are up contain no
// tree quorum, a majority takes its place.
func treeBound(c *cluster, r *Result) {
	for rotation := range c.members {
		tree, err := quorum.New(len(c.members), rotation)
		if err != nil {
			c.fail("build a quorum tree: %w", err)
			return
		}
		for _, site := range c.callers {
			// Bottleneck maximizes the minimum, so it gets the round trips with a negative sign.
			negated := slices.Repeat([]int64{math.MinInt64}, len(c.members))
			for _, to := range c.up {
				negated[to] = -int64(c.layout.RoundTrips[site][to])
			}
			if best := tree.Bottleneck(negated); best != math.MinInt64 {
				r.record(true, time.Duration(-best))
			} else {
				r.record(true, c.majorityRoundTrip(site))
			}
		}
	}
}

// leaderBound is the cost of one write to etcd, which travels to the leader and from there to the
// leader's nearest majority. Every site is the leader equally often.
func leaderBound(c *cluster, r *Result) {
	for _, site := range c.callers {
		for _, leader := range c.up {
			r.record(true, c.layout.RoundTrips[site][leader]+c.majorityRoundTrip(leader))
		}
	}
}
