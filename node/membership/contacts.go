package membership

import (
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// contact is the latest Hello or HelloReply of one node.
type contact struct {
	Voter
	*Message
	since, at int64 // When the node was first heard, and when it was last heard.
	// The time of the node's last HelloReply, or zero if there was none. A reply proves that this
	// node can dial the other one.
	repliedAt int64
}

// contacts are ordered by the time at which they were last heard.
type contacts []contact

// maxContacts bounds the remembered contacts. It allows every voter to be replaced at once, and
// every name to be in use twice.
const maxContacts = 4 * quorum.MaxMembers

// record remembers a Hello that arrives at now.
func (cs *contacts) record(from Voter, msg *Message, now int64) {
	c := contact{Voter: from, Message: msg, since: now, at: now}
	if i := slices.IndexFunc(*cs, func(o contact) bool { return o.Voter == from }); i >= 0 {
		c.since = (*cs)[i].since
		c.repliedAt = (*cs)[i].repliedAt
		*cs = slices.Delete(*cs, i, i+1)
	} else if len(*cs) >= maxContacts {
		*cs = slices.Delete(*cs, 0, 1)
	}
	if msg.Kind == HelloReply {
		c.repliedAt = now
	}
	*cs = append(*cs, c)
}

// forget forgets the contacts that have not been heard after the given time.
func (cs *contacts) forget(until int64) {
	*cs = slices.DeleteFunc(*cs, func(c contact) bool { return c.at <= until })
}

// latest returns the most recent contact that matches, or nil if there is none.
func (cs *contacts) latest(matches func(*contact) bool) *contact {
	for i := range slices.Backward(*cs) {
		if c := &(*cs)[i]; matches(c) {
			return c
		}
	}
	return nil
}

// of returns the contact with the name and the directory ID of v, or nil.
func (cs *contacts) of(v Voter) *contact {
	return cs.latest(func(c *contact) bool { return c.Voter == v })
}

// named returns the most recent contact with the given name, or nil.
func (cs *contacts) named(name string) *contact {
	return cs.latest(func(c *contact) bool { return c.Name == name })
}
