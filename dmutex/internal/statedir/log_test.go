package statedir

import (
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/node/value"
)

// batch returns one record for each text. Every field of the records is set.
func batch(texts ...string) (records []*value.Record) {
	for i, text := range texts {
		records = append(records, &value.Record{
			Key: value.Key{Space: value.SpaceJob, Lock: fmt.Sprint("lock", i)}, Value: value.Value{Data: text, Expires: 3},
			Ballot: 1, Sequence: 2, Keep: 5, Secured: 4,
		})
	}
	return records
}

// store writes a batch as a node does. All holds the records that the node has stored before.
func store(s *Store, all, records []*value.Record) error {
	if s.Log.NeedsRewrite() {
		return s.Log.Rewrite(slices.Concat(all, records))
	}
	return s.Log.Append(records)
}

// sampleLog is a directory whose log has one frame for each batch.
type sampleLog struct {
	*Memory
	text     []byte
	ends     []int             // The offset at which each frame ends.
	prefixes [][]*value.Record // The records up to the end of each frame.
}

// newSampleLog writes four frames. The data of the last frame is a copy of the frames before it.
func newSampleLog(t *testing.T) *sampleLog {
	t.Helper()
	l := &sampleLog{Memory: mustSave(t, new(Memory), 1)}
	s := look(t, l.Memory)
	var all []*value.Record
	for i := range 4 {
		records := [][]*value.Record{batch("a", "b"), batch("c"), batch("d", "e"), batch(string(l.text), "f")}[i]
		if err := store(s, all, records); err != nil {
			t.Fatal(err)
		}
		all = slices.Concat(all, records)
		l.text, _ = l.Read(LogFile)
		l.ends, l.prefixes = append(l.ends, len(l.text)), append(l.prefixes, all)
	}
	return l
}

// want opens the directory with the given log. It must find the records of the first frames, or
// refuse to start if frames is zero.
func (l *sampleLog) want(t *testing.T, what string, text []byte, frames int) {
	t.Helper()
	_ = l.Write(LogFile, text, true)
	if frames == 0 {
		wantLogRefused(t, what, l, "")
	} else if got := look(t, l).Records; !reflect.DeepEqual(got, l.prefixes[frames-1]) {
		t.Fatalf("%s: got %d records, want exactly those of the first %d frames", what, len(got), frames)
	}
}

func wantLogRefused(t *testing.T, what string, disk Disk, reason string) {
	t.Helper()
	_, err := Open(disk, "a")
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), disk.Path(LogFile)+": "+reason) || !strings.Contains(err.Error(), "empty the directory") {
		t.Fatalf("%s: got %v, want a refusal with the log's path, %q and advice", what, err, reason)
	}
	if check := CheckLog(disk, "a"); (check == nil) != errors.Is(err, errLogMissing) {
		t.Fatalf("%s: CheckLog returns %v, want an error unless the log is missing", what, check)
	}
}

