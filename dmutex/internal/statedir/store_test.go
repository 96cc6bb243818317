package statedir_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	. "github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/x/durable"
)

// look opens the directory of the node a, and closes it again.
func look(t *testing.T, disk Disk) *Store {
	t.Helper()
	s, err := Open(disk, "a")
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	return s
}

// save writes SampleState(n) as a new process of the node a.
func save(disk Disk, n uint64) error {
	s, err := Open(disk, "a")
	if err != nil {
		return err
	}
	defer s.Close()
	return s.Write(SampleState(n))
}

func mustSave[D Disk](t *testing.T, disk D, n uint64) D {
	t.Helper()
	if err := save(disk, n); err != nil {
		t.Fatal(err)
	}
	return disk
}

func wantOriginal(t *testing.T, disk Disk, n uint64) {
	t.Helper()
	if s := look(t, disk); s.Origin != Original || !reflect.DeepEqual(&s.State, SampleState(n)) {
		t.Errorf("got origin %d and %+v, want the original with %+v", s.Origin, s.State, SampleState(n))
	}
}

// resealed returns a state file with one replacement and a correct checksum.
func resealed(text []byte, old, with string) []byte {
	_, rest, _ := bytes.Cut(bytes.Replace(text, []byte(old), []byte(with), 1), []byte(","))
	return durable.AddChecksum(append([]byte("{"), rest...))
}

func TestDamagedOrForeignFileIsRefused(t *testing.T) {
	disk := mustSave(t, new(testbed.MemoryDisk), 1)
	text, _ := Read(disk, StateFile)
	refused := func(what string, content []byte, want string) {
		t.Helper()
		disk.Overwrite(StateFile, content)
		_, err := Open(disk, "a")
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), disk.Path(StateFile)) {
			t.Fatalf("%s: got %v, want a refusal with the path and %q", what, err, want)
		}
	}
	const remedy = "move the files to another directory, and start this node again"
	for length := range text {
		refused(fmt.Sprintf("truncated to %d bytes", length), text[:length], remedy)
	}
	for bit := range 8 * len(text) {
		flipped := slices.Clone(text)
		flipped[bit/8] ^= 1 << (bit % 8)
		refused(fmt.Sprintf("bit %d flipped", bit), flipped, remedy)
	}
	refused("zeros", make([]byte, len(text)), remedy)
	refused("an invalid state", resealed(text, `"Name": "b"`, `"Name": "a"`), remedy)
	refused("no format", resealed(text, `"format": 3,`, ""), remedy)
	refused("a later format", resealed(text, `"format": 3`, `"format": 4, "name": 7`), "run the later version")
	refused("another node", resealed(text, `"name": "a"`, `"name": "z"`), `belongs to the node "z"`)

	disk.Overwrite(StateFile, resealed(text, `"format": 3`, `"format": 3, "later": [1]`))
	wantOriginal(t, disk, 1) // An unknown field is no reason to refuse.
}

func TestUnreadableFileIsNotAnEmptyDirectory(t *testing.T) {
	unreadable := testbed.WithFault(mustSave(t, new(testbed.MemoryDisk), 1), func(op testbed.Op) error {
		if op.Kind == testbed.OpOpen {
			return &fs.PathError{Op: "read", Path: op.File, Err: syscall.EIO}
		}
		return op.Do()
	})
	if _, err := Open(unreadable, "a"); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "check the disk") {
		t.Errorf("got %v, want an error with advice", err)
	}
}

func TestFullDiskKeepsTheState(t *testing.T) {
	disk := mustSave(t, new(testbed.MemoryDisk), 1)
	disk.SetFull(true)
	for _, err := range []error{save(disk, 2), look(t, disk).Check()} {
		if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "free some space") {
			t.Errorf("got %v, want ENOSPC with advice", err)
		}
	}
	wantOriginal(t, disk, 1)
	disk.SetFull(false)
	wantOriginal(t, mustSave(t, disk, 3), 3)
}

// restated returns a disk that describes its files differently.
func restated(disk Disk, change func(*FileInfo) error) Disk {
	return testbed.WithFault(disk, func(op testbed.Op) error {
		if err := op.Do(); err != nil || op.Kind != testbed.OpStat {
			return err
		}
		return change(op.Info)
	})
}

