package value

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
)

// MaxData is the maximum size of a value in bytes.
const MaxData = 1024

// Never is later than every expiry. All wall-clock times in this package are nanoseconds since the
// Unix epoch, from zero to Never.
const Never int64 = 1 << 62

// Space separates values that have different purposes. A lock has one value in each space. The
// numbers are part of the wire format and of the log. A member also stores and transfers the
// records of spaces that it does not know.
type Space uint8

// The spaces.
const (
	SpaceUser Space = iota // The value that a program reads and writes.
	SpaceJob               // The latest runs of the job that runs under the lock.
	spaces                 // The number of spaces that an early read covers (V7).
)

// SpaceJobNote has the pause and the miss of a job, under a lock of their own. An early read does not
// cover it.
const SpaceJobNote Space = 2

// Key identifies a value.
type Key struct {
	Space Space
	Lock  string
}

// Compare returns -1, 0 or +1. It orders keys by space, then by lock name.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Space, o.Space), cmp.Compare(k.Lock, o.Lock))
}

// Value is the content of a register. The zero Value means that there is none.
type Value struct {
	// Data has at most MaxData bytes, which need not be UTF-8.
	Data string
	// Expires is the time from which the value reads as none. Zero means that it never expires.
	Expires int64
}

// Valid reports whether the size and the expiry of v are in range. A value without data must have
// no expiry.
func (v Value) Valid() bool {
	if v.Data == "" {
		return v.Expires == 0
	}
	return len(v.Data) <= MaxData && 0 <= v.Expires && v.Expires < Never
}

// Record is what a member stores for one key. It is immutable, so it may be shared.
type Record struct {
	Key
	Value
	// Ballot identifies the writer, and Sequence counts the writes of that writer.
	Ballot, Sequence uint64
}

// Valid reports whether all fields of r are in range.
func (r *Record) Valid() bool {
	return r != nil && r.Lock != "" && r.Value.Valid() && 0 < r.Ballot && r.Ballot <= membership.MaxToken
}

// IsRemoval reports whether r has only a key. In a log, such a record says that the member has
// forgotten the earlier records of that key.
func (r *Record) IsRemoval() bool { return r.Lock != "" && *r == Record{Key: r.Key} }

// compareAge returns a positive number if r is newer than o, and a negative one if r is older.
func (r *Record) compareAge(o *Record) int {
	return cmp.Or(cmp.Compare(r.Ballot, o.Ballot), cmp.Compare(r.Sequence, o.Sequence))
}

// digest identifies a record by its key and its age. It is part of the wire format. The hash of a
// range is a sum of digests, in which the differences of a weak hash function could cancel out.
func (r *Record) digest() uint64 {
	text := binary.BigEndian.AppendUint64([]byte{byte(r.Space)}, r.Ballot)
	text = binary.BigEndian.AppendUint64(text, r.Sequence)
	sum := sha256.Sum256(append(text, r.Lock...))
	return binary.BigEndian.Uint64(sum[:])
}

// String summarizes the record for traces.
func (r *Record) String() string {
	return fmt.Sprintf("%d.%d %.16q", r.Ballot, r.Sequence, r.Data)
}

// newest returns the newest record of each key, sorted by key. It modifies its argument.
func newest(records []*Record) []*Record {
	slices.SortFunc(records, func(a, b *Record) int { return cmp.Or(a.Compare(b.Key), b.compareAge(a)) })
	return slices.CompactFunc(records, func(a, b *Record) bool { return a.Key == b.Key })
}
