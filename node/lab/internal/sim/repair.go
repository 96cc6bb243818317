package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

// Ending describes how a cluster reached its final list. If several endings apply to a run, the
// highest one counts.
type Ending uint8

const (
	endedByItself      Ending = iota // The operators only gave the list to every node.
	endedLateFounding                // The faults had prevented the founding.
	endedRecovered                   // Half of the voters had lost their directories.
	endedCommitLost                  // Every directory that knew the last commit was lost.
	endedClusterLost                 // No directory knew the cluster, so the hosts founded a new one.
	endedSecondCluster               // Empty hosts had founded another cluster.
	endOfEndings
)

// String describes the ending in the summary of a run.
func (e Ending) String() string {
	return [endOfEndings]string{
		endedByItself:      "reached the final list by themselves",
		endedLateFounding:  "reached it after a founding that the faults had prevented",
		endedRecovered:     "needed recover, because half of the voters had lost their directories",
		endedCommitLost:    "needed recover, because every directory that knew the last commit was lost",
		endedClusterLost:   "needed a new founding, because no directory knew the cluster",
		endedSecondCluster: "had init found a second cluster on empty hosts; the older cluster was wiped",
	}[e]
}

// These constants bound the repair, in lease TTLs.
const (
	stalledAfter    = 10 // The longest time without a commit.
	convergedWithin = 60 // The longest time until the final list is reached.
	// The longest time until a resting client learns of a commit (R71), on the slowest clock.
	followedWithin = 21
)

// repair is the phase between the faults and the liveness checks in which operators give one list
// to every node. The cluster must reach that list by itself if a majority of the voters have kept
// their directories. Otherwise the operators run recover, or found a new cluster.
type repair struct {
	*sim
	active   bool
	final    settings
	founding bool // The operators run init until a directory knows a cluster.
	ending   Ending
	began    moment
	seen     *membership.Configuration // The latest configuration at the previous poll.
	seenAt   moment                    // When the cluster last made progress, or was helped.
	finished func()
}

// needed reports whether the members of the cluster may differ from the list of some node.
func (r *repair) needed() bool {
	if !r.opt.hasMembership() {
		return false
	}
	return r.opt.Change.Spares > 0 || r.mayHaveLostDirectory() ||
		slices.ContainsFunc(r.operators.hosts(), func(p *process) bool {
			return p.configuration() == nil
		})
}

// mayHaveLostDirectory reports whether a host was wiped or had a twin.
func (r *repair) mayHaveLostDirectory() bool {
	return r.stats.Wipes > 0 || slices.ContainsFunc(r.pairs, func(x *pair) bool { return x.machines[0].isHost() })
}

// begin gives the final list to every node, and calls finished when the cluster has reached it.
func (r *repair) begin(finished func()) {
	r.active = true
	r.finished = finished
	r.began = r.now
	r.seenAt = r.now
	r.final = settings{peers: r.operators.lists[0], ttl: r.opt.TTL}
	if r.opt.Change.Every > 0 {
		r.final.peers = r.operators.drawList()
	}
	r.trace("THE FINAL LIST is %v", r.final.peers)
	r.removeTwins()
	r.giveFinalList()
	if r.history.latest == nil {
		r.found(endedLateFounding)
	}
	r.poll()
}

// found runs init at one host of the final list, until a directory knows a cluster.
func (r *repair) found(ending Ending) {
	r.ending = ending
	r.founding = true
	listed := slices.DeleteFunc(r.operators.hosts(), func(p *process) bool {
		return !slices.Contains(r.final.peers, p.name)
	})
	r.founders.repeat(pick(r.rand, listed...), func() bool { return r.seen != nil })
}

// removeTwins switches one of two hosts with the same name off for good. It keeps the voter.
func (r *repair) removeTwins() {
	for _, x := range r.pairs {
		if p := x.machines[1]; p.isHost() {
			if p.votesIn(r.history.latest) {
				p = p.twin()
			}
			r.operators.switchOff(p)
			p.removed = true
		}
	}
}

func (r *repair) giveFinalList() {
	for _, p := range r.procs {
		if !p.removed {
			r.operators.give(p, r.final, byReload)
		}
	}
}

func (r *repair) poll() {
	known := r.wipeOtherClusters()
	if known != r.seen {
		r.seen = known
		r.seenAt = r.now
	}
	switch {
	case r.reached(r.final.peers):
		r.finish()
		return
	case r.reachedBy(r.withoutClients(), r.final.peers) && r.now.sub(r.seenAt) <= followedWithin*r.opt.TTL:
	case r.now.sub(r.began) > convergedWithin*r.opt.TTL:
		r.violate("the configuration keeps changing")
	case r.now.sub(r.seenAt) > stalledAfter*r.opt.TTL:
		r.seenAt = r.now
		r.help(known)
	}
	r.after(r.opt.TTL/4, r.poll)
}

// withoutClients returns the nodes that never rest. A spare host runs a client until it is listed.
func (r *repair) withoutClients() []*process {
	return slices.DeleteFunc(r.operators.hosts(), (*process).runsClient)
}

