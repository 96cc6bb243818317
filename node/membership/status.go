package membership

import (
	"fmt"
	"slices"
	"strings"
)

// Role is the part that a node plays in its cluster. The values are public: they appear in metrics
// and in the HTTP API.
type Role string

// The roles of a node. The package documentation defines them.
const (
	RoleVoter   Role = "voter"
	RoleLearner Role = "learner"
	RoleClient  Role = "client"
)

// Status is a snapshot of what a node knows about membership. The caller owns the slices.
type Status struct {
	// Cluster and Version identify the configuration. Both are zero if the node knows none.
	Cluster, Version uint64
	// Fixed reports that the members have no state directories, so their list cannot change.
	Fixed bool
	Role  Role
	// Voters and Learners are sorted names. A client knows no learners.
	Voters, Learners []string
	// Pending describes to an operator what the bootstrap or the next step waits for, and which
	// nodes were removed recently. Each element is one clause without final punctuation.
	Pending []string
	// Conflicts lists the nodes that answer but cannot be in one cluster with this node.
	Conflicts []Conflict
	// Duplicates lists the voters that answer while another directory answers under their name.
	Duplicates []string
	// NeedsBootstrap reports that the node is empty, has no bootstrap list and finds no cluster.
	NeedsBootstrap bool
}

// Conflict describes a node that cannot be in one cluster with this node.
type Conflict struct {
	Name string
	// Reason continues a sentence that begins with the name, and says what to do.
	Reason string
}

// removal is a voter that was removed recently.
type removal struct {
	name string
	at   int64
}

// removalsShown is how long Status reports a removal, in lease TTLs.
const removalsShown = 60

// noteRemovals remembers the voters that a new configuration has removed.
func (m *Machine) noteRemovals(previous, next *Configuration) {
	m.removed = slices.DeleteFunc(m.removed, func(r removal) bool {
		return next.HasName(r.name) || !m.within(r.at, removalsShown*m.cfg.TTL)
	})
	if !previous.Committed() || previous.Cluster != next.Cluster {
		return
	}
	for _, v := range previous.Voters {
		if !next.HasName(v.Name) && len(m.removed) < maxContacts {
			m.removed = append(m.removed, removal{v.Name, m.host.Now()})
		}
	}
}

// Status returns a snapshot of the machine's state.
func (m *Machine) Status() Status {
	c := m.Configuration()
	s := Status{Cluster: c.Cluster, Version: c.Version, Fixed: c.Fixed(), Role: m.role()}
	for _, contact := range m.contacts {
		if reason := m.conflict(contact.Message); reason != "" {
			s.Conflicts = append(s.Conflicts, Conflict{contact.Name, reason})
		} else if m.cfg.Durable && !c.Has(contact.Voter) && slices.Contains(contact.Peers, contact.Name) {
			s.Learners = append(s.Learners, contact.Name)
		}
	}
	slices.SortFunc(s.Conflicts, func(a, b Conflict) int { return strings.Compare(a.Name, b.Name) })
	if s.Role == RoleLearner {
		s.Learners = append(s.Learners, m.cfg.Name)
	}
	s.Learners = union(s.Learners)
	switch {
	case c.Committed():
		s.Voters, s.Duplicates, s.Pending = c.Names(), m.duplicates(), m.pendingSteps()
	case s.Role == RoleLearner:
		s.NeedsBootstrap = m.state.Configuration == nil && m.cfg.Bootstrap == nil && m.ready && s.Conflicts == nil
		s.Pending = m.pendingBootstrap()
	}
	return s
}

func (m *Machine) role() Role {
	switch {
	case m.IsVoter():
		return RoleVoter
	case m.listed():
		return RoleLearner
	}
	return RoleClient
}

// InConflict reports whether the sender of a message cannot be in one cluster with this node.
func (m *Machine) InConflict(msg *Message) bool { return m.conflict(msg) != "" }

// conflict returns why the sender of a Hello cannot be in one cluster with this node. It returns an
// empty string if the sender can. A client follows any cluster, so it has no conflicts.
func (m *Machine) conflict(msg *Message) string {
	own, theirs := m.state.Configuration, msg.Configuration
	switch {
	case !m.CanVote() || msg.Peers == nil:
	case m.fixed() && !theirs.Fixed():
		return "has a state directory, but this member has none: give one to every member or to none"
	case !m.fixed() && theirs.Fixed():
		return "has no state directory, but this member has one: give one to every member or to none"
	case !own.Committed() || !theirs.Committed() || own.Cluster == theirs.Cluster:
	case m.fixed():
		return "has other peers: members without state directories must all have the same peers"
	default:
		return "belongs to another cluster: check the peers of both nodes, " +
			"or empty the state directory of the node that is to join the other"
	}
	return ""
}

