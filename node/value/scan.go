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
type scan struct {
	round
	space Space
}

// Scan starts to read records without their locks, and returns the round that identifies the
// result. The result arrives within about T. It must not be the reason for an action that needs the
// latest value, because it can show a write that is never finished.
func (m *Machine) Scan(q Query) uint64 {
	request := Message{Kind: Scan}
	if q.Lock != "" {
		request.Key = Key{q.Space, q.Lock}
	} else {
		request.Ranges = []Range{{After: Key{q.Space, q.After}}}
	}
	s := &scan{m.newRound(request), q.Space}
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
	result := m.scanOutcome(s)
	if result == nil {
		m.repeat(&s.round)
		return false
	}
	m.host.Report(0, s.request.Round, result)
	return true
}

// scanOutcome returns the result of a scan, or nil if it has none yet. A scan waits longer than the
// pace only for the replies and the clocks of a majority that is up, which may be distant.
func (m *Machine) scanOutcome(s *scan) *Result {
	late := m.elapsed(s.began, m.cfg.Pace)
	overdue := m.elapsed(s.began, m.cfg.TTL)
	replies := m.majority(&s.round, m.host.Configurations())
	if replies == nil {
		hopeless := late && !m.host.QuorumUp()
		givesUp := overdue || hopeless
		if refusal := m.refusal(&s.round); refusal != nil || !givesUp {
			return refusal
		}
		return &Result{Failure: NoQuorum}
	}
	result := m.scanResult(s.space, replies)
	expectsClocks := m.clockFailure() == NoQuorum && m.host.QuorumUp()
	switch {
	case result == nil && late && !expectsClocks:
		return &Result{Failure: m.clockFailure()}
	case overdue: // V8: older replies may be from before a purge.
		return &Result{Failure: NoQuorum}
	}
	return result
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