func (r *repair) finish() {
	r.trace("THE FINAL LIST IS REACHED")
	if len(r.history.clusters) > 1 && r.ending != endedClusterLost {
		r.ending = endedSecondCluster
	}
	r.stats.Endings[r.ending]++
	if r.ending == endedByItself {
		r.stats.Convergence[r.now.sub(r.began)/r.opt.TTL]++
	}
	r.active = false
	r.quietAt = r.now
	r.finished()
}

// reached reports whether the listed hosts are settled voters, whether there is no other voter, and
// whether every node that is switched on knows that configuration.
func (r *repair) reached(list []string) bool { return r.reachedBy(r.procs, list) }

// reachedBy is like reached, but considers only the given nodes.
func (r *repair) reachedBy(procs []*process, list []string) bool {
	c := r.byName[list[0]].running().configuration()
	// A ballot in progress may still commit a step that an earlier list has asked for.
	if c == nil || !slices.Equal(c.Names(), list) || r.now <= r.net.paxosUntil {
		return false
	}
	return !slices.ContainsFunc(procs, func(p *process) bool {
		if p.core == nil {
			return !p.down && !p.twinRuns()
		}
		own := p.core.Configuration()
		if own == nil || own.Cluster != c.Cluster || own.Version != c.Version || p.stopping || p.paused {
			return true
		}
		if !slices.Contains(list, p.name) {
			return false
		}
		// A voter that has accepted a step completes that step, whatever the list says.
		// Writes of the ceiling go on for as long as tokens are committed, so they do not matter.
		accepting := p.disk.writing != nil && p.disk.writing.Membership.Value != nil
		if !p.votesIn(c) || p.disk.read().Membership.Value != nil || accepting {
			return true
		}
		status := p.core.Status(p.now())
		return !status.Settled || status.DiskFailing
	})
}

// configuration returns the committed configuration in the machine's directory, or nil.
func (p *process) configuration() *membership.Configuration {
	if c := p.disk.read().Membership.Configuration; c.Committed() {
		return c
	}
	return nil
}

// wipeOtherClusters keeps the newest cluster that a directory knows, and wipes the hosts of all
// other clusters. It returns the latest configuration that a directory knows, or nil.
func (r *repair) wipeOtherClusters() *membership.Configuration {
	var known *membership.Configuration
	age := func(c *membership.Configuration) int { return -slices.Index(r.history.clusters, c.Cluster) }
	isNewest := func(c *membership.Configuration) bool {
		switch {
		case known == nil:
			return true
		case c.Cluster == known.Cluster:
			return c.Version > known.Version
		}
		return age(c) < age(known)
	}
	hosts := r.operators.hosts()
	for _, p := range hosts {
		if c := p.configuration(); c != nil && isNewest(c) {
			known = c
		}
	}
	for _, p := range hosts {
		if c := p.configuration(); c != nil && c.Cluster != known.Cluster {
			r.operators.wipe(p)
			r.start(p)
		}
	}
	if known != nil && known.Cluster != r.history.latest.Cluster {
		r.history.useConfiguration(known)
	}
	return known
}

// help is called when the cluster has stalled at the given configuration, which may be nil.
func (r *repair) help(known *membership.Configuration) {
	// After an edit of the peers, a founder may give up its directory ID, which is like a wipe.
	withdrew := r.history.withdrawn && r.stats.Edits > 0
	switch {
	case r.history.latest != nil && !r.mayHaveLostDirectory() && !withdrew:
		r.violate("the change has stalled, although no host was wiped")
	case known == nil && !r.founding:
		r.found(endedClusterLost)
	case known == nil:
		r.violate("the founding has stalled")
	case r.hasMajority(known):
		r.violate("the change has stalled, although a majority of the voters have their directories")
	case r.hasMajority(r.history.latest):
		r.recover(endedCommitLost)
	default:
		r.recover(endedRecovered)
	}
}

// hasMajority reports whether a majority of the voters of c have their directories.
func (r *repair) hasMajority(c *membership.Configuration) bool {
	intact := slices.DeleteFunc(r.operators.hosts(), func(p *process) bool { return !p.votesIn(c) })
	return len(intact) >= quorum.Majority(len(c.Voters))
}

// recover makes any host that knows the cluster the only voter, even one with an old version.
func (r *repair) recover(ending Ending) {
	r.ending = max(r.ending, ending)
	survivors := slices.DeleteFunc(r.operators.hosts(), func(p *process) bool { return p.configuration() == nil })
	r.operators.recover(pick(r.rand, survivors...))
}

// recover does what the command "dmutex recover" does: it stops a host, rewrites its state, and
// removes its checkpoint. It then starts the host again.
func (s *operators) recover(p *process) {
	s.stop(p, "is stopped")
	s.trace("%s IS RECOVERED", p.name)
	state, err := p.disk.open().Recover(p.name, p.wall(), s.rand.Uint64())
	if err != nil {
		s.fail("%s cannot be recovered: %v", p.name, err)
		return
	}
	p.disk.state = state
	p.saved = nil
	s.registers.noteRecovery(p)
	s.history.observe(p, state.Membership.Configuration)
	s.start(p)
}

func (r *repair) violate(what string) {
	r.report(&Violation{
		Kind: "converged",
		Text: fmt.Sprintf("every node has had the list %v since %s, but %s; the latest is %s",
			r.final.peers, seconds(node.Duration(r.began)), what, describeConfiguration(r.seen)),
	})
}
