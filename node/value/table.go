package value

import "slices"

// Batch is a set of records to append to the log. It is immutable. A batch may be empty, because
// it also asks the driver to make the records durable that the machine was created with.
type Batch struct{ Records []*Record }

// table holds a member's records, and tracks which of them are in the log. Batches are numbered
// from one, and at most one batch is outstanding.
type table struct {
	entries []entry   // The entries are sorted by key.
	pending []*Record // The records of the next batch.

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
}

// newTable returns a table with the newest of the given records. The records count as durable only
// after the first batch, because the previous process may have died before it synced them.
func newTable(records []*Record) table {
	var t table
	for _, r := range newest(slices.Clone(records)) {
		t.entries = append(t.entries, entry{r, 1})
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
		t.entries[i] = entry{r, t.issued + 1}
		t.pending = append(t.pending, r)
	}
	t.needed = max(t.needed, t.entries[i].batch)
	return t.entries[i].batch
}

// page returns the records that follow a key and fit into one message. It also reports whether
// further records follow.
func (t *table) page(after Key) (records []*Record, more bool) {
	i, found := t.find(after)
	if found {
		i++
	}
	size := 0
	for _, e := range t.entries[i:] {
		size += e.pageSize()
		if size > PageBytes {
			return records, true
		}
		records = append(records, e.Record)
	}
	return records, false
}

// NextBatch returns the batch that the driver must append to the log, or nil if none is due. It
// returns no further batch before the driver has called [Machine.Appended].
func (m *Machine) NextBatch() *Batch {
	t := &m.table
	if t.needed <= t.synced || t.writing != nil || m.host.Now() < t.retryAt {
		return nil
	}
	t.writing = &Batch{t.pending}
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
		t.retryAt = m.host.Now() + m.cfg.TTL/4
	}
	t.writing = nil
	t.failing = !ok
	stores := m.unsynced
	m.unsynced = nil
	for _, e := range stores {
		m.handleStore(e)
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

// Failing reports whether the latest batch has failed.
func (m *Machine) Failing() bool { return m.table.failing }
