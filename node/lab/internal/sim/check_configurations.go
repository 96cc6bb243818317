package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
)

// history records the committed configurations of a run. It checks that each version of a cluster
// has one configuration, that neighboring versions differ by one voter, that no directory is a
// voter in two clusters, and that no directory forgets its cluster. It also checks that each
// cluster is founded by all peers of a node that proposed it while founding was on.
type history struct {
	*sim
	versions  map[version]*membership.Configuration
	clusters  []uint64                  // The cluster IDs, in the order in which they were founded.
	clusterOf map[uint64]uint64         // The cluster of each directory that has been a voter.
	proposed  map[uint64]bool           // The clusters that were proposed while founding was on.
	withdrawn bool                      // A node has withdrawn from a proposal, and has thus given up its directory ID.
	latest    *membership.Configuration // The highest version of the newest cluster, or nil.
}

// version identifies a configuration.
type version struct{ cluster, number uint64 }

func newHistory(s *sim) history {
	return history{
		sim:       s,
		versions:  make(map[version]*membership.Configuration),
		clusterOf: make(map[uint64]uint64),
		proposed:  make(map[uint64]bool),
	}
}

// noteFounding records the peers of a process if founding is on.
func (p *process) noteFounding() {
	if p.inits > 0 && !p.hadFoundingOn(p.runs.peers) {
		p.mayPropose = append(p.mayPropose, p.runs.peers)
	}
}

// forgetFounding ends the right to propose once founding is off and every state is written. Until
// then, the write of a proposal may be waiting for an earlier write.
func (p *process) forgetFounding() {
	if p.inits == 0 && !p.unwritten {
		p.mayPropose = nil
	}
}

// hadFoundingOn reports whether the process may have proposed these peers.
func (p *process) hadFoundingOn(peers []string) bool {
	return slices.ContainsFunc(p.mayPropose, func(list []string) bool { return slices.Equal(list, peers) })
}

// observeWrite checks a state that a node begins to write.
func (h *history) observeWrite(p *process, next *membership.State) {
	before := &p.written.Membership
	c := next.Configuration
	if known := before.Configuration; known.Committed() {
		if !c.Committed() || c.Cluster != known.Cluster {
			h.violate("%s forgets %s", p.name, describeConfiguration(known))
		}
	}
	if before.Directory != 0 && next.Directory != before.Directory {
		h.withdrawn = true
	}
	if c != nil && !c.Committed() && p.hadFoundingOn(c.Names()) {
		h.proposed[c.Cluster] = true
	}
	h.observe(p, c)
}

// observe checks a configuration that a node writes or uses. It ignores nil, and a proposal.
func (h *history) observe(p *process, c *membership.Configuration) {
	if !c.Committed() {
		return
	}
	if known := h.versions[version{c.Cluster, c.Version}]; known != nil {
		if !slices.Equal(known.Voters, c.Voters) || known.HighWater != c.HighWater {
			h.violate("%s has %s, and another node had %s",
				p.name, describeConfiguration(c), describeConfiguration(known))
		}
		return
	}
	h.trace("%s COMMITS %s", p.name, describeConfiguration(c))
	h.checkNew(c)
	h.registers.watchWalls(c)
	h.versions[version{c.Cluster, c.Version}] = c
	if !slices.Contains(h.clusters, c.Cluster) {
		h.clusters = append(h.clusters, c.Cluster)
		h.latest = c
		h.mismatched = h.mismatched || len(h.clusters) > 1
	} else {
		h.stats.Steps++
	}
	if c.Cluster == h.latest.Cluster && c.Version >= h.latest.Version {
		h.useConfiguration(c)
	}
	h.spec.useConfiguration(c)
	h.operators.ambush(p)
}

// checkNew checks a configuration that no node had before.
func (h *history) checkNew(c *membership.Configuration) {
	if before := h.versions[version{c.Cluster, c.Version - 1}]; before != nil {
		if len(without(before.Voters, c.Voters))+len(without(c.Voters, before.Voters)) != 1 {
			h.violate("%s follows %s, so the step is not one voter",
				describeConfiguration(c), describeConfiguration(before))
		}
	}
	if c.Version == 1 && !h.proposed[c.Cluster] {
		h.violate("no node has proposed %s with these peers while founding was on", describeConfiguration(c))
	}
	for _, v := range c.Voters {
		if other, voted := h.clusterOf[v.Directory]; voted && other != c.Cluster {
			h.violate("%s has the directory of %s, which was a voter in cluster %x",
				describeConfiguration(c), v.Name, other)
		}
		h.clusterOf[v.Directory] = c.Cluster
	}
}

// useConfiguration makes faults and liveness checks refer to the voters of c.
func (h *history) useConfiguration(c *membership.Configuration) {
	h.latest = c
	h.voters = nil
	for _, v := range c.Voters {
		h.voters = append(h.voters, h.byName[v.Name])
	}
}

func (h *history) violate(format string, args ...any) {
	h.report(&Violation{Kind: "configurations", Text: fmt.Sprintf(format, args...)})
}

// cluster returns the ID of the cluster in which a running node locks. The ID of a cluster with a
// fixed list is zero.
func (p *process) cluster() uint64 {
	if c := p.core.Configuration(); c.Committed() && p.sim.opt.hasMembership() {
		p.sim.history.observe(p, c)
		return c.Cluster
	}
	return 0
}

// votesIn reports whether the machine's directory is a voter of c, which may be nil.
func (p *process) votesIn(c *membership.Configuration) bool {
	return c != nil && slices.Contains(c.Voters, membership.Voter{Name: p.name, Directory: p.disk.directory()})
}

// without returns the elements of all that are not in others.
func without[T comparable](all, others []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return slices.Contains(others, x) })
}
