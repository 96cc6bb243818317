package sim

import "fmt"

// flood checks that membership messages do not provoke each other without end. A node sends Hellos
// four times in each lease TTL, and whenever its state changes, so the limit leaves much room.
type flood struct {
	since    moment // When the current lease TTL of the count began.
	messages int
	starts   int // The number of processes that have started in the current lease TTL.
}

// floodLimit is the number of membership messages in one lease TTL, for each pair of nodes.
const floodLimit = 40

// messagesPerStart is the number of further membership messages between a new process and each
// other node. A new process contacts every member at once. If their versions differ, each side may
// send a Hello and receive a reply.
const messagesPerStart = 4

// count records that a node has sent a membership message.
func (f *flood) count(now moment, o *Options) *Violation {
	if now.sub(f.since) > o.TTL {
		*f = flood{since: now}
	}
	n := o.nodes()
	f.messages++
	if f.messages <= floodLimit*n*n+messagesPerStart*(n-1)*f.starts {
		return nil
	}
	return &Violation{
		Kind: "flood",
		Text: fmt.Sprintf("%d membership messages were sent within one lease TTL", f.messages),
	}
}

// allowStart raises the limit of the current lease TTL for a process that has just started.
func (f *flood) allowStart() { f.starts++ }

// allowBacklog makes room for a process that works off its inbox after a pause. Each of those
// messages may cause one Hello and its reply.
func (f *flood) allowBacklog(now moment, inbox int) {
	*f = flood{since: now, messages: min(f.messages, 0) - 2*inbox}
}
