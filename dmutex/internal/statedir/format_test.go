package statedir

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// SampleState returns a state in which every field is set. States with different n differ.
func SampleState(n uint64) *node.PersistentState {
	a, b := membership.Voter{Name: "a", Directory: 1 << 63}, membership.Voter{Name: "b", Directory: 2}
	return &node.PersistentState{Ceiling: n, StartupWait: 3, Copied: 5, Contact: "b", Membership: membership.State{
		Directory:     a.Directory,
		Configuration: &membership.Configuration{Cluster: 4, Version: 5, Voters: []membership.Voter{a, b}, HighWater: 6},
		Promised:      membership.Ballot{Round: 9, Proposer: 10}, Accepted: membership.Ballot{Round: 7, Proposer: 8},
		Value: &membership.Configuration{Cluster: 4, Version: 6, Voters: []membership.Voter{a}, HighWater: 11},
		Addrs: map[string]string{"a": "h:1"},
	}}
}

// Later versions must read this file, so its fields can be extended but never changed.
func TestFormatIsStable(t *testing.T) {
	const want = `{"checksum":"9f0221f0","format":3,"name":"a","id_birth_ns":12,"log_id":13,"state":{"Membership":{"Directory":9223372036854775808,` +
		`"Configuration":{"Cluster":4,"Version":5,"Voters":[{"Name":"a","Directory":9223372036854775808},{"Name":"b","Directory":2}],"HighWater":6},` +
		`"Promised":{"Round":9,"Proposer":10},"Accepted":{"Round":7,"Proposer":8},` +
		`"Value":{"Cluster":4,"Version":6,"Voters":[{"Name":"a","Directory":9223372036854775808}],"HighWater":11},` +
		`"Addrs":{"a":"h:1"}},"Ceiling":1,"StartupWait":3,"Copied":5,"Contact":"b"}}`
	text, err := (&stateFile{Format: format, Name: "a", IDBirth: 12, LogID: 13, State: *SampleState(1)}).encode()
	if got := strings.Join(strings.Fields(string(text)), ""); err != nil || got != want {
		t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
	}
}

// Batch returns one record for each text, whose lock is named after the text. Every field is set.
func Batch(texts ...string) (records []*value.Record) {
	for _, text := range texts {
		records = append(records, &value.Record{
			Space: value.SpaceJob, Lock: "lock" + text[:min(len(text), 8)],
			Data: text, Expires: 3, Ballot: 1, Sequence: 2,
		})
	}
	return records
}

// Later versions must read this file.
func TestLogFormatIsStable(t *testing.T) {
	const want = "646d757465782076616c7565730a" + "0000000000000007" + "0000000000000008" + "0000000000000009" + "00000100" + "2a198d58" + // the header
		"0000000000000001" + "0000000000000002" + "0000000000000003" + "01" + "0005" + "0001" +
		"6c6f636b78" + "78" + "2b14c786"
	text := appendRecord(logHeader{id: 7, caughtUp: 8, length: 9, salt: 0x100}.encode(), Batch("x")[0], 0x100)
	if got := hex.EncodeToString(text); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func FuzzReadLog(f *testing.F) {
	f.Add(appendRecord(nil, Batch("a")[0], 9), []byte("tail"))
	f.Fuzz(func(t *testing.T, record, tail []byte) {
		if len(record) > 4 { // Only a correct checksum lets the fuzzer reach the fields.
			record = appendChecksum(record[:len(record)-4], 0, 9)
		}
		text := slices.Concat(logHeader{salt: 9}.encode(), record, tail)
		got, err := readLog(bytes.NewReader(text))
		if err != nil || got.size != int64(len(text)) || slices.ContainsFunc(got.records, func(r *value.Record) bool { return !r.Valid() }) {
			t.Errorf("got %+v and %v, want only valid records", got, err)
		}
	})
}