func TestOnlyTwoDifferentBirthTimesMeanACopy(t *testing.T) {
	same := func(*FileInfo) error { return nil }
	noBirth := func(inode uint64) func(*FileInfo) error {
		return func(i *FileInfo) error { i.Birth, i.Inode = 0, inode; return nil }
	}
	for name, c := range map[string][2]func(*FileInfo) error{
		"another inode number":    {same, func(i *FileInfo) error { i.Inode++; return nil }},
		"another owner or a link": {same, func(i *FileInfo) error { i.Private = false; return nil }},
		"no birth times":          {noBirth(1), noBirth(2)},
		"birth times have gone":   {same, noBirth(0)},
		"birth times have come":   {noBirth(0), same},
	} {
		t.Run(name, func(t *testing.T) {
			disk := new(testbed.MemoryDisk)
			mustSave(t, restated(disk, c[0]), 1)
			wantOriginal(t, restated(disk, c[1]), 1)
			mustSave(t, restated(disk, c[1]), 2)
			wantOriginal(t, disk, 2)
			if got := look(t, disk.Copy()).Origin; (got == Copied) == (name == "no birth times") {
				t.Errorf("a copy has origin %d, want it recognized if a birth time was ever readable", got)
			}
		})
	}
}

// A node that continued without the birth time would mistake a copy for the original, either now or
// at a later start.
func TestUnreadableBirthTimeIsAnError(t *testing.T) {
	copied, onlyState := mustSave(t, new(testbed.MemoryDisk), 1).Copy(), mustSave(t, new(testbed.MemoryDisk), 1).Copy()
	_ = onlyState.Remove(IDFile)
	for name, c := range map[string]struct {
		disk *testbed.MemoryDisk
		want Origin
	}{
		"an empty directory":         {new(testbed.MemoryDisk), Empty},
		"a copy":                     {copied, Copied},
		"a copy without the ID file": {onlyState, Copied},
	} {
		t.Run(name, func(t *testing.T) {
			err := save(restated(c.disk, func(*FileInfo) error { return syscall.EIO }), 2)
			if !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "check the disk") {
				t.Errorf("got %v, want EIO with advice", err)
			}
			if got := look(t, c.disk).Origin; got != c.want {
				t.Errorf("the next process finds origin %d, want %d", got, c.want)
			}
		})
	}
}

func TestCopyKeepsAllButTheDirectoryID(t *testing.T) {
	original := mustSave(t, new(testbed.MemoryDisk), 1)
	whole, onlyState := original.Copy(), original.Copy()
	_ = onlyState.Remove(IDFile)
	want := SampleState(1)
	want.Membership.Directory = 0
	for _, disk := range []*testbed.MemoryDisk{whole, onlyState} {
		for range 2 { // It stays a copy until the node has written its new ID.
			if s := look(t, disk); s.Origin != Copied || !reflect.DeepEqual(&s.State, want) {
				t.Errorf("got origin %d and %+v, want a copy with %+v", s.Origin, s.State, want)
			}
		}
		wantOriginal(t, mustSave(t, disk, 2), 2)
	}
	wantOriginal(t, original, 1)
}

var errCrashed = errors.New("crashed")

// crashing is a disk whose process dies after a number of operations.
type crashing struct {
	Disk

	files    *testbed.MemoryDisk
	left     int  // The operations until the crash.
	recovers bool // Only one operation fails.
}

func newCrashing() *crashing {
	d := &crashing{files: new(testbed.MemoryDisk), left: 1 << 30}
	d.Disk = testbed.WithFault(d.files, d.apply)
	return d
}

func (d *crashing) do(operation func() error) error {
	if d.left--; d.left == -1 || d.left < 0 && !d.recovers {
		return errCrashed
	}
	return operation()
}

