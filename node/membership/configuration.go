package membership

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// These limits leave room above every valid value, so that a counter never wraps around.
const (
	// MaxVersion is the highest version of a configuration, and the highest round of a ballot.
	MaxVersion uint64 = 1 << 62
	// MaxToken is the highest fencing token.
	MaxToken uint64 = 1 << 62
)

// Voter identifies a member. A node that has lost its state directory is another Voter, even if it
// keeps its name (M1).
type Voter struct {
	Name string
	// Directory is the ID of the state directory. It is zero for a node that has none.
	Directory uint64
}

// Configuration is one version of the voters of a cluster. It is immutable, so it may be shared. It
// is part of the state file and of the checkpoint, so the names of its fields must not change.
type Configuration struct {
	// Cluster is the cluster ID. It is zero only in the placeholder of [Machine.Configuration].
	Cluster uint64
	// Version counts from 1. It is zero in the proposal of a new cluster, which is not committed.
	Version uint64
	// Voters are sorted by name.
	Voters []Voter
	// HighWater is at least as high as every fencing token that was committed two or more versions
	// earlier.
	HighWater uint64
}

// fixedList returns the configuration of members that have no state directories. Different lists
// have different cluster IDs, so their members refuse each other.
func fixedList(names []string) *Configuration {
	c := placeholder(names)
	c.Cluster = clusterID(c.Voters)
	c.Version = 1
	return c
}

// placeholder returns a configuration that only names the nodes to contact.
func placeholder(names []string) *Configuration {
	c := new(Configuration)
	for _, name := range names {
		c.Voters = append(c.Voters, Voter{Name: name})
	}
	return c
}

// clusterID hashes the founders of a cluster (M2). The result is never zero.
func clusterID(founders []Voter) uint64 {
	var data []byte
	for _, v := range founders {
		data = binary.BigEndian.AppendUint64(data, v.Directory)
		data = binary.BigEndian.AppendUint64(data, uint64(len(v.Name)))
		data = append(data, v.Name...)
	}
	h := fnv.New64a()
	_, _ = h.Write(data) // A hash never fails.
	return max(h.Sum64(), 1)
}

// Committed reports whether c is a committed configuration. It returns false if c is nil.
func (c *Configuration) Committed() bool { return c != nil && c.Version > 0 }

// Fixed reports whether c is the committed list of members that have no state directories.
func (c *Configuration) Fixed() bool { return c.Committed() && c.Voters[0].Directory == 0 }

// Names returns the names of the voters in a new, sorted slice.
func (c *Configuration) Names() []string {
	names := make([]string, len(c.Voters))
	for i, v := range c.Voters {
		names[i] = v.Name
	}
	return names
}

// Has reports whether a voter has both the name and the directory ID of v.
func (c *Configuration) Has(v Voter) bool {
	i, found := c.find(v.Name)
	return found && c.Voters[i] == v
}

// HasName reports whether a voter has the given name.
func (c *Configuration) HasName(name string) bool {
	_, found := c.find(name)
	return found
}

func (c *Configuration) find(name string) (int, bool) {
	return slices.BinarySearchFunc(c.Voters, name, func(v Voter, name string) int {
		return cmp.Compare(v.Name, name)
	})
}

func (c *Configuration) majority() int { return quorum.Majority(len(c.Voters)) }

// Follows reports whether c is the next version after previous, and differs from it by exactly one
// voter (M4).
func (c *Configuration) Follows(previous *Configuration) bool {
	small := previous
	large := c
	if len(small.Voters) > len(large.Voters) {
		small, large = large, small
	}
	return c.Cluster == previous.Cluster && c.Version == previous.Version+1 &&
		len(large.Voters) == len(small.Voters)+1 &&
		!slices.ContainsFunc(small.Voters, func(v Voter) bool { return !large.Has(v) })
}

// with returns a copy of c that also has the voter v.
func (c *Configuration) with(v Voter) *Configuration {
	next := *c
	i, _ := c.find(v.Name)
	next.Voters = slices.Insert(slices.Clone(c.Voters), i, v)
	return &next
}

// without returns a copy of c that lacks the voter v.
func (c *Configuration) without(v Voter) *Configuration {
	next := *c
	next.Voters = slices.DeleteFunc(slices.Clone(c.Voters), func(o Voter) bool { return o == v })
	return &next
}

// Valid reports whether c is well formed. It has 1 to [quorum.MaxMembers] voters with distinct,
// sorted names. Either every voter has a directory, or c is version 1 of a fixed list.
func (c *Configuration) Valid() bool {
	if c.Cluster == 0 || c.Version > MaxVersion || c.HighWater > MaxToken ||
		len(c.Voters) == 0 || !validNames(c.Names()) {
		return false
	}
	fixed := c.Voters[0].Directory == 0
	if fixed && c.Version != 1 {
		return false
	}
	return !slices.ContainsFunc(c.Voters, func(v Voter) bool { return (v.Directory == 0) != fixed })
}

// validNames reports whether names are sorted, distinct, not empty and few enough for a cluster.
func validNames(names []string) bool {
	previous := ""
	for _, name := range names {
		if name <= previous {
			return false
		}
		previous = name
	}
	return len(names) <= quorum.MaxMembers
}

// String shows the version and the names of the voters.
func (c *Configuration) String() string { return fmt.Sprintf("v%d %v", c.Version, c.Names()) }
