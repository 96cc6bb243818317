package statedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"syscall"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// idText is the content of the ID file. It is only for people.
const idText = "dmutex uses the birth time of this file to recognize a copy of this directory. " +
	"Do not remove or replace it.\n"

// publicPerm lets every user who may enter the directory read a file. A node can then use a state
// file that root has written during a recovery.
const publicPerm = 0o644

// Origin says what [Open] found in a state directory.
type Origin int

// The origins of a state.
const (
	Empty    Origin = iota // The directory has no state file.
	Original               // The state file was written in this directory, as far as can be told.
	Copied                 // The state file was written in another directory.
)

// Store is a locked state directory. Write must not be called concurrently with itself or with
// Close.
type Store struct {
	// Origin says what Open found.
	Origin Origin
	// State is the state that Open found. If the directory is a copy, its directory ID is zero, so
	// that the node draws a new one and keeps the rest.
	State node.PersistentState
	// Values is what Open found in the log: the last record of each key, in no particular order. The
	// caller owns it.
	Values value.Batch
	// Dropped is the number of bytes at the end of the log that Open ignored as an interrupted write.
	Dropped int64
	// Disk gives access to the files of the locked directory.
	Disk Disk
	// Log stores new records. In an empty directory, it must not be used before the first Write.
	Log Log

	name    string
	hasID   bool   // Whether the ID file is durable.
	idBirth int64  // The birth time of the ID file that the state file is to record.
	logID   uint64 // The ID of the log, or zero until it exists. Log may be in use during a Write.
	unlock  func()
}

