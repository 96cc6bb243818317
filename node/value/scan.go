package value

import "slices"

// Query selects the records of a [Machine.Scan].
type Query struct {
	Space Space
	// Lock selects the record of one lock. If Lock is empty, the scan returns a page of records.
	Lock string
	// After is the lock name after which the page begins. It is empty for the first page.
	After string
}

// scan is a read of records without their locks (V8).
type scan struct{ round }

// Scan starts to read records without their locks, and returns the round that identifies the
// result. The result arrives within about T. It must not be the reason for an action that needs the
// latest value, because it can show a write that is never finished.
func (m *Machine) Scan(q Query) uint64 {
	request := Message{Kind: Scan, Key: Key{q.Space, q.After}}
	if q.Lock != "" {
		request.Key.Lock = q.Lock
		request.Single = true
	}
	s := &scan{m.newRound(request)}
	m.scans = append(m.scans, s)
	m.broadcast(&s.round)
	return s.request.Round
}

// handleScanReply counts a reply to a scan or to the transfer.
func (m *Machine) handleScanReply(e envelope) {
	if m.transfer.awaits(e.Message) {
		m.transfer.add(e)
		m.advanceTransfer()
	} else if i := slices.IndexFunc(m.scans, func(s *scan) bool { return s.awaits(e.Message) }); i >= 0 {
		m.scans[i].add(e)
		if m.advanceScan(m.scans[i]) {
			m.scans = slices.Delete(m.scans, i, i+1)
		}
	}
}

// advanceScan reports the result of a scan if there is one, and returns true in that case.
// Otherwise it repeats the request when that is due.
func (m *Machine) advanceScan(s *scan) bool {
	var result *Result
	overdue := m.elapsed(s.began, m.cfg.TTL)
	timeout := NoQuorum
	switch replies := m.majority(&s.round, m.host.Configurations()); {
	case replies == nil:
		result = m.refusal(&s.round)
	case !overdue:
		result = m.scanResult(s.request.Key.Space, replies)
	case m.scanResult(s.request.Key.Space, replies) == nil:
		timeout = m.clockFailure()
	}
	if result == nil && overdue { // V8: older replies may be from before a purge.
		result = &Result{Failure: timeout}
	}
	if result == nil {
		m.repeat(&s.round)
		return false
	}
	m.host.Report(0, s.request.Round, result)
	return true
}

// scanResult returns the live records of one space among the replies of a majority. It returns nil
// if the wall clocks do not show whether one of the records has expired (V6).
func (m *Machine) scanResult(space Space, replies []envelope) *Result {
	records, more := merge(replies)
	result := new(Result)
	for _, r := range records {
		if r.Space != space { // A page continues into the next space.
			return result
		}
		v, known := m.liveValue(r.Value)
		if !known {
			return nil
		}
		if v.Data != "" {
			result.Records = append(result.Records, r)
		}
	}
	if more {
		result.Next = records[len(records)-1].Lock
	}
	return result
}
