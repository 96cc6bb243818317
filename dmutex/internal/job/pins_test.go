package job

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/pins"
)

// pinnedRecord has every field of version 1. Never regenerate it.
const pinnedRecord = `{"p":"daily","m":3,"d":5000,"n":1800000000000,"o":1800086400000,"l":"2.3.4","x":true,"s":86400,` +
	`"r":[{"h":"b","n":2,"a":1799990000000,"z":3600,"w":6000,"t":7000,"s":"failed","d":"exit status 1","f":1799990014000},` +
	`{"h":"a","n":1,"a":1799900000000,"s":"succeeded"}]}`

// A version that reads a record differently can repeat a job.
func TestFormatsArePinned(t *testing.T) {
	current := make(pins.Set)
	add := func(name string, text []byte) {
		var document any
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		if err := decoder.Decode(&document); err != nil {
			t.Fatal(err)
		}
		current.Add(name, document)
	}
	record, _ := decodeJobRecord([]byte(pinnedRecord))
	if got := bytes.TrimSpace(record.encode()); !bytes.HasPrefix(got, []byte(pinnedRecord[:len(pinnedRecord)-1])) {
		t.Errorf("the record is rewritten as\n%s\nwant\n%s", got, pinnedRecord)
	}
	job, _ := json.Marshal(record.status("job"))
	add("read", job)

	lease := ident.Lease{Node: "n", Call: 13}
	lease.Request = node.RequestID{Incarnation: node.Incarnation{Start: 10, Random: 11}, Counter: 12}
	current["lease ID"] = lease
	current["key of a call"] = callKeyOf("an ID")
	written := failedRun(t, lease)
	add("written", written.Data)
	current["expiry of a record"] = written.Expires.UnixMilli()
	pins.Check(t, current)
}

// failedRun returns the record of a job whose first run has failed.
func failedRun(t *testing.T, lease ident.Lease) *status.Value {
	asked := time.Date(2027, 1, 2, 3, 4, 5, 0, time.FixedZone("", 3600))
	began, ended := asked.Add(6*time.Second), asked.Add(13*time.Second)
	d, err := NewDecision("job", wire.BeginRequest{Period: "daily", Attempts: 3, RetryDelayMS: new(int64(5000)), Asked: asked, Now: began})
	if err != nil {
		t.Fatal(err)
	}
	_, value, err := d.Decide(status.Value{}, lease, "host", unpausedAt(began))
	if err != nil {
		t.Fatal(err)
	}
	value, err = Finish("job", *value, lease, wire.FinishRequest{State: status.JobFailed, Detail: "why", Now: ended}, ended)
	if err != nil {
		t.Fatal(err)
	}
	return value
}
