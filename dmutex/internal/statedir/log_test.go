package statedir_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	. "github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node/value"
)

// store writes a batch as a node does. All holds the records that the node has stored before.
func store(s *Store, all, records []*value.Record) error {
	if s.Log.NeedsRewrite() {
		return s.Log.Rewrite(&value.Batch{Records: slices.Concat(all, records)})
	}
	return s.Log.Append(&value.Batch{Records: records})
}

func sorted(records []*value.Record) []*value.Record {
	return slices.SortedFunc(slices.Values(records), func(a, b *value.Record) int { return a.Compare(b.Key) })
}

func wantRecords(t *testing.T, what string, s *Store, want []*value.Record) {
	t.Helper()
	if got := sorted(s.Values.Records); !reflect.DeepEqual(got, sorted(want)) {
		t.Fatalf("%s: got the records %v, want %v", what, got, want)
	}
}

// sampleLog is a directory whose log has three batches.
type sampleLog struct {
	*testbed.MemoryDisk
	records []*value.Record
	text    []byte // The log after the last batch.
	before  []byte // The log before the last batch, which has two records.
}

func newSampleLog(t *testing.T) *sampleLog {
	t.Helper()
	l := &sampleLog{MemoryDisk: mustSave(t, new(testbed.MemoryDisk), 1)}
	s := look(t, l.MemoryDisk)
	for _, records := range [][]*value.Record{Batch("a", "b"), Batch("c"), Batch("d", "e")} {
		if err := store(s, l.records, records); err != nil {
			t.Fatal(err)
		}
		l.records = slices.Concat(l.records, records)
		l.before = l.text
		l.text, _ = Read(l, LogFile)
	}
	return l
}

// wantRefused checks that a node does not start with the given log.
func (l *sampleLog) wantRefused(t *testing.T, what string, text []byte) {
	t.Helper()
	l.Overwrite(LogFile, text)
	wantLogRefused(t, what, l, "it is damaged")
}

func wantLogRefused(t *testing.T, what string, disk Disk, reason string) {
	t.Helper()
	_, err := Open(disk, "a")
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), disk.Path(LogFile)+": "+reason) || !strings.Contains(err.Error(), "move the files") {
		t.Fatalf("%s: got %v, want a refusal with the log's path, %q and advice", what, err, reason)
	}
	if check := CheckLog(disk, "a"); (check == nil) != errors.Is(err, ErrLogMissing) {
		t.Fatalf("%s: CheckLog returns %v, want an error unless the log is missing", what, check)
	}
}

// No damage passes for an interrupted write, not even in the last record.
func TestDamagedLogIsRefused(t *testing.T) {
	l := newSampleLog(t)
	for length := range l.text {
		l.wantRefused(t, fmt.Sprintf("cut to %d bytes", length), l.text[:length])
		l.wantRefused(t, fmt.Sprintf("zeros after %d bytes", length), slices.Concat(l.text[:length], make([]byte, len(l.text)-length-1), []byte{^l.text[len(l.text)-1]}))
	}
	for bit := range 8 * len(l.text) {
		flipped := slices.Clone(l.text)
		flipped[bit/8] ^= 1 << (bit % 8)
		l.wantRefused(t, fmt.Sprintf("bit %d flipped", bit), flipped)
	}
}

// A probe makes the length of the last write durable, even if no further write follows.
func TestProbeSyncsTheHeader(t *testing.T) {
	l := newSampleLog(t)
	if err := look(t, l).Probe(); err != nil {
		t.Fatal(err)
	}
	l.MemoryDisk = l.AfterPowerFailure(func(string) bool { return true })
	text, _ := Read(l, LogFile)
	l.wantRefused(t, "without the last byte", text[:len(text)-1])
}

