package membership

import (
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// planner chooses the step that moves the configuration toward the voters' peers (M5). It only
// reads the machine. It counts the voters that list each name, and does not compare whole lists. A
// wiped member can therefore return while a rollout is half done.
type planner struct{ machine *Machine }

// nextStep returns a configuration with the voters that should come next, or nil if no step is due.
// Its version is still the current one. Only the voters named in among can count as up.
func (p planner) nextStep(among []string) *Configuration {
	for _, step := range p.steps() {
		if p.hasMajorityUp(step, among) {
			return step
		}
	}
	return nil
}

// steps returns the steps that apply, in the order of their priority.
func (p planner) steps() []*Configuration {
	c := p.machine.Configuration()
	missing := p.missingNames()
	full := len(c.Voters) == quorum.MaxMembers
	nothingToAdd := missing == nil || full
	var dead, added, live []*Configuration
	for _, name := range missing {
		if learner := p.readyLearner(name); learner != nil && !full {
			added = append(added, c.with(learner.Voter))
		}
	}
	for _, v := range c.Voters {
		_, unlisted := p.countListing(v.Name)
		switch unwanted := unlisted >= c.majority(); {
		case p.successor(v) != nil && p.machine.silentFor(v, p.machine.cfg.TTL/2),
			unwanted && p.machine.silentFor(v, p.machine.cfg.TTL):
			dead = append(dead, c.without(v))
		case unwanted && nothingToAdd:
			live = append(live, c.without(v))
		}
	}
	return slices.Concat(dead, added, live)
}

// countListing counts the voters whose peers include a name, and those whose peers do not. It omits
// the voters that have sent no Hello recently.
func (p planner) countListing(name string) (listed, unlisted int) {
	config := p.machine.Configuration()
	for _, c := range p.machine.contacts {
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
func (p planner) candidates() []string {
	config := p.machine.Configuration()
	var names []string
	for _, c := range p.machine.contacts {
		for _, name := range c.Peers {
			if !config.HasName(name) && config.Has(c.Voter) {
				names = append(names, name)
			}
		}
	}
	return union(names)
}

// missingNames returns the names that a majority of the voters list, but that no voter has.
func (p planner) missingNames() []string {
	var missing []string
	for _, name := range p.candidates() {
		if listed, _ := p.countListing(name); listed >= p.machine.Configuration().majority() {
			missing = append(missing, name)
		}
	}
	return missing
}

// readyLearner returns the named learner if it can become a voter now, and nil otherwise.
func (p planner) readyLearner(name string) *contact {
	config := p.machine.Configuration()
	return p.machine.contacts.latest(func(c *contact) bool {
		current := c.Configuration != nil && c.Configuration.Cluster == config.Cluster &&
			c.Configuration.Version == config.Version
		return c.Name == name && c.Ready && current && slices.Contains(c.Peers, name) &&
			p.isDialable(c)
	})
}

// isDialable reports whether a node has recently replied to this one. A voter that nobody can dial
// would count toward the majority without ever granting.
func (p planner) isDialable(c *contact) bool {
	return c.repliedAt != 0 && p.machine.within(c.repliedAt, p.machine.cfg.TTL/2)
}

// successor returns the node that uses a voter's name with another directory, or nil.
func (p planner) successor(v Voter) *contact {
	return p.machine.contacts.latest(func(c *contact) bool {
		return c.Name == v.Name && c.Directory != v.Directory && c.Directory != 0 &&
			p.machine.within(c.at, p.machine.cfg.TTL/2)
	})
}

// hasMajorityUp reports whether a majority of the voters of next is up. A step must not leave the
// cluster without a quorum, because no later step could repair that.
func (p planner) hasMajorityUp(next *Configuration, among []string) bool {
	count := 0
	for _, v := range next.Voters {
		added := !p.machine.Configuration().Has(v)
		up := slices.Contains(among, v.Name) && p.isUp(v)
		if added || up {
			count++
		}
	}
	return count >= next.majority()
}

// isUp reports whether a voter can grant locks. A voter counts as down if it cannot write, or
// once another directory has been heard under its name.
func (p planner) isUp(v Voter) bool {
	heard, up := p.machine.host.Liveness(v.Name)
	other := p.successor(v)
	own := p.machine.contacts.of(v)
	ready := own == nil || own.Ready
	replaced := other != nil && other.at >= heard
	return up && ready && !replaced && p.machine.within(heard, p.machine.cfg.TTL/2)
}
