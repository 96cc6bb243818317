package value

import "slices"

// transfer is the state of a voter that copies all records after a change of the members (V9).
//
// A majority of version v+2 need not share a voter with a majority of version v. It does share one
// with the majority of v+1 that chose it, so each of those voters must first have every write that
// was finished under v. A voter that names v+1 acknowledges no further write under v, so the
// replies of a majority that names v+1 contain them all.
type transfer struct {
	round          // The Scan of the current page, if it is in progress.
	copied  uint64 // The latest version whose transfer is complete.
	version uint64 // The version of the transfer in progress.

	after   Key      // The key after which the next page begins.
	more    bool     // There is a next page.
	batch   uint64   // The batch of the log that makes the previous page durable.
	sources []string // The voters whose replies completed the previous page.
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

// advanceTransfer takes the next step of the transfer, if one is due. The next page is requested
// only after the previous one is in the log, which bounds the memory for a slow disk.
func (m *Machine) advanceTransfer() {
	t := &m.transfer
	if !m.Copying() {
		t.round = round{}
		return
	}
	latest := m.host.Configurations()[:1]
	if t.version != latest[0].Version {
		*t = transfer{copied: t.copied, version: latest[0].Version, more: true, sources: latest[0].Names()}
	}
	if t.request != nil {
		if replies := m.majority(&t.round, latest); replies == nil || !m.installPage(replies) {
			m.repeat(&t.round)
			return
		}
	}
	switch {
	case t.batch > m.table.synced:
	case !t.more:
		t.copied = t.version
	default:
		// Asking only the voters that keep up prevents a backlog of pages on a slow link.
		t.round = m.newRound(Message{Kind: Scan, Key: t.after})
		for _, name := range t.sources {
			m.host.Send(name, t.request)
		}
	}
}

// installPage stores the records of a complete round, and ends the round. If the member's ceiling
// does not cover the records yet (V10), installPage discards the replies and returns false.
func (m *Machine) installPage(replies []envelope) bool {
	t := &m.transfer
	records, more := merge(replies)
	if slices.ContainsFunc(records, func(r *Record) bool { return !m.host.Covers(r.Ballot) }) {
		t.replies = nil
		return false
	}
	t.round = round{}
	t.more = more
	t.sources = nil
	for _, r := range records {
		t.after = r.Key
		t.batch = max(t.batch, m.table.put(r))
	}
	for _, e := range replies {
		t.sources = append(t.sources, e.from.Name)
	}
	return true
}