// duplicates returns the voters that have replied well after another directory began to use their
// name.
func (m *Machine) duplicates() []string {
	var names []string
	for _, v := range m.Configuration().Voters {
		if other := m.successor(v); other != nil {
			if heard, up := m.host.Liveness(v.Name); up && heard > other.since+m.cfg.TTL/8 {
				names = append(names, v.Name)
			}
		}
	}
	return names
}

// pendingBootstrap describes what a node without a committed configuration waits for.
func (m *Machine) pendingBootstrap() []string {
	switch proposal := m.state.Configuration; {
	case proposal.Committed():
		return []string{"this node has yet to write the configuration to its state directory"}
	case proposal != nil:
		return []string{"the first start waits for " + strings.Join(m.missingFounders(proposal), ", ")}
	case m.cfg.Bootstrap == nil:
		return []string{"this node waits to be added to a cluster"}
	case !slices.Equal(m.cfg.Bootstrap, m.cfg.Peers):
		return []string{"this node waits to be added to a cluster, because its bootstrap list differs from its peers"}
	case m.host.Now() < m.bootstrapAfter:
		return []string{"this node does not found a cluster, because it hears one that has other settings"}
	}
	var pending []string
	for _, name := range m.cfg.Peers {
		if obstacle := m.obstacle(m.contactNamed(name)); obstacle != "" && name != m.cfg.Name {
			pending = append(pending, fmt.Sprintf("the first start waits for %s, which %s", name, obstacle))
		}
	}
	return pending
}

// pendingSteps describes the differences between the configuration and the voters' peers.
func (m *Machine) pendingSteps() []string {
	if !m.cfg.Durable {
		return nil
	}
	c, candidates := m.Configuration(), m.candidates()
	if m.listed() && !c.HasName(m.cfg.Name) {
		candidates = union(candidates, []string{m.cfg.Name})
	}
	var pending []string
	for _, name := range candidates {
		pending = append(pending, m.pendingAddition(name))
	}
	for _, v := range c.Voters {
		if text := m.pendingRemoval(v); text != "" {
			pending = append(pending, text)
		}
	}
	if len(m.steps()) > 0 && m.nextStep() == nil {
		pending = append(pending, "the next step waits until a majority of the resulting voters is up")
	}
	for _, r := range m.removed {
		if m.within(r.at, removalsShown*m.cfg.TTL) && !slices.Contains(candidates, r.name) {
			pending = append(pending, r.name+" is removed and may be switched off")
		}
	}
	return pending
}

// pendingAddition describes what the addition of a name waits for.
func (m *Machine) pendingAddition(name string) string {
	c, learner := m.Configuration(), m.contactNamed(name)
	listed, _ := m.countListing(name)
	switch {
	case listed < c.majority():
		return fmt.Sprintf("%s is listed by %d of %d voters, and joins when %d list it", name, listed, len(c.Voters), c.majority())
	case m.readyLearner(name) != nil:
		return name + " is about to be added"
	case learner == nil && name != m.cfg.Name:
		return name + " is to be added, but does not answer"
	case learner != nil && !slices.Contains(learner.Peers, name):
		return name + " is to be added, but is not among its own peers"
	case learner != nil && m.InConflict(learner.Message):
		return name + " is to be added, but cannot join this cluster"
	}
	return name + " is to be added when it has finished starting"
}

// pendingRemoval describes what the removal of a voter waits for. It returns an empty string if
// nothing suggests a removal.
func (m *Machine) pendingRemoval(v Voter) string {
	c, missing := m.Configuration(), m.missingNames()
	_, unlisted := m.countListing(v.Name)
	switch {
	case v.Name == m.cfg.Name && v != m.Self(), m.successor(v) != nil:
		return v.Name + " has a new state directory, which replaces the previous one when that one is silent"
	case unlisted == 0:
		return ""
	case unlisted < c.majority():
		return fmt.Sprintf("%s is no longer listed by %d of %d voters, and leaves when %d do not list it",
			v.Name, unlisted, len(c.Voters), c.majority())
	case missing != nil:
		return fmt.Sprintf("%s is to be removed after the addition of %s", v.Name, strings.Join(missing, ", "))
	}
	return v.Name + " is about to be removed"
}
