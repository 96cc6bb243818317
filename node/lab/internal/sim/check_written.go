package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
)

// checkWritten checks that a message depends on nothing that a crash could take back (R43). Like
// the check against the specification, it fails at the first step that could lead to harm, and
// Options.NoSpec turns it off.
func (p *process) checkWritten(m *node.Message) {
	if !p.hasDirectory || p.sim.opt.NoSpec {
		return
	}
	if what := unwritten(m, &p.written, p.runs.ttl); what != "" {
		p.sim.report(&Violation{
			Kind: "written",
			Text: fmt.Sprintf("%s sends %v to %s before %s is written; it has written %s",
				p.name, m, m.To, what, describeState(&p.written)),
		})
	}
}

// unwritten names what a message depends on and the written state lacks. It returns the empty
// string if there is nothing.
func unwritten(m *node.Message, written *node.PersistentState, ttl node.Duration) string {
	state := &written.Membership
	body := m.Membership
	versionWritten := state.Configuration != nil && m.Version <= state.Configuration.Version
	grantsOrVotes := m.Type == node.MsgGrant || m.Vote != node.VoteNone
	switch {
	case m.Version > 0 && !versionWritten:
		return "that version"
	case m.Accepted && m.Token > written.Ceiling:
		return "a ceiling for that token"
	case grantsOrVotes && written.StartupWait < ttl:
		return "its lease TTL"
	case body != nil && body.Kind == membership.Promise && body.Ballot != state.Promised:
		return "that promise"
	case body != nil && body.Kind == membership.Accepted && body.Ballot != state.Accepted:
		return "that value"
	}
	return ""
}