// A power failure can keep any part of the last write. A gap holds zeros, or blocks of an earlier
// file.
func TestInterruptedWriteIsDroppedAndCounted(t *testing.T) {
	l := newSampleLog(t)
	start, middle := len(l.before), (len(l.before)+len(l.text))/2
	whole := slices.Concat(l.before, l.text[start:])
	want := func(what string, text []byte, records, intact int) {
		t.Helper()
		l.Overwrite(LogFile, text)
		s := look(t, l)
		wantRecords(t, what, s, l.records[:records])
		if s.Log.NeedsRewrite() != (len(text) > start) {
			t.Fatalf("%s: want a rewrite unless all bytes are known to be synced", what)
		}
		if s.Dropped != int64(len(text)-intact) {
			t.Fatalf("%s: %d bytes were dropped, want %d", what, s.Dropped, len(text)-intact)
		}
	}
	want("the whole write", whole, 5, len(whole))
	stale := newSampleLog(t).text
	for end := start; end < middle; end++ {
		want(fmt.Sprintf("cut to %d bytes", end), whole[:end], 3, start)
		want(fmt.Sprintf("cut to %d bytes", end-start+middle), whole[:end-start+middle], 4, middle)
	}
	for _, filler := range [][]byte{make([]byte, len(whole)), stale} {
		want("a gap", slices.Concat(l.before, filler[start:middle], whole[middle:]), 3, start)
	}
}

func TestLogKeepsTheLastRecordOfAKeyAndTheTimeOfTheCatchUp(t *testing.T) {
	disk := mustSave(t, new(testbed.MemoryDisk), 1)
	s, next := look(t, disk), Batch("a")
	next[0].Sequence++
	for i, write := range []func() error{
		func() error { return s.Log.Rewrite(&value.Batch{Records: Batch("a"), CaughtUp: 1}) },
		func() error { return s.Log.Append(&value.Batch{Records: next, CaughtUp: 2}) },
		func() error { return s.Log.Append(&value.Batch{CaughtUp: 3}) },
	} {
		if err, got := write(), look(t, disk).Values.CaughtUp; err != nil || got != int64(i+1) {
			t.Errorf("got %v and the time %d, want %d", err, got, i+1)
		}
	}
	wantRecords(t, "two records", look(t, disk), next)
	_ = s.Log.Append(&value.Batch{Records: []*value.Record{{Key: next[0].Key}}})
	wantRecords(t, "a removal", look(t, disk), nil)
}

func TestLogMustBelongToTheStateFile(t *testing.T) {
	l := newSampleLog(t)
	_ = look(t, l).Log.Rewrite(&value.Batch{Records: []*value.Record{{}}})
	wantLogRefused(t, "an invalid record", l, "it is damaged")
	l.Overwrite(LogFile, newSampleLog(t).text)
	wantLogRefused(t, "another log", l, "it does not belong to the state file")
	copied := l.Copy()
	wantRecords(t, "a copy with another log", look(t, copied), l.records)
	wantRecords(t, "that copy after a write", look(t, mustSave(t, copied, 2)), l.records)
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
	wantRecords(t, "a new member", look(t, l), nil)
	wantRecords(t, "a new member after a write", look(t, mustSave(t, l, 1)), nil)
}

func TestLogsThatAreSetAsideSurviveEachOther(t *testing.T) {
	l := newSampleLog(t)
	s := look(t, l)
	first, err := s.Log.SetAside()
	again, _ := s.Log.SetAside()
	_ = s.Log.Rewrite(&value.Batch{Records: Batch("z")})
	second, _ := s.Log.SetAside()
	_ = s.Log.Rewrite(new(value.Batch))
	empty, _ := s.Log.SetAside()
	if err != nil || first != again || second == first || second == "" || empty != "" {
		t.Errorf("got %v and the paths %q, %q, %q and %q, want two files", err, first, again, second, empty)
	}
	if text, _ := Read(l.AfterPowerFailure(func(string) bool { return false }), path.Base(first)); !bytes.Equal(text, l.text) {
		t.Error("the first copy differs from the log")
	}
}

