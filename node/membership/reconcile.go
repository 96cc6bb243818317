package membership

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// This file chooses the step that moves the configuration toward the voters' peers (M5). It counts
// the voters that list each name, and does not compare whole lists. A wiped member can therefore
// return while a rollout is half done.

// nextStep returns the voters that should come next, or nil if no step is due.
func (m *Machine) nextStep() *Configuration {
	steps := m.steps()
	if i := slices.IndexFunc(steps, m.hasMajorityUp); i >= 0 {
		return steps[i]
	}
	return nil
}

// steps returns the steps that apply, in the order of their priority.
func (m *Machine) steps() []*Configuration {
	c, missing := m.Configuration(), m.missingNames()
	full := len(c.Voters) == quorum.MaxMembers
	var dead, added, live []*Configuration
	for _, name := range missing {
		if learner := m.readyLearner(name); learner != nil && !full {
			added = append(added, c.with(learner.Voter))
		}
	}
	for _, v := range c.Voters {
		_, unlisted := m.countListing(v.Name)
		switch unwanted := unlisted >= c.majority(); {
		case m.successor(v) != nil && m.silentFor(v, m.cfg.TTL/2), unwanted && m.silentFor(v, m.cfg.TTL):
			dead = append(dead, m.mutateRemoval(c.without(v), v))
		case unwanted && (missing == nil || full):
			live = append(live, c.without(v))
		}
	}
	return slices.Concat(dead, m.mutateAdditions(added), live)
}

// countListing counts the voters whose peers include a name, and those whose peers do not. It omits
// the voters that have sent no Hello recently.
func (m *Machine) countListing(name string) (listed, unlisted int) {
	config := m.Configuration()
	for _, c := range m.contacts {
		switch {
		case !config.Has(c.Voter):
		case slices.Contains(c.Peers, name):
			listed++
		default:
			unlisted++
		}
	}
	return listed, unlisted
}

// candidates returns the names that some voter lists, but that no voter has.
func (m *Machine) candidates() []string {
	config := m.Configuration()
	var names []string
	for _, c := range m.contacts {
		if config.Has(c.Voter) {
			names = append(names, c.Peers...)
		}
	}
	return slices.DeleteFunc(union(names), config.HasName)
}

// missingNames returns the names that a majority of the voters list, but that no voter has.
func (m *Machine) missingNames() []string {
	var missing []string
	for _, name := range m.candidates() {
		if listed, _ := m.countListing(name); listed >= m.Configuration().majority() {
			missing = append(missing, name)
		}
	}
	return missing
}

// readyLearner returns the named learner if it can become a voter now, and nil otherwise.
func (m *Machine) readyLearner(name string) *contact {
	config := m.Configuration()
	return m.latest(func(c *contact) bool {
		current := c.Configuration != nil && c.Configuration.Cluster == config.Cluster &&
			c.Configuration.Version == config.Version
		m.cfg.Mutants.Override(mutant.EmptyLearnerAdded, &current, c.Directory != 0)
		return c.Name == name && c.Ready && current && slices.Contains(c.Peers, name) &&
			m.within(c.at, m.cfg.TTL/2)
	})
}

// successor returns the node that uses a voter's name with another directory, or nil.
func (m *Machine) successor(v Voter) *contact {
	return m.latest(func(c *contact) bool {
		return c.Name == v.Name && c.Directory != v.Directory && c.Directory != 0 &&
			m.within(c.at, m.cfg.TTL/2)
	})
}

// hasMajorityUp reports whether a majority of the voters of next is up. A step must not leave the
// cluster without a quorum, because no later step could repair that.
func (m *Machine) hasMajorityUp(next *Configuration) bool {
	count := 0
	for _, v := range next.Voters {
		if !m.Configuration().Has(v) || m.isUp(v) {
			count++
		}
	}
	return count >= next.majority()
}

// isUp reports whether a voter can grant locks. A voter counts as down once another directory has
// been heard under its name.
func (m *Machine) isUp(v Voter) bool {
	heard, up := m.host.Liveness(v.Name)
	other := m.successor(v)
	return up && m.within(heard, m.cfg.TTL/2) && (other == nil || other.at < heard)
}

// mutateRemoval returns next. With a bug injected for tests, the step that removes a voter also
// adds the voter's successor.
func (m *Machine) mutateRemoval(next *Configuration, v Voter) *Configuration {
	if other := m.successor(v); other != nil && m.cfg.Mutants.Has(mutant.DirectorySwapped) {
		return next.with(other.Voter)
	}
	return next
}

// mutateAdditions returns steps. With a bug injected for tests, it merges them into one.
func (m *Machine) mutateAdditions(steps []*Configuration) []*Configuration {
	if !m.cfg.Mutants.Has(mutant.SeveralVotersAtOnce) || len(steps) == 0 {
		return steps
	}
	all := steps[0]
	for _, step := range steps {
		for _, v := range step.Voters {
			if !all.Has(v) {
				all = all.with(v)
			}
		}
	}
	return []*Configuration{all}
}
