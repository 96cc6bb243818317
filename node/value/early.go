package value

import "slices"

// This file lets the first Read of a lease travel with the Requests for its lock (V7). A member
// that accepts an early proposal has promised that number as a ballot, so its Grant only has to add
// the lock's records.

// Promise is a member's promise of an early proposal.
type Promise struct {
	// From is the name of the member.
	From string
	// Reply is the result of the member's [Machine.PromiseEarly].
	Reply *Message
}

// PromiseEarly returns the ReadReply for an early proposal that the host has just accepted. The
// reply has the lock's records of SpaceUser and SpaceJob. The result is nil if the member would
// refuse a Read of one of them.
func (m *Machine) PromiseEarly(lock string, ballot uint64) *Message {
	reply := &Message{Kind: ReadReply}
	for space := range spaces {
		key := Key{Space: space, Lock: lock}
		if m.obstacle(key, m.cfg.Limit) != 0 || m.hasRecordFrom(key, ballot) {
			return nil
		}
		reply.Records = append(reply.Records, m.table.get(key)...)
	}
	return reply
}

// ReadEarly is like [Machine.Read] for the first Read of a call, and needs no round. The promises
// must come from a majority of one configuration. The host must not use their ballot again.
func (m *Machine) ReadEarly(call uint64, key Key, ballot uint64, promises []Promise) {
	w := &writer{call: call, ballot: ballot, current: Record{Key: key}}
	for _, p := range promises {
		w.promisers = append(w.promisers, p.From)
		for _, r := range p.Reply.Records {
			if r.Key == key && r.compareAge(&w.current) > 0 { // V3: a read takes the newest record.
				w.current = *r
			}
		}
	}
	i, _ := m.findWriter(call)
	m.writers = slices.Insert(m.writers, i, w)
	m.addOperation(w, nil)
}
