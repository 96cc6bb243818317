package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node/membership"
)

// history records the committed configurations of a run. It checks that each version of a cluster
// has one configuration, that neighboring versions differ by one voter, that no directory is a
// voter in two clusters, and that a cluster is founded only by all hosts of a bootstrap line.
type history struct {
	*sim
	versions  map[version]*membership.Configuration
	clusters  []uint64                  // The cluster IDs, in the order of their bootstraps.
	clusterOf map[uint64]uint64         // The cluster of each directory that has been a voter.
	founders  map[string]bool           // The bootstrap lines that cores have had.
	latest    *membership.Configuration // The highest version of the newest cluster, or nil.
}

// version identifies a configuration.
type version struct{ cluster, number uint64 }

func newHistory(s *sim) history {
	return history{
		sim: s, versions: make(map[version]*membership.Configuration),
		clusterOf: make(map[uint64]uint64), founders: make(map[string]bool),
	}
}

// allowBootstrap records that a core has been given a bootstrap line.
func (h *history) allowBootstrap(names []string) { h.founders[strings.Join(names, " ")] = true }

// observe checks a configuration that a node writes or uses. It ignores nil, and a bootstrap
// proposal.
func (h *history) observe(p *process, c *membership.Configuration) {
	if !c.Committed() {
		return
	}
	if known := h.versions[version{c.Cluster, c.Version}]; known != nil {
		if !slices.Equal(known.Voters, c.Voters) || known.HighWater != c.HighWater {
			h.violate("%s has %s, and another node had %s", p.name, describeConfiguration(c), describeConfiguration(known))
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
			h.violate("%s follows %s, so the step is not one voter", describeConfiguration(c), describeConfiguration(before))
		}
	}
	if c.Version == 1 && !h.founders[strings.Join(c.Names(), " ")] {
		h.violate("the voters of %s are in no bootstrap line", describeConfiguration(c))
	}
	for _, v := range c.Voters {
		if other, voted := h.clusterOf[v.Directory]; voted && other != c.Cluster {
			h.violate("%s has the directory of %s, which was a voter in cluster %x", describeConfiguration(c), v.Name, other)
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
