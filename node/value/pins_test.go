package value

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
)

func TestFormatsArePinned(t *testing.T) {
	var records []*Record
	for _, key := range []Key{{SpaceJob, "a"}, {SpaceUser, "b"}, {SpaceUser, "C"}} {
		records = append(records, &Record{Key: key, Value: Value{Data: "d", Expires: 4}, Ballot: 2, Sequence: 3})
	}
	stored := newTable(Batch{Records: records})
	pins.Check(t, pins.Set{
		"digest":              records[0].digest(),
		"hash of all records": stored.hash,
		"hash of a range":     stored.hashOf(Range{After: Key{SpaceUser, "C"}, Last: Key{SpaceJob, "a"}}),
	})
}