// Open locks the state directory of the named node and reads its state and its log. It creates the
// directory if necessary. An intact directory opens even if its disk is full or read-only. The
// errors say what to do. The caller must close the Store.
func Open(disk Disk, name string) (*Store, error) {
	unlock, err := disk.Lock()
	if err != nil {
		return nil, fmt.Errorf("cannot use the state directory: %w", advice.Add(err))
	}
	s := &Store{Log: Log{disk: disk}, Disk: disk, name: name, unlock: unlock}
	if err := s.load(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Store) load() error {
	f, err := readStateFile(s.Disk, s.name)
	if f == nil {
		return err
	}
	// The previous process may have died between its rename and its sync. This node is about to
	// rely on what it has read, so a power failure must not bring the older file back.
	if err := s.Disk.Sync(); err != nil && !advice.Is(err, syscall.EROFS) {
		return writeError(err)
	}
	birth, err := s.ensureID()
	if err != nil {
		return err
	}
	content, err := loadLog(s.Disk, f, f.isCopy(birth))
	if err != nil {
		return err
	}
	s.Log.header = content.header
	s.logID = content.header.id
	s.Values = value.Batch{Records: content.records, CaughtUp: content.header.caughtUp}
	s.Dropped = content.size - content.intact
	if content.size == content.header.length && !f.isCopy(birth) {
		s.Log.trust(content.records)
	}
	s.Origin = Original
	s.State = f.State
	s.hasID = true
	s.idBirth = cmp.Or(birth, f.IDBirth)
	if f.isCopy(birth) {
		s.Origin = Copied
		s.State.Membership.Directory = 0
	}
	return nil
}

// ensureID returns the birth time of the ID file, or zero if the system has no birth times. It
// creates the ID file if the file is missing, which happens if only the other files were copied.
func (s *Store) ensureID() (int64, error) {
	info, err := s.Disk.Stat(IDFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if info.Birth, err = s.createID(); err != nil {
			return 0, writeError(err)
		}
	case err != nil:
		return 0, fmt.Errorf("cannot check whether the state directory is a copy: %w", advice.Add(err))
	}
	return info.Birth, nil
}

// createID creates the ID file durably. It returns the birth time, or zero if the system has no
// birth times.
func (s *Store) createID() (birth int64, err error) {
	if err := create(s.Disk, IDFile, publicPerm, filledWith(s.Disk, []byte(idText))); err != nil {
		return 0, err
	}
	info, err := s.Disk.Stat(IDFile)
	if err != nil {
		return 0, err
	}
	return info.Birth, s.Disk.Sync()
}

// filledWith returns a function that fills an empty file with text, and syncs it.
func filledWith(disk Disk, text []byte) func(name string) error {
	return func(name string) error { return disk.Write(name, 0, text, true) }
}

// create creates a file in place of any that an earlier attempt has left, and calls fill for it.
func create(disk Disk, name string, perm fs.FileMode, fill func(name string) error) error {
	if err := disk.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := disk.Create(name, perm); err != nil {
		return err
	}
	return fill(name)
}

// Replace creates or replaces a small file durably and atomically.
func Replace(disk Disk, name string, text []byte) error {
	return replace(disk, name, publicPerm, filledWith(disk, text))
}

// replace creates or replaces a file durably and atomically. The function fill must write and sync
// the content of the draft.
func replace(disk Disk, name string, perm fs.FileMode, fill func(draft string) error) error {
	next := name + nextSuffix
	if err := create(disk, next, perm, fill); err != nil {
		_ = disk.Remove(next) // A partial file would keep a nearly full disk full.
		return err
	}
	if err := disk.Rename(next, name); err != nil {
		return err
	}
	return disk.Sync()
}

// Write replaces the state durably and atomically. After an error or a crash, the next Open finds
// either the new state or the previous one. In an empty directory, the first Write replaces any log
// that a previous member has left; see [Log.SetAside].
func (s *Store) Write(state *node.PersistentState) error {
	return writeError(s.write(state))
}

func (s *Store) write(state *node.PersistentState) (err error) {
	if !s.hasID { // An earlier process may have left an ID file that is not durable, so replace it.
		if s.idBirth, err = s.createID(); err != nil {
			return err
		}
		s.hasID = true
	}
	if s.logID == 0 {
		if err := s.Log.rewrite(rand.Uint64()|1, new(value.Batch)); err != nil {
			return err
		}
		s.logID = s.Log.header.id
	}
	text, err := (&stateFile{Format: format, Name: s.name, IDBirth: s.idBirth, LogID: s.logID, State: *state}).encode()
	if err != nil {
		return err
	}
	return Replace(s.Disk, StateFile, text)
}

// Check returns an error if a write is likely to fail. It writes nothing.
func (s *Store) Check() error {
	return writeError(s.Disk.Check())
}

// Probe writes, syncs and removes a small file. Unlike Check, it notices a disk that hangs or
// fails, and an exhausted quota. It also syncs the log, whose header may not be durable yet. It
// must not be called concurrently with Write.
func (s *Store) Probe() error {
	const name = StateFile + nextSuffix
	err := create(s.Disk, name, publicPerm, filledWith(s.Disk, []byte("\n")))
	return writeError(cmp.Or(err, s.Disk.Remove(name), s.Disk.Write(LogFile, 0, nil, true)))
}

// unwritableError is the failure of a write.
type unwritableError struct{ error }

func (e unwritableError) Error() string {
	return "the state directory is not writable: " + e.error.Error()
}

func (e unwritableError) Unwrap() error { return e.error }

// writeError describes a failed write. It returns nil if err is nil.
func writeError(err error) error {
	if err == nil {
		return nil
	}
	return unwritableError{advice.Add(err)}
}

// Cause returns why the state directory is not writable. It returns any other error unchanged.
func Cause(err error) error {
	if e, ok := errors.AsType[unwritableError](err); ok {
		return e.error
	}
	return err
}

// Close unlocks the directory.
func (s *Store) Close() { s.unlock() }

// Take reads a file and removes it durably. If two processes take the same file, at most one of
// them succeeds. The error matches [fs.ErrNotExist] if there is no such file.
func Take(disk Disk, name string) ([]byte, error) {
	text, err := Read(disk, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return text, errors.Join(err, disk.Remove(name), disk.Sync())
}
