package value

import (
	"slices"

	"github.com/treequorum/dmutex/node/membership"
)

// This file removes records from a member's table (V11 and V12).

// purgeAfter is the number of sweeps that must find a record dead and in the log before it is
// purged. A writer thus has a whole period to replace the record, before a Seal outbids the writer.
const purgeAfter = 2

// sweep periodically forgets the records that all voters have sealed, and starts a purge.
func (m *Machine) sweep() {
	if m.Len() == 0 || m.host.Now() < m.sweepAt {
		return
	}
	reached, _, ok := m.host.WallClocks()
	if !ok {
		return
	}
	m.sweepAt = m.host.Now() + m.period()
	m.forget()
	for i := range m.table.entries {
		e := &m.table.entries[i]
		if e.batch <= m.table.synced && m.isDead(e.Record, reached) {
			e.sweeps = min(e.sweeps+1, purgeAfter)
		}
	}
	// A purge needs all voters. One that cannot succeed would only outbid the holders of its locks.
	if m.purge.request == nil && m.host.AllVotersWritable() {
		m.sealPage(Key{})
	}
}

// forget removes the records that all voters have sealed (V11).
func (m *Machine) forget() {
	t := &m.table
	before := m.Len()
	t.entries = slices.DeleteFunc(t.entries, func(e entry) bool {
		// After 2T, the scans that saw an older record are over.
		if !e.sealed || !m.elapsed(e.sealedAt, 2*m.cfg.TTL) {
			return false
		}
		t.pending = append(t.pending, &Record{Key: e.Key}) // A restart must not reload the record.
		return true
	})
	if m.Len() < before {
		t.shrink()
		t.flush()
		m.restartPage() // A page in flight may contain an older record of a forgotten key.
	}
}

// sealPage sends a Seal for the next page of records that are due, if there are any.
func (m *Machine) sealPage(after Key) {
	m.purge = round{}
	due := func(e *entry) bool { return e.sweeps == purgeAfter && !e.sealed }
	records, _ := page(m.table.requested(Range{After: after}), due)
	if records == nil || !m.host.IsVoter() {
		return
	}
	// Of two voters that purge at the same time, one succeeds if their ballots differ.
	rank := slices.Index(m.host.Configurations()[0].Names(), m.cfg.Name)
	ballot := min(m.host.HighestToken()+1+uint64(rank), membership.MaxToken)
	m.purge = m.newRound(Message{Kind: Seal, Ballot: ballot, Records: records})
	m.broadcast(&m.purge)
}

// advancePurge repeats a Seal for T. The purge then ends, and the next sweep starts another one.
func (m *Machine) advancePurge() {
	switch p := &m.purge; {
	case p.request == nil:
	case m.elapsed(p.began, m.cfg.TTL):
		*p = round{}
	default:
		m.repeat(p)
	}
}

// handleSeal promises a ballot for each key, as a Read would, and stores each record. Once they are
// in the log, it replies with the records for which both have succeeded. Like a Store, a Seal that
// waits for the log passes through this method again.
func (m *Machine) handleSeal(e envelope) {
	usable := m.cfg.Durable && !m.table.failing && len(m.unsynced) < maxUnsynced
	if !usable || !m.isFromVoter(e) || !m.host.Covers(e.Ballot) {
		return
	}
	var sealed []*Record
	var batch uint64
	for _, r := range e.Records {
		own := m.table.get(r.Key)
		superseded := own != nil && own[0].compareAge(r) > 0
		if superseded || r.Ballot >= e.Ballot || !m.host.Promise(r.Lock, e.Ballot, e.from.Name, e.Round) {
			continue
		}
		batch = max(batch, m.table.put(r))
		sealed = append(sealed, r)
	}
	if batch > m.table.synced {
		m.unsynced = append(m.unsynced, e)
		return
	}
	m.reply(e, Message{Records: sealed})
}

// isFromVoter reports whether a voter has sent a message. A client must not make members forget.
func (m *Machine) isFromVoter(e envelope) bool { return m.host.Configurations()[0].Has(e.from.Voter) }

// handleSealReply counts a reply. Once all voters have replied, it tells them to forget the records
// that each of them has sealed, and continues with the next page.
func (m *Machine) handleSealReply(e envelope) {
	p := &m.purge
	if !p.awaits(e.Message) {
		return
	}
	p.add(e)
	latest := m.host.Configurations()[0]
	replies := p.consents(latest)
	if len(replies) < len(latest.Voters) {
		return
	}
	records := p.request.Records
	sealed := slices.DeleteFunc(slices.Clone(records), func(r *Record) bool {
		return slices.ContainsFunc(replies, func(e envelope) bool { return !e.contains(r) })
	})
	if len(sealed) > 0 {
		m.broadcast(&round{request: &Message{Kind: Forget, Records: sealed}})
	}
	m.sealPage(records[len(records)-1].Key)
}

// contains reports whether a message has a record.
func (m *Message) contains(r *Record) bool {
	i, found := slices.BinarySearchFunc(m.Records, r.Key, (*Record).Compare)
	return found && m.Records[i].compareAge(r) == 0
}

// handleForget flags records as sealed, unless they have been replaced. A sweep forgets them later.
func (m *Machine) handleForget(e envelope) {
	if !m.isFromVoter(e) {
		return
	}
	for _, r := range e.Records {
		if own := m.table.entryOf(r); own != nil && !own.sealed {
			sealed := *own
			sealed.sealed = true
			sealed.sealedAt = m.host.Now()
			m.table.replace(own, sealed)
		}
	}
}

// setAside empties a learner (V12). A learner misses the purges, so its records could bring a
// deleted value back. It keeps them while it hears no majority, because an operator may have to
// recover the cluster from them.
func (m *Machine) setAside() {
	if !m.host.IsLearner() {
		return
	}
	t := &m.table
	t.needed = max(t.needed, 1) // The previous process may have emptied the log without a sync.
	if _, _, heard := m.host.WallClocks(); !heard || m.isEmpty() {
		return
	}
	m.unsynced = nil
	m.transfer = transfer{}
	t.entries = nil
	t.hash = 0
	t.pending = nil
	t.caughtUp = 0
	t.flush()
	t.setAsideUntil = t.needed
}

// isEmpty reports whether the machine has nothing left from a time as a voter.
func (m *Machine) isEmpty() bool {
	return m.Len() == 0 && m.table.caughtUp == 0 && !m.transfer.hasMarks
}

// MayJoin reports whether a learner is empty, and its log is empty too (V12).
func (m *Machine) MayJoin() bool {
	return m.isEmpty() && m.table.needed <= m.table.synced && m.table.synced > 0
}
