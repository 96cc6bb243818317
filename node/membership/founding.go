package membership

import "slices"

// SetFounding turns founding on or off (M2). The switch is not part of the [State], and takes
// effect with the next call of [Machine.Advance].
func (m *Machine) SetFounding(founding bool) { m.founding = founding }

// found takes the next step toward version 1 (M2).
func (m *Machine) found() {
	proposal := m.state.Configuration
	switch {
	case proposal == nil:
		m.proposeFounders()
	case m.missingFounders(proposal) == nil:
		first := *proposal
		first.Version = 1
		for _, v := range proposal.Voters {
			if c := m.contacts.of(v); c != nil && c.Configuration != nil {
				first.HighWater = max(first.HighWater, c.Configuration.HighWater)
			}
		}
		m.commit(&first)
	case m.isHopeless(proposal):
		// Other founders are about to withdraw too. A proposal with their present directory IDs would
		// be hopeless again, so this node waits until it has heard of their new ones.
		m.retryAfter = m.host.Now() + m.cfg.TTL/4
		m.resetIdentity()
	}
}

// DelayFounding reports that a member of an existing cluster was heard, but that its settings
// differ from this node's. The machine cannot join that cluster, and must not found a second one.
func (m *Machine) DelayFounding() { m.foundAfter = m.host.Now() + m.cfg.TTL }

// proposeFounders writes a proposal if every founder is empty, ready and has the same peers.
func (m *Machine) proposeFounders() {
	if !m.founding || m.host.Now() < max(m.foundAfter, m.retryAfter) {
		return
	}
	var founders []Voter
	for _, name := range m.cfg.Peers {
		if c := m.contacts.named(name); m.obstacle(c) == "" {
			founders = append(founders, c.Voter)
		}
	}
	if len(founders) == len(m.cfg.Peers) {
		m.adoptProposal(&Configuration{Cluster: clusterID(founders), Voters: founders})
	}
}

// obstacle describes why a node cannot be a founder now. It returns an empty string if it can.
func (m *Machine) obstacle(c *contact) string {
	switch {
	case c == nil:
		return "does not answer"
	case c.Directory == 0:
		return "has no state directory"
	case c.Configuration.Committed():
		return "is not empty"
	case c.Configuration != nil:
		return "is part of an unfinished first start: run init there too"
	case !slices.Equal(c.Peers, m.cfg.Peers):
		return "has other peers"
	case !c.Ready:
		return "is starting"
	}
	return ""
}

// adoptProposal writes a proposal if this node is empty and is one of the founders. Each founder
// writes its own wall clock into its copy.
func (m *Machine) adoptProposal(proposal *Configuration) {
	if !m.cfg.Durable || m.state.Configuration != nil || !proposal.Has(Voter{m.cfg.Name, m.state.Directory}) {
		return
	}
	own := *proposal
	own.HighWater = max(m.host.WallMark(), m.host.HighWater())
	m.update(func(s *State) { s.Configuration = &own })
}

// missingFounders returns the names of the founders that are not known to have written a proposal.
func (m *Machine) missingFounders(proposal *Configuration) []string {
	var missing []string
	for _, v := range proposal.Voters {
		if c := m.contacts.of(v); c == nil || c.Configuration == nil || c.Configuration.Cluster != proposal.Cluster {
			missing = append(missing, v.Name)
		}
	}
	return missing
}

// isHopeless reports whether this node should withdraw from a proposal. That is the case if every
// peer answers and knows no committed configuration, while some founder is gone or has written
// another proposal. A founder is gone if it was wiped, or was taken out of the peers.
//
// A founder that is gone may have committed the proposal, and a withdrawal then costs that cluster
// a voter. The node therefore withdraws only while founding is on.
func (m *Machine) isHopeless(proposal *Configuration) bool {
	if !m.founding {
		return false
	}
	for _, name := range m.cfg.Peers {
		if c := m.contacts.named(name); c == nil || !c.Ready || c.Configuration.Committed() {
			return false
		}
	}
	return slices.ContainsFunc(proposal.Voters, func(v Voter) bool {
		c := m.contacts.of(v)
		if c == nil {
			return true
		}
		return c.Configuration != nil && c.Configuration.Cluster != proposal.Cluster
	})
}
