package value

import "slices"

// transfer is the state of a voter that copies records from the others. It copies all records after
// a change of the members (V9), and those that it has missed in a catch-up (V13).
//
// A majority of version v+2 need not share a voter with a majority of version v. It does share one
// with the majority of v+1 that chose it, so each of those voters must first have every write that
// was finished under v. A voter that names v+1 acknowledges no further write under v, so the
// replies of a majority that names v+1 contain them all.
type transfer struct {
	pass

	copied        uint64 // The latest version whose transfer is complete.
	hasMarks      bool   // The voter's marks cover all purges from before it joined (V12).
	nextDissenter string // The dissenter of the next pass, or empty.
	catchUpAt     int64  // When the next catch-up is due.
}

// pass is one transfer or catch-up, from the first key to the last. The zero value is no pass.
type pass struct {
	round          // The Scan of the current page, if it is in progress.
	version uint64 // The version under which replies count.
	wall    int64  // The members' time when the pass began, or zero if it was not known.

	dissenter string   // A voter whose hashes count even if a majority agrees without it (V13).
	open      []Range  // The ranges that remain to be compared or copied, in the order of their keys.
	batch     uint64   // The batch of the log that makes the previous page durable.
	sources   []string // The voters whose replies completed the previous page.
}

// Copied returns the latest version whose transfer this voter has completed. The driver stores it,
// so that a restart does not repeat the transfer.
func (m *Machine) Copied() uint64 { return m.transfer.copied }

// Copying reports whether this node is a voter that has yet to complete the transfer of the latest
// version. Such a voter must not help to choose the next version (V9).
func (m *Machine) Copying() bool {
	if !m.host.IsVoter() {
		return false
	}
	// No write precedes the first version.
	return m.host.Configurations()[0].Version > max(m.transfer.copied, 1)
}

// isNewcomer reports whether the member's marks may lack the ballot of a purge (V12). No purge
// precedes the first version.
func (m *Machine) isNewcomer() bool {
	return !m.transfer.hasMarks && m.host.Configurations()[0].Version > 1
}

// advanceTransfer takes the next step of a transfer or a catch-up, if one is due. The next page is
// requested only after the previous one is in the log, which bounds the memory for a slow disk.
func (m *Machine) advanceTransfer() {
	t := &m.transfer
	catchUpDue := m.host.IsVoter() && m.host.Now() >= t.catchUpAt
	if !m.Copying() && !catchUpDue {
		t.pass = pass{}
		return
	}
	latest := m.host.Configurations()[:1]
	if t.version != latest[0].Version {
		wall, _, known := m.host.WallClocks()
		if !known && !m.Copying() { // A recovery compares the times of several members.
			return
		}
		t.pass = pass{
			version:   latest[0].Version,
			wall:      wall,
			dissenter: t.nextDissenter,
			open:      []Range{{Compare: !m.Copying()}},
			sources:   latest[0].Names(),
		}
		t.nextDissenter = ""
	}
	if t.request != nil {
		replies := m.majority(&t.round, latest)
		if replies == nil || m.awaitsAgreement(replies) || !m.installPage(replies) {
			m.repeat(&t.round)
			return
		}
	}
	switch {
	case t.batch > m.table.synced:
	case len(t.open) > 0:
		m.requestPage()
	default:
		m.finishPass()
	}
}

// requestPage sends the Scan of the next page. Asking only the voters that keep up prevents a
// backlog of pages on a slow link.
func (m *Machine) requestPage() {
	t := &m.transfer
	scan := Message{Kind: Scan, Ranges: slices.Clone(t.open[:1])}
	if !m.Copying() { // The transfer (V9) depends neither on hashes nor on records that are not in the log yet.
		scan = m.table.catchUpScan(t.open)
	}
	t.round = m.newRound(scan)
	for _, name := range t.sources {
		m.host.Send(name, t.request)
	}
}

// restartPage discards the replies to the Scan in progress, including those that are on their way.
func (m *Machine) restartPage() {
	if m.transfer.request != nil {
		m.requestPage()
	}
}

// installPage stores the records of a complete round, and ends the round. If the member's ceiling
// does not cover the page yet (V10), installPage discards the replies and returns false.
func (m *Machine) installPage(replies []envelope) bool {
	t := &m.transfer
	records, more := merge(replies)
	uncovered := slices.ContainsFunc(records, func(r *Record) bool { return !m.host.Covers(r.Ballot) })
	if uncovered || !m.adoptMarks(replies) {
		t.replies = nil
		return false
	}
	for _, r := range records {
		t.batch = max(t.batch, m.table.put(r))
	}
	t.open = slices.Replace(t.open, 0, len(t.request.Ranges), m.openRanges(replies, records, more)...)
	t.round = round{}
	t.sources = senders(replies)
	return true
}

// adoptMarks raises the marks of a newcomer to the tokens in the replies to a Scan (V12). It
// returns false if the member's ceiling does not cover those tokens yet.
func (m *Machine) adoptMarks(replies []envelope) bool {
	if m.isNewcomer() {
		var mark uint64
		for _, e := range replies {
			mark = max(mark, e.Ballot)
		}
		if !m.host.Covers(mark) {
			return false
		}
		m.host.Raise(mark)
	}
	m.transfer.hasMarks = true
	return true
}

// finishPass records that a pass is complete, and schedules the next catch-up.
func (m *Machine) finishPass() {
	t := &m.transfer
	t.copied = max(t.copied, t.version)
	t.catchUpAt = 0
	if t.wall != 0 {
		m.table.caughtUp = t.wall
		m.table.flush()
		t.catchUpAt = m.host.Now() + m.period()
	}
	t.pass = pass{}
}
