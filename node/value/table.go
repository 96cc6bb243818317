package value

import (
	"iter"
	"slices"
)

// Batch is a set of records to append to the log. It is immutable. A batch may be empty, because
// it also asks the driver to make the records durable that the machine was created with. A Batch
// also describes the content of a log at startup.
type Batch struct {
	// Records may include removals; see [Record.IsRemoval]. The last record of a key counts.
	Records []*Record
	// CaughtUp is the members' time at which the latest complete catch-up began, or zero if there
	// was none (V13). It must not become durable before the records do.
	CaughtUp int64
	// SetAside asks the driver to make a copy of the log, and then to replace the records in the log
	// by [Machine.Records] (V12).
	SetAside bool
}

// table holds a member's records, and tracks which of them are in the log. Batches are numbered
// from one, and at most one batch is outstanding.
type table struct {
	entries []entry   // The entries are sorted by key.
	pending []*Record // The records of the next batch.
	hash    uint64    // The sum of the summands of all entries (V13).

	caughtUp      int64  // The CaughtUp of the next batch.
	setAsideUntil uint64 // Batches set the log aside until the batch with this number is synced.

	writing        *Batch // The outstanding batch, or nil.
	issued, synced uint64 // The numbers of the latest batch, and of the latest successful batch.
	needed         uint64 // The number of the highest batch that anything waits for.
	failing        bool   // The latest batch has failed.
	retryAt        int64  // No batch is issued before this time.
}

// entry is a record together with the number of the batch that makes it durable.
type entry struct {
	*Record
	batch uint64
	hash  uint64 // The digest of the record.

	sweeps   uint8 // The number of sweeps that have found the record dead, up to purgeAfter.
	sealed   bool  // All voters have sealed the record (V11).
	sealedAt int64 // When this member learned that the record is sealed.
}

// newTable returns a table with the newest of the given records. The records count as durable only
// after the first batch, because the previous process may have died before it synced them.
func newTable(log Batch) table {
	t := table{caughtUp: log.CaughtUp}
	for _, r := range newest(slices.Clone(log.Records)) {
		t.entries = append(t.entries, entry{})
		t.replace(&t.entries[len(t.entries)-1], entry{Record: r, batch: 1, hash: r.digest()})
	}
	return t
}

// find returns the index at which a key is, or at which it would be inserted.
func (t *table) find(key Key) (int, bool) {
	return slices.BinarySearchFunc(t.entries, key, func(e entry, key Key) int { return e.Compare(key) })
}

// get returns the record of a key as a slice, which is empty if there is no such record.
func (t *table) get(key Key) []*Record {
	if i, found := t.find(key); found {
		return []*Record{t.entries[i].Record}
	}
	return nil
}

// put keeps the newer of r and the present record of its key. It returns the number of the batch
// that makes the result durable.
func (t *table) put(r *Record) uint64 {
	i, found := t.find(r.Key)
	if !found {
		t.entries = slices.Insert(t.entries, i, entry{})
	}
	if !found || r.compareAge(t.entries[i].Record) > 0 {
		t.replace(&t.entries[i], entry{Record: r, batch: t.issued + 1, hash: r.digest()})
		t.pending = append(t.pending, r)
	}
	t.needed = max(t.needed, t.entries[i].batch)
	return t.entries[i].batch
}

// replace overwrites an entry of the table, and updates the hash of the table.
func (t *table) replace(e *entry, next entry) {
	t.hash += next.summand() - e.summand()
	*e = next
}

// shrink frees the unused capacity of a table that is less than a quarter full.
func (t *table) shrink() {
	if 4*len(t.entries) < cap(t.entries) {
		t.entries = slices.Clone(t.entries)
	}
}

// entryOf returns the entry that has the given record, or nil if it was replaced or forgotten.
func (t *table) entryOf(r *Record) *entry {
	if i, found := t.find(r.Key); found && t.entries[i].compareAge(r) == 0 {
		return &t.entries[i]
	}
	return nil
}

// count returns the number of records in a space, which must not be the last one.
func (t *table) count(space Space) int {
	first, _ := t.find(Key{Space: space})
	end, _ := t.find(Key{Space: space + 1})
	return end - first
}

// within returns the entries of a range.
func (t *table) within(r Range) []entry {
	next := func(key Key) int {
		i, found := t.find(key)
		if found {
			i++
		}
		return i
	}
	first := next(r.After)
	if r.Last == (Key{}) {
		return t.entries[first:]
	}
	return t.entries[first:max(first, next(r.Last))]
}

// page returns the first records that are wanted and fit into one message. It also reports whether
// further records are wanted.
func page(entries iter.Seq[*entry], wanted func(*entry) bool) (records []*Record, more bool) {
	size := 0
	for e := range entries {
		if !wanted(e) {
			continue
		}
		size += e.pageSize()
		if size > PageBytes {
			return records, true
		}
		records = append(records, e.Record)
	}
	return records, false
}

// flush requests a further batch, even if it has no records.
func (t *table) flush() { t.needed = t.issued + 1 }

// NextBatch returns the batch that the driver must append to the log, or nil if none is due. It
// returns no further batch before the driver has called [Machine.Appended].
func (m *Machine) NextBatch() *Batch {
	t := &m.table
	if t.needed <= t.synced || t.writing != nil || m.host.Now() < t.retryAt {
		return nil
	}
	t.writing = &Batch{
		Records:  t.pending,
		CaughtUp: t.caughtUp,
		SetAside: t.setAsideUntil > t.synced,
	}
	t.pending = nil
	t.issued++
	return t.writing
}

// Appended reports the result of the outstanding batch. After a failure, the machine issues the
// same records again later.
func (m *Machine) Appended(ok bool) {
	t := &m.table
	if t.writing == nil {
		return
	}
	if ok {
		t.synced = t.issued
	} else {
		t.pending = slices.Concat(t.writing.Records, t.pending)
		t.retryAt = m.host.Now() + m.cfg.Pace/4
	}
	t.writing = nil
	t.failing = !ok
	waiting := m.unsynced
	m.unsynced = nil
	for _, e := range waiting {
		m.Step(e.from, e.Message)
	}
	m.advanceTransfer()
}

// Records returns the member's records in a new slice, sorted by key.
func (m *Machine) Records() []*Record {
	records := make([]*Record, len(m.table.entries))
	for i, e := range m.table.entries {
		records[i] = e.Record
	}
	return records
}

// Len returns the number of the member's records.
func (m *Machine) Len() int { return len(m.table.entries) }

// CaughtUp returns the [Batch].CaughtUp of the member's records.
func (m *Machine) CaughtUp() int64 { return m.table.caughtUp }

// Failing reports whether the latest batch has failed.
func (m *Machine) Failing() bool { return m.table.failing }
