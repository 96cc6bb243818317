package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/spec"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

// This file checks changes of the members against the specification. The specification leaves Paxos
// out, so the check only follows the promises and the configurations that are committed.

// specVersions translates the configurations of the first cluster for the specification. In a
// cluster with state directories, each directory is one spec.Member.
type specVersions struct {
	cluster     uint64
	directories []uint64        // The directory ID of each spec.Member.
	voters      [][]spec.Member // The voters of each version, by their ranks in the trees.
	// The first promise of each voter under the latest version. No later one has a lower mark.
	promises map[spec.Member]spec.Promise
}

// maxSpecMembers is the number of members that a spec.Quorum can hold.
const maxSpecMembers = 64

// specVersion converts a version of package membership, which counts from one.
func specVersion(version uint64) spec.Version { return spec.Version(version) - 1 }

// useConfiguration takes the step Choose for a configuration that has just been committed. It ends
// the check after a recovery, a snapshot or a second founding, which the specification does not cover.
func (c *conformance) useConfiguration(next *membership.Configuration) {
	v := &c.versions
	if v.cluster == 0 {
		v.cluster = next.Cluster
	}
	c.stopIf(next.Cluster != v.cluster || int(specVersion(next.Version)) != len(v.voters) ||
		len(v.directories) == maxSpecMembers)
	if c.stopped {
		return
	}
	if len(v.voters) > 0 {
		c.choose(next)
	}
	var voters []spec.Member
	for _, voter := range next.Voters {
		if !slices.Contains(v.directories, voter.Directory) {
			v.directories = append(v.directories, voter.Directory)
		}
		voters = append(voters, spec.Member(slices.Index(v.directories, voter.Directory)))
	}
	v.voters = append(v.voters, voters)
	v.promises = make(map[spec.Member]spec.Promise)
}

// choose takes the step Choose with all promises that the mark of the configuration covers.
func (c *conformance) choose(next *membership.Configuration) {
	choice := spec.Choice{Mark: spec.Token(next.HighWater), Evidence: c.versions.promises}
	for m, promise := range choice.Evidence {
		if promise.Mark <= choice.Mark {
			choice.Majority = choice.Majority.With(m)
		}
	}
	for _, l := range c.locks {
		l.Choose(choice)
		if l.Err() != nil {
			c.report(&Violation{
				Kind: "spec",
				Text: fmt.Sprintf("%s: %v; in step %d, %s is committed",
					l.name, l.Err(), c.stats.Events, describeConfiguration(next)),
			})
		}
	}
}

// size returns the number of voters of a version.
func (c *conformance) size(v spec.Version) int {
	if !c.opt.hasMembership() {
		return c.opt.Members
	}
	return len(c.versions.voters[v])
}

// ranks converts a set of members to their ranks among the voters of a version. With a fixed list,
// two machines with one name have the same rank.
func (c *conformance) ranks(v spec.Version, q spec.Quorum) quorum.Set {
	var ranks quorum.Set
	if c.opt.hasMembership() {
		for rank, m := range c.versions.voters[v] {
			if q.Has(m) {
				ranks = ranks.With(rank)
			}
		}
		return ranks
	}
	for _, p := range c.procs {
		if q.Has(spec.Member(p.index)) && p.place < c.opt.Members {
			ranks = ranks.With(p.place)
		}
	}
	return ranks
}

// actAsMember takes the steps that precede a reply or a promise. No message announces the start of
// a process or the change to a later version, so these steps are taken as late as possible. It
// returns false after a violation.
func (pt *participant) actAsMember(m *node.Message) bool {
	if !pt.start(m.Directory) {
		pt.report(&Violation{
			Kind: "spec",
			Text: fmt.Sprintf(
				"R37: %s sends %v to %s, but its directory has never been a voter", m.From, m.String(), m.To),
		})
		return false
	}
	for _, l := range pt.locks {
		if v := specVersion(m.Version); v != l.Named(pt.process.Member) {
			l.Name(pt.process.Member, v)
		}
	}
	return true
}

// start takes the step Start, unless it was taken before. It returns false if the directory has
// never been a voter.
func (pt *participant) start(directory uint64) bool {
	if pt.opt.hasMembership() {
		i := slices.Index(pt.versions.directories, directory)
		if i < 0 {
			return false
		}
		pt.process.Member = spec.Member(i)
	}
	if pt.started {
		return true
	}
	pt.started = true
	for _, l := range pt.locks {
		l.Start(pt.process, pt.born)
		pt.recoverMark(l)
	}
	return true
}

// recoverMark replaces the token high-water mark that a previous process of this member has left.
// The new mark is the ceiling that this process has found, or zero without a state directory.
func (pt *participant) recoverMark(l *specLock) {
	if pt.opt.Directories {
		l.Reserve(pt.process.Member, pt.foundCeiling)
		l.Crash(pt.process.Member)
	}
}

// promise takes the step Promise.
func (pt *participant) promise(m *node.Message) {
	if !pt.actAsMember(m) {
		return
	}
	p := spec.Promise{By: pt.process.Member, Version: specVersion(m.Version), Mark: spec.Token(m.Membership.HighWater)}
	for _, l := range pt.locks {
		l.Promise(p)
	}
	if _, known := pt.versions.promises[p.By]; !known && p.Version == pt.locks[0].Latest() {
		pt.versions.promises[p.By] = p
	}
}

// reserve takes the step Reserve, with the ceiling that the member has written.
func (pt *participant) reserve(l *specLock) {
	ceiling := node.MaxToken
	if pt.opt.Directories {
		ceiling = pt.machine.written.Ceiling
	}
	l.Reserve(pt.process.Member, spec.Token(ceiling))
}