// apply counts a write as two or three operations: a part of the text, all of it, and the sync.
func (d *crashing) apply(op testbed.Op) error {
	if !op.IsChange() {
		return op.Do()
	}
	unsynced := op
	unsynced.Sync = false
	steps := []testbed.Op{unsynced}
	if op.Kind == testbed.OpWrite {
		steps = []testbed.Op{unsynced.Torn(), unsynced}
	}
	if op.Sync {
		steps = append(steps, op)
	}
	for _, step := range steps {
		if err := d.do(step.Do); err != nil {
			return err
		}
	}
	return nil
}

// afterPowerFailure returns every directory that a power failure can leave. Each name is as of the
// last Sync or as of now, and each file has lost what was not synced.
func (d *crashing) afterPowerFailure() []*testbed.MemoryDisk {
	names := []string{StateFile, IDFile, LogFile, StateFile + NextSuffix}
	var all []*testbed.MemoryDisk
	for choice := range 1 << len(names) {
		all = append(all, d.files.AfterPowerFailure(func(name string) bool {
			i := slices.Index(names, name)
			return i >= 0 && choice>>i&1 == 1
		}))
	}
	return all
}

// wantOneOf checks that a node starts with one of the given samples, and can write. Sample 0 stands
// for an empty directory.
func wantOneOf(t *testing.T, when string, disks []*testbed.MemoryDisk, samples ...uint64) {
	t.Helper()
	for _, disk := range disks {
		s, err := Open(disk, "a")
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		s.Close()
		if n := s.State.Ceiling; !slices.Contains(samples, n) || s.Origin == Copied || n > 0 && !reflect.DeepEqual(&s.State, SampleState(n)) {
			t.Fatalf("%s: got origin %d and %+v, want one of the samples %v", when, s.Origin, s.State, samples)
		}
		wantOriginal(t, mustSave(t, disk, 9), 9)
	}
}

// A first process writes once or not at all, and a second one dies at each of its operations. A
// third one then starts and dies at each of its operations. The power may fail after either.
func TestCrashAtEveryOperation(t *testing.T) {
	testsize.LeaveToCI(t)
	for before := range uint64(2) {
		for second, secondDone := 0, false; !secondDone; second++ {
			for third, thirdDone := 0, false; !thirdDone; third++ {
				when := fmt.Sprintf("after %d writes, crashes at the operations %d and %d", before, second, third)
				disk, possible := newCrashing(), []uint64{before, 2}
				if before > 0 {
					mustSave(t, disk, before)
				}
				disk.left = second
				if secondDone = save(disk, 2) == nil; secondDone {
					possible = []uint64{2}
				}
				wantOneOf(t, when, disk.afterPowerFailure(), possible...)

				disk.left = third
				if s, err := Open(disk, "a"); err == nil {
					// The node acts on what it has read, so that state must not be lost any more.
					possible = []uint64{s.State.Ceiling, 3}
					if thirdDone = s.Write(SampleState(3)) == nil; thirdDone {
						possible = []uint64{3}
					}
					s.Close()
				} else if !errors.Is(err, errCrashed) {
					t.Fatalf("%s: %v", when, err)
				}
				wantOneOf(t, when, append(disk.afterPowerFailure(), disk.files), possible...)
			}
		}
	}
}

// A function that ignores one failed operation would claim a change that is not durable.
func TestEachFailedOperationIsReported(t *testing.T) {
	records := &value.Batch{Records: Batch("x")}
	for name, use := range map[string]func(*Store) error{
		"Write":   func(s *Store) error { return s.Write(SampleState(2)) },
		"Probe":   (*Store).Probe,
		"Rewrite": func(s *Store) error { return s.Log.Rewrite(records) },
		"Append":  func(s *Store) error { return s.Log.Append(records) },
		"SetAside": func(s *Store) error {
			_, err := s.Log.SetAside()
			return err
		},
		"Take": func(s *Store) error {
			_, err := Take(s.Disk, IDFile)
			return err
		},
	} {
		for failing := 0; ; failing++ {
			disk := mustSave(t, newCrashing(), 1)
			s := look(t, disk)
			_ = s.Log.Rewrite(records)
			disk.left, disk.recovers = failing, true
			err := use(s)
			if disk.left >= 0 {
				break
			}
			if !errors.Is(err, errCrashed) {
				t.Errorf("%s returns %v although its operation %d has failed", name, err, failing)
			}
		}
	}
}