func TestLogIsRewrittenWhenNecessary(t *testing.T) {
	disk := mustSave(t, new(testbed.MemoryDisk), 1)
	if look(t, disk).Log.NeedsRewrite() || !look(t, disk.Copy()).Log.NeedsRewrite() {
		t.Error("want a rewrite for a copy only")
	}
	_ = disk.Write(LogFile, int64(HeaderSize), []byte("partial"), true)
	s := look(t, disk)
	if !s.Log.NeedsRewrite() || store(s, nil, Batch("a")) != nil || s.Log.NeedsRewrite() {
		t.Fatal("want one rewrite after an interrupted write")
	}
	other := look(t, disk)
	_ = store(other, nil, Batch("a"))
	if disk.SetFull(true); other.Log.Rewrite(new(value.Batch)) == nil || !other.Log.NeedsRewrite() {
		t.Error("want a rewrite after a failed rewrite")
	}
	for range 2 {
		if err := store(s, Batch("a"), Batch("b")); !errors.Is(err, syscall.ENOSPC) || !s.Log.NeedsRewrite() {
			t.Fatalf("got %v, want ENOSPC and a rewrite after it", err)
		}
	}
	if _, err := disk.Stat(LogFile + NextSuffix); err == nil {
		t.Error("a failed rewrite has left a file behind")
	}
	wantRecords(t, "after a failed rewrite", look(t, disk), Batch("a"))
	disk.SetFull(false)
	large, largest := Batch(slices.Repeat([]string{strings.Repeat("x", value.MaxData)}, 100)...), 0
	for range 100 {
		if err := store(s, nil, large); err != nil {
			t.Fatal(err)
		}
		text, _ := Read(disk, LogFile)
		largest = max(largest, len(text))
	}
	if largest < LogSlack || largest > LogSlack+400<<10 {
		t.Errorf("the log has grown to %d bytes, want a little more than %d", largest, LogSlack)
	}
}

// metered is a disk that notes its largest write, and the live heap when a file has been read.
type metered struct {
	Disk
	largestWrite int
	heap         uint64
}

func (d *metered) Write(name string, offset int64, text []byte, sync bool) error {
	d.largestWrite = max(d.largestWrite, len(text))
	return d.Disk.Write(name, offset, text, sync)
}

func (d *metered) Open(name string) (io.ReadCloser, error) {
	file, err := d.Disk.Open(name)
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(file, d), file}, err
}

// Read is called at the end of a file.
func (d *metered) Read([]byte) (int, error) {
	d.heap = liveHeap()
	return 0, io.EOF
}

func liveHeap() uint64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

func TestLogIsStreamed(t *testing.T) {
	disk := mustSave(t, &metered{Disk: NewOS(t.TempDir())}, 1)
	records := slices.Repeat(Batch(strings.Repeat("x", value.MaxData)), 16<<10)
	s := look(t, disk)
	if err := errors.Join(store(s, nil, records), store(s, nil, records)); err != nil {
		t.Fatal(err)
	}
	before := liveHeap()
	wantRecords(t, "one key", look(t, disk), records[:1])
	if disk.largestWrite > 2*ChunkSize || disk.heap > before+4*ChunkSize {
		t.Errorf("a log of 32 MiB took a write of %d bytes, and the heap grew from %d to %d", disk.largestWrite, before, disk.heap)
	}
}

// Two processes each write two batches and die at each of their operations. Whether or not the
// power fails then, the next start finds every acknowledged record.
func TestLogSurvivesACrashAtEveryOperation(t *testing.T) {
	const operations = 14 // This is enough for a process to finish.
	for crashes := range operations * operations {
		disk, acknowledged := mustSave(t, newCrashing(), 1), 0
		for process, left := range []int{crashes / operations, crashes % operations} {
			disk.left = left
			s, err := Open(disk, "a")
			if err != nil {
				continue
			}
			s.Close()
			all := sorted(s.Values.Records)
			for i := 0; i < 2 && err == nil; i++ {
				records := Batch(fmt.Sprint(process, i, "a"), fmt.Sprint(process, i, "b"))
				err, all = store(s, all, records), slices.Concat(all, records)
				if err == nil {
					acknowledged = len(all)
				}
			}
			if left == operations-1 && err != nil {
				t.Fatalf("%d operations are not enough: %v", left, err)
			}
			for _, after := range append(disk.afterPowerFailure(), disk.files) {
				got := sorted(look(t, after).Values.Records)
				if len(got) < acknowledged || len(got) > 0 && !reflect.DeepEqual(got, all[:len(got)]) {
					t.Fatalf("crashes %d, process %d: got %d records, want a prefix with at least %d", crashes, process, len(got), acknowledged)
				}
			}
		}
	}
}
