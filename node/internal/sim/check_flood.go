package sim

import "fmt"

// flood checks that membership messages do not provoke each other without end. A node sends Hellos
// four times in each lease TTL, and whenever its state changes, so the limit leaves much room.
type flood struct {
	since    moment // When the current lease TTL of the count began.
	messages int
}

// floodLimit is the number of membership messages in one lease TTL, for each pair of nodes.
const floodLimit = 40

// count records that a node has sent a membership message.
func (f *flood) count(now moment, o *Options) *Violation {
	if now.sub(f.since) > o.TTL {
		*f = flood{since: now}
	}
	if f.messages++; f.messages <= floodLimit*o.nodes()*o.nodes() {
		return nil
	}
	return &Violation{Kind: "flood", Text: fmt.Sprintf("%d membership messages were sent within one lease TTL", f.messages)}
}

// allowStart makes room for a process that has just started. The process does not remember which
// nodes its predecessor has greeted, so the process and each other node may greet each other once.
// Each greeting consists of a Hello and its reply.
func (f *flood) allowStart(o *Options) {
	f.messages -= 4 * (o.nodes() - 1)
}

// allowBacklog makes room for a process that works off its inbox after a pause. Each of those
// messages may cause one Hello and its reply.
func (f *flood) allowBacklog(now moment, inbox int) {
	*f = flood{since: now, messages: min(f.messages, 0) - 2*inbox}
}
