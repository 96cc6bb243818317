package value

import "slices"

// This file contains the member's side of the protocol, which Paxos calls the acceptor.

// maxUnsynced bounds the Stores that wait for a slow disk. A member drops further Stores, and their
// writers repeat them.
const maxUnsynced = 10_000

// handleRead promises a ballot and reports the member's record (V2).
func (m *Machine) handleRead(e envelope) {
	if !m.admit(e, e.Key, e.Ballot) {
		return
	}
	if m.hasRecordFrom(e.Key, e.Ballot) || !m.host.Promise(e.Key.Lock, e.Ballot, e.from.Name, e.Round) {
		m.reply(e, Message{Refusal: Superseded, Ballot: m.mark(e.Key)})
		return
	}
	m.reply(e, Message{Records: m.table.get(e.Key)})
}

// hasRecordFrom reports whether the record of a key has the given ballot or a higher one. The
// member must not promise such a ballot (V2).
func (m *Machine) hasRecordFrom(key Key, ballot uint64) bool {
	i, found := m.table.find(key)
	return found && m.table.entries[i].Ballot >= ballot
}

// handleStore stores a record, and replies once the record is in the log (V4).
//
// A Store that waits for the log passes through handleStore again afterwards. The reply names the
// member's version at that time, so the ballot must also satisfy the mark of that version.
func (m *Machine) handleStore(e envelope) {
	r := e.Records[0]
	if len(m.unsynced) >= maxUnsynced || !m.admit(e, r.Key, r.Ballot) {
		return
	}
	if m.isNewcomer() { // V12: the member's marks may lack a purge.
		return
	}
	if r.Ballot < m.mark(r.Key) {
		m.reply(e, Message{Refusal: Superseded, Ballot: m.mark(r.Key)})
		return
	}
	batch := m.table.put(r)
	if batch > m.table.synced {
		m.unsynced = append(m.unsynced, e)
		return
	}
	m.reply(e, Message{})
}

// handleScan reports one record or a page of records (V8), and compares ranges (V13).
func (m *Machine) handleScan(e envelope) {
	switch {
	case !m.cfg.Durable: // V10: values need a state directory.
		m.reply(e, Message{Refusal: NoDirectory})
	case len(e.Ranges) == 0:
		m.reply(e, Message{Records: m.table.get(e.Key)})
	default:
		m.noteDissenter(e)
		records, more := page(m.table.requested(e.Ranges...), m.wantedBy(e.Message))
		m.reply(e, Message{
			Records: records,
			More:    more,
			Equal:   m.table.compare(e.Ranges),
			Ballot:  m.host.HighestToken(),
		})
	}
}

// wantedBy returns a function that reports whether a Scan asks for an entry. A catch-up does not
// need the records that the voters are forgetting, and would pass them back and forth (V13).
func (m *Machine) wantedBy(scan *Message) func(*entry) bool {
	if !scan.CatchUp {
		return func(*entry) bool { return true }
	}
	known := slices.Sorted(slices.Values(scan.Known))
	return func(e *entry) bool {
		_, found := slices.BinarySearch(known, e.hash)
		return !found && !e.sealed
	}
}

// admit reports whether the member can handle a Read or a Store (V10). If the obstacle is lasting,
// admit sends a refusal. A ceiling that is too low is about to rise, so the writer has to repeat
// its request. A Read still gets a reply then, because a disk may hang for long (V2).
func (m *Machine) admit(e envelope, key Key, ballot uint64) bool {
	limit := m.cfg.Limit
	if e.Kind == Store || e.Repeated { // A writer whose Read was admitted should be able to finish.
		limit += limit / 10
	}
	if refusal := m.obstacle(key, limit); refusal != 0 {
		m.reply(e, Message{Refusal: refusal})
		return false
	}
	covered := m.host.Covers(ballot)
	if !covered && e.Kind == Read {
		m.reply(e, Message{Refusal: Postponed})
	}
	return covered
}

// obstacle returns why the member cannot store a record for a key, or zero if it can (V10).
func (m *Machine) obstacle(key Key, limit int) Failure {
	switch _, known := m.table.find(key); {
	case !m.cfg.Durable:
		return NoDirectory
	case m.table.failing:
		return DiskFailed
	case !known && !m.hasRoom(key.Space, limit):
		return Full
	}
	return 0
}

// Full reports whether the member refuses Reads of new keys in a space (V10).
func (m *Machine) Full(space Space) bool { return !m.hasRoom(space, m.cfg.Limit) }

// hasRoom reports whether the table takes a new key under the given limit (V10).
func (m *Machine) hasRoom(space Space, limit int) bool {
	reserved := space != SpaceUser && m.table.count(space) < (limit+9)/10
	return m.Len() < limit || reserved
}

// mark returns the lowest ballot under which the member may store a record for a key.
func (m *Machine) mark(key Key) uint64 {
	mark := m.host.HighWater(key.Lock)
	if i, found := m.table.find(key); found {
		mark = max(mark, m.table.entries[i].Ballot)
	}
	return mark
}

// reply completes a message and sends it as the reply to a request.
func (m *Machine) reply(request envelope, reply Message) {
	reply.Kind = request.Kind.reply()
	reply.Round = request.Round
	m.host.Send(request.from.Name, &reply)
}
