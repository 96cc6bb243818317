package value

import (
	"iter"
	"slices"

	"github.com/treequorum/dmutex/quorum"
)

// This file finds the ranges of keys in which a voter differs from the others (V13).

// A range that differs is split into rangeParts parts, unless the voter has at most maxListed
// records in it. A table of 100,000 records is split three times.
const (
	rangeParts = 16
	maxListed  = 64
)

// Range is a range of keys in a Scan. The zero Range asks for all records.
type Range struct {
	// After is the key after which the range begins.
	After Key
	// Last is the last key of the range, or zero if the range extends to the end of the table.
	Last Key
	// Compare asks whether the receiver has the same Hash, instead of asking for its records.
	Compare bool
	// Hash is the sender's hash of the range, if Compare is set.
	Hash uint64
}

// endsBy reports whether the range has no key after the given one.
func (r Range) endsBy(key Key) bool { return r.Last != Key{} && r.Last.Compare(key) <= 0 }

// areOrdered reports whether ranges are sorted and do not overlap.
func areOrdered(ranges []Range) bool {
	for i, r := range ranges {
		overlaps := i > 0 && !ranges[i-1].endsBy(r.After)
		if overlaps || r.endsBy(r.After) {
			return false
		}
	}
	return true
}

// summand returns what an entry adds to the hash of a range. A sealed record adds nothing, because
// the voters forget it at different times.
func (e *entry) summand() uint64 {
	if e.sealed {
		return 0
	}
	return e.hash
}

// hashOf returns the hash of the records in a range.
func (t *table) hashOf(r Range) (hash uint64) {
	entries := t.within(r)
	if len(entries) == len(t.entries) {
		return t.hash
	}
	for i := range entries {
		hash += entries[i].summand()
	}
	return hash
}

// split returns the ranges that replace a range whose hashes differ.
func (t *table) split(r Range) []Range {
	entries := t.within(r)
	if len(entries) <= maxListed {
		return []Range{{After: r.After, Last: r.Last}}
	}
	parts := slices.Repeat([]Range{r}, rangeParts)
	for i := 1; i < rangeParts; i++ {
		parts[i-1].Last = entries[i*len(entries)/rangeParts-1].Key
		parts[i].After = parts[i-1].Last
	}
	return parts
}

// catchUpScan returns a Scan for as many of the ranges as fit into one message.
func (t *table) catchUpScan(ranges []Range) Message {
	scan := Message{Kind: Scan, CatchUp: true}
	size := 0
	for _, r := range ranges {
		var listed []entry
		if r.Compare {
			r.Hash = t.hashOf(r)
		} else {
			listed = t.within(r)
			listed = listed[:min(len(listed), maxListed)] // The range may have grown.
		}
		size += len(r.After.Lock) + len(r.Last.Lock) + rangeBytes + len(listed)*knownBytes
		if size > PageBytes {
			break
		}
		scan.Ranges = append(scan.Ranges, r)
		for _, e := range listed {
			scan.Known = append(scan.Known, e.hash)
		}
	}
	return scan
}

// compare reports for each range of a Scan whether the table has the same hash.
func (t *table) compare(ranges []Range) (equal []bool) {
	for _, r := range ranges {
		equal = append(equal, r.Compare && r.Hash == t.hashOf(r))
	}
	return equal
}

// requested returns the entries of the ranges that ask for records.
func (t *table) requested(ranges ...Range) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		for _, r := range ranges {
			if r.Compare {
				continue
			}
			entries := t.within(r)
			for i := range entries {
				if !yield(&entries[i]) {
					return
				}
			}
		}
	}
}

// noteDissenter remembers a voter whose catch-up has found a difference. That voter may have the
// only copy of an unfinished write. Unless the others copy the write, the voter searches for the
// same difference in each period.
func (m *Machine) noteDissenter(e envelope) {
	lists := slices.ContainsFunc(e.Ranges, func(r Range) bool { return !r.Compare })
	if e.CatchUp && lists && e.from.Name != m.cfg.Name && m.isFromVoter(e) {
		m.transfer.nextDissenter = e.from.Name
	}
}

// differs reports whether the range with the given index in the current Scan must be split. That is
// so if no majority of the voters has reported the same hash, or if the dissenter has another one.
// The result is false for a range that asks for records.
func (m *Machine) differs(index int, replies []envelope) bool {
	if !m.transfer.request.Ranges[index].Compare {
		return false
	}
	equal := 0
	for _, e := range replies {
		if index < len(e.Equal) && e.Equal[index] {
			equal++
		} else if e.from.Name == m.transfer.dissenter {
			return true
		}
	}
	majority := quorum.Majority(len(m.host.Configurations()[0].Voters))
	return equal < majority
}

// awaitsAgreement reports whether a Scan should wait for more replies than those of a majority. It
// waits for the dissenter, and for replies that may still show that a range is equal. A voter that
// stays behind would otherwise make the others search for its gaps in each period.
func (m *Machine) awaitsAgreement(replies []envelope) bool {
	t := &m.transfer
	if len(replies) >= min(len(t.sources), m.host.VotersUp()) || m.elapsed(t.began, m.cfg.Pace) {
		return false
	}
	if slices.Contains(t.sources, t.dissenter) && !slices.Contains(senders(replies), t.dissenter) {
		return true
	}
	for i := range t.request.Ranges {
		if m.differs(i, replies) {
			return true
		}
	}
	return false
}

// openRanges returns the parts of a Scan's ranges that remain to be compared or copied after its
// round is complete. The arguments records and more are the results of merge.
func (m *Machine) openRanges(replies []envelope, records []*Record, more bool) (open []Range) {
	for i, r := range m.transfer.request.Ranges {
		if m.differs(i, replies) {
			open = append(open, m.table.split(r)...)
		}
		if r.Compare || !more {
			continue
		}
		if last := records[len(records)-1].Key; !r.endsBy(last) {
			r.After = slices.MaxFunc([]Key{r.After, last}, Key.Compare)
			open = append(open, r)
		}
	}
	return open
}
