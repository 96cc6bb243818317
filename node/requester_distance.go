package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// distance is the round-trip time to a member without jitter. It decides which members a requester
// contacts, so it must be stable (R64). Timeouts use peer.roundTrip, which follows every delay.
type distance struct {
	trip Duration

	// These fields describe the latest consecutive samples that were clearly longer than trip.
	longer   int
	shortest Duration
}

// samplesToRise is the number of consecutive longer samples after which a distance rises.
const samplesToRise = 8

// addSample updates the distance with a measured round trip. Jitter only adds to a round trip, so
// one shorter sample lowers the distance, whereas only a lasting change raises it.
func (d *distance) addSample(sample Duration) {
	switch {
	case sample < d.trip-d.trip/16:
		*d = distance{trip: sample}
	case sample <= d.trip+d.trip/4:
		*d = distance{trip: d.trip}
	default:
		d.longer++
		d.shortest = min(sample, cmp.Or(d.shortest, sample))
		if d.longer == samplesToRise {
			*d = distance{trip: d.shortest}
		}
	}
}

// minSaving is the least time that bypassing a member must save (R64). It exceeds the round trips
// within a region, where the smallest quorum is the best one.
const minSaving = 5 * Millisecond

// withoutFar returns the members in up that are not clearly farther than the nearest quorum of the
// tree (R64).
func (env *environment) withoutFar(tree *quorum.Tree, up quorum.Set) quorum.Set {
	if env.maxDistance(up) <= minSaving || !tree.Contains(up) {
		return up
	}
	// Bottleneck maximizes the lowest value in a quorum, so the distances are negated.
	for i := range env.weights {
		env.weights[i] = -int64(forever)
		if up.Has(i) {
			env.weights[i] = -int64(env.peers[i].distance.trip)
		}
	}
	nearest := Duration(-tree.Bottleneck(env.weights))
	return up.Filter(func(i int) bool { return env.peers[i].distance.trip <= nearest+max(nearest/16, minSaving) })
}

// nearestFirst returns the numbers of all members, ordered by distance. The result is valid until
// the next call.
func (pt *peerTable) nearestFirst() []int {
	for i := range pt.nearest {
		pt.nearest[i] = i
	}
	slices.SortStableFunc(pt.nearest, func(a, b int) int {
		return cmp.Compare(pt.peers[a].distance.trip, pt.peers[b].distance.trip)
	})
	return pt.nearest
}

// maxDistance returns the distance of the farthest of the given members.
func (pt *peerTable) maxDistance(s quorum.Set) Duration {
	var far Duration
	for i := range s.All() {
		far = max(far, pt.peers[i].distance.trip)
	}
	return far
}