// Later versions must read this file.
func TestLogFormatIsStable(t *testing.T) {
	const want = "646d757465782076616c7565730a" + "0000000000000007" + "0000000000000100" + // the header
		"000000000000011e" + "4547f06b" + "00000033" + // the frame
		"0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000005" + "0000000000000004" + "01" + "0005" + "0001" + "6c6f636b30" + "78"
	if got := hex.EncodeToString(encodeLog(7, 0x100, batch("x"))); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestLogCutAtEveryByte(t *testing.T) {
	l := newSampleLog(t)
	for length := range len(l.text) + 1 {
		complete, _ := slices.BinarySearch(l.ends, length+1)
		l.want(t, fmt.Sprintf("cut to %d bytes", length), l.text[:length], complete)
	}
}

// Only damage to the last appended frame cannot be told from a write that a power failure has torn.
func TestLogWithEveryBitFlipped(t *testing.T) {
	l := newSampleLog(t)
	for bit := range 8 * len(l.text) {
		flipped, frames := slices.Clone(l.text), 0
		flipped[bit/8] ^= 1 << (bit % 8)
		if bit/8 >= l.ends[2] {
			frames = 3
		}
		l.want(t, fmt.Sprintf("bit %d flipped", bit), flipped, frames)
		if bit/8 < l.ends[0] {
			l.want(t, fmt.Sprintf("bit %d flipped in the only frame", bit), flipped[:l.ends[0]], 0)
		}
	}
}

// A power failure can keep a later part of the last write and lose an earlier part. The gap holds
// zeros, or blocks of an earlier file.
func TestTornLastBatchNeverStopsAStart(t *testing.T) {
	l := newSampleLog(t)
	s := look(t, l)
	for i := range 20 {
		if err := store(s, nil, batch(fmt.Sprint(i))); err != nil {
			t.Fatal(err)
		}
	}
	stale, _ := l.Read(LogFile)
	for _, filler := range [][]byte{make([]byte, len(l.text)), stale} {
		for end := l.ends[2] + 8; end <= len(l.text); end++ {
			torn := slices.Clone(l.text)
			copy(torn[l.ends[2]:end], filler[l.ends[2]:])
			l.want(t, fmt.Sprintf("a gap up to byte %d", end), torn, 3)
		}
	}
}

func TestLogMustBelongToTheStateFile(t *testing.T) {
	l := newSampleLog(t)
	if s := look(t, l.Copy()); s.Origin != Copied || !reflect.DeepEqual(s.Records, l.prefixes[3]) {
		t.Errorf("a copy has origin %d and %d records, want all records", s.Origin, len(s.Records))
	}
	_ = look(t, l).Log.Rewrite([]*value.Record{{}})
	wantLogRefused(t, "an invalid record", l, "it is damaged")
	_ = l.Write(LogFile, newSampleLog(t).text, true)
	wantLogRefused(t, "another log", l, "it does not belong to the state file")
	_ = l.Remove(LogFile)
	wantLogRefused(t, "no log", l, "it is missing")
	if _, err := Peek(l, "a"); !errors.Is(err, ErrRefused) {
		t.Errorf("Peek without a log: got %v, want a refusal", err)
	}

	l = newSampleLog(t)
	_ = l.Remove(StateFile)
	if state, err := Peek(l, "a"); state != nil || errors.Join(err, CheckLog(l, "a")) != nil {
		t.Errorf("without a state file: got %v and %v, want neither a state nor an error", state, err)
	}
	if before, after := look(t, l).Records, look(t, mustSave(t, l, 1)).Records; len(before)+len(after) > 0 {
		t.Errorf("a new member has inherited %d and %d records", len(before), len(after))
	}
}

func TestLogIsRewrittenWhenNecessary(t *testing.T) {
	disk := mustSave(t, new(Memory), 1)
	s := look(t, disk)
	if !s.Log.NeedsRewrite() || s.Log.Rewrite(batch("a")) != nil || s.Log.NeedsRewrite() {
		t.Fatal("want one rewrite after a start")
	}
	other := look(t, disk)
	_ = other.Log.Rewrite(batch("a"))
	if disk.SetFull(true); other.Log.Rewrite(nil) == nil || !other.Log.NeedsRewrite() {
		t.Error("want a rewrite after a failed rewrite")
	}
	for range 2 {
		if err := store(s, batch("a"), batch("b")); !errors.Is(err, syscall.ENOSPC) || !s.Log.NeedsRewrite() {
			t.Fatalf("got %v, want ENOSPC and a rewrite after it", err)
		}
	}
	if _, err := disk.Stat(LogFile + nextSuffix); err == nil || !reflect.DeepEqual(look(t, disk).Records, batch("a")) {
		t.Error("a failed rewrite has left a file behind or changed the records")
	}
	disk.SetFull(false)
	large, largest := batch(slices.Repeat([]string{strings.Repeat("x", value.MaxData)}, 100)...), 0
	for range 100 {
		if err := store(s, nil, large); err != nil {
			t.Fatal(err)
		}
		largest = max(largest, len(disk.files[LogFile].text))
	}
	if largest < logSlack || largest > logSlack+400<<10 {
		t.Errorf("the log has grown to %d bytes, want a little more than %d", largest, logSlack)
	}
}

// Two processes each write two batches and die at each of their operations. Whether or not the
// power fails then, the next start finds every acknowledged batch, and only whole batches.
func TestLogSurvivesACrashAtEveryOperation(t *testing.T) {
	const operations = 12 // This is enough for a process to finish.
	for crashes := range operations * operations {
		disk, acknowledged := mustSave(t, newCrashing(), 1), []*value.Record(nil)
		for process, left := range []int{crashes / operations, crashes % operations} {
			disk.left = left
			s, err := Open(disk, "a")
			if err != nil {
				continue
			}
			s.Close()
			all := s.Records
			for i := 0; i < 2 && err == nil; i++ {
				records := batch(fmt.Sprint(process, i), "second")
				err, all = store(s, all, records), slices.Concat(all, records)
				if err == nil {
					acknowledged = all
				}
			}
			if left == operations-1 && err != nil {
				t.Fatalf("%d operations are not enough: %v", left, err)
			}
			for _, after := range append(disk.afterPowerFailure(), disk.Memory) {
				got := look(t, after).Records
				if len(got) < len(acknowledged) || len(got)%2 != 0 || len(got) > 0 && !reflect.DeepEqual(got, all[:len(got)]) {
					t.Fatalf("crashes %d, process %d: got %d records, want a prefix of whole batches with at least %d", crashes, process, len(got), len(acknowledged))
				}
			}
		}
	}
}

func FuzzDecodeLog(f *testing.F) {
	first := encodeLog(7, 9, batch("a", "b"))
	f.Add(first[logHeader+frameHeader:], appendFrame(nil, 9, len(first), batch("c")))
	f.Fuzz(func(t *testing.T, body, tail []byte) {
		records, _ := decodeRecords(nil, body)
		got, err := decodeLog(append(encodeLog(7, 9, records), tail...), 7)
		if err == nil && (len(got) < len(records) || slices.ContainsFunc(got, func(r *value.Record) bool { return !r.Valid() })) {
			t.Errorf("got %d records, want at least %d, all of them valid", len(got), len(records))
		}
	})
}
