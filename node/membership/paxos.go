package membership

import "slices"

// proposer is the state of this voter's attempts to choose the next version (M4).
type proposer struct {
	id       uint64 // The Proposer of this process's ballots.
	round    uint64 // The highest round that this voter has used or seen.
	attempts int    // The number of ballots that this voter has started for this version.
	next     int64  // No ballot starts before this time, so that the current one can finish.

	ballot    Ballot
	awaited   Kind           // Promise or Accepted, or zero if no ballot is in progress.
	replied   []string       // The voters that have sent the awaited reply.
	value     *Configuration // The latest value in the promises, and later the proposed value.
	valueFrom Ballot         // The ballot in which a voter accepted value, or zero.
	highWater uint64         // The highest token in the promises.
}

// request is a Prepare or an Accept, together with the name of its sender.
type request struct {
	from string
	*Message
}

// maxDoublings bounds the backoff between ballots, which lets slow disks finish a ballot.
const maxDoublings = 4

// mayDecide reports whether this node may take part in choosing the next version.
func (m *Machine) mayDecide() bool {
	return m.cfg.Durable && m.host.Settled() && m.state.Configuration == m.written.Configuration
}

// propose starts a ballot if a step is due, or if this voter has accepted a value.
func (m *Machine) propose() {
	p := &m.proposer
	if !m.mayDecide() || m.host.Now() < p.next {
		return
	}
	if m.state.Value == nil && (planner{m}).nextStep(m.state.Configuration.Names()) == nil {
		return
	}
	p.round = min(max(p.round, m.state.Promised.Round)+1, MaxVersion)
	if p.ballot.Round == p.round { // Only a faulty voter can use up the rounds.
		return
	}
	p.ballot = Ballot{p.round, p.id}
	p.value = nil
	p.valueFrom = Ballot{}
	p.highWater = 0
	m.backOff()
	p.attempts++
	m.broadcast(&Message{Kind: Prepare, Ballot: p.ballot}, Promise)
}

// backOff postpones this voter's next ballot by a random time that grows with its attempts.
func (m *Machine) backOff() {
	delay := m.cfg.TTL / 4 << min(m.proposer.attempts, maxDoublings)
	m.proposer.next = m.host.Now() + delay + int64(m.draw()%uint64(delay))
}

// broadcast sends a request to every voter, and begins to count the replies of the given kind.
func (m *Machine) broadcast(msg *Message, awaited Kind) {
	m.proposer.awaited = awaited
	m.proposer.replied = nil
	for _, v := range m.state.Configuration.Voters {
		m.host.Send(v.Name, msg)
	}
}

// handlePaxos handles a message of another voter that uses the same version as this voter.
func (m *Machine) handlePaxos(from Header, msg *Message) {
	c := m.state.Configuration
	if !m.mayDecide() || from.Cluster != c.Cluster || from.Version != c.Version || !c.Has(from.Voter) {
		return
	}
	m.proposer.round = max(m.proposer.round, msg.Ballot.Round)
	if !msg.Kind.IsReply() {
		m.handleRequest(request{from.Name, msg})
	} else if msg.Kind == m.proposer.awaited && msg.Ballot == m.proposer.ballot {
		m.handleReply(from.Name, msg)
	}
}

// handleRequest promises a ballot or accepts a value, unless a higher ballot has been promised.
func (m *Machine) handleRequest(r request) {
	if r.Ballot.compare(m.state.Promised) < 0 {
		m.host.Send(r.from, &Message{Kind: Reject, Ballot: m.state.Promised})
		return
	}
	if r.Kind == Accept && !m.isNextVersion(r.Configuration) {
		return
	}
	m.update(func(s *State) {
		s.Promised = r.Ballot
		if r.Kind == Accept {
			s.Accepted = r.Ballot
			s.Value = r.Configuration
		}
	})
	m.pending = r
	m.backOff()
}

// isNextVersion reports whether a value may follow the current configuration.
func (m *Machine) isNextVersion(value *Configuration) bool {
	return value != nil && value.Follows(m.state.Configuration)
}

// replyIfWritten answers the pending request if the written state contains its effect.
func (m *Machine) replyIfWritten() {
	r := m.pending
	s := m.written
	if r.Message == nil || s.Promised != r.Ballot {
		return
	}
	if r.Kind == Prepare || s.Accepted == r.Ballot {
		m.reply(s)
	}
}

// reply answers the pending request according to s.
func (m *Machine) reply(s *State) {
	r := m.pending
	m.pending = request{}
	if r.Kind == Accept {
		m.host.Send(r.from, &Message{Kind: Accepted, Ballot: r.Ballot})
		return
	}
	m.host.Send(r.from, &Message{
		Kind:          Promise,
		Ballot:        r.Ballot,
		Accepted:      s.Accepted,
		Configuration: s.Value,
		HighWater:     m.host.HighWater(),
	})
}

// handleReply counts a reply to the current phase of this voter's ballot.
func (m *Machine) handleReply(from string, msg *Message) {
	p := &m.proposer
	if slices.Contains(p.replied, from) {
		return
	}
	p.replied = append(p.replied, from)
	p.highWater = max(p.highWater, msg.HighWater)
	if m.isNextVersion(msg.Configuration) && msg.Accepted.compare(p.valueFrom) > 0 {
		p.value = msg.Configuration
		p.valueFrom = msg.Accepted
	}
	if len(p.replied) < m.state.Configuration.majority() {
		return
	}
	if msg.Kind == Accepted {
		m.commit(p.value)
	} else {
		m.proposeValue()
	}
}

// proposeValue starts the second phase of a ballot that a majority has promised.
//
// If no promise contains a value, this voter is free to choose. It chooses the step only now,
// because the promises may have been delayed while an operator undid the edit. It relies only on
// the voters that have promised, because they have just proved that they can write (M5). If they
// are too few for any step, the ballot waits for further promises.
func (m *Machine) proposeValue() {
	p := &m.proposer
	if p.value == nil {
		step := planner{m}.nextStep(p.replied)
		if step == nil {
			return
		}
		p.value = &Configuration{
			Cluster:   step.Cluster,
			Version:   step.Version + 1,
			Voters:    step.Voters,
			HighWater: p.highWater,
		}
	}
	m.broadcast(&Message{Kind: Accept, Ballot: p.ballot, Configuration: p.value}, Accepted)
}
