package testbed

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"syscall"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
)

// MemoryPath is the path that a [MemoryDisk] shows in messages.
const MemoryPath = "(memory)"

// MemoryDisk is a [statedir.Disk] in memory. Its methods never block. The zero value is an empty
// directory.
type MemoryDisk struct {
	mu      sync.Mutex
	files   map[string]*memoryFile
	durable map[string]*memoryFile // The names as of the last Sync.
	full    bool
	locked  bool
}

type memoryFile struct {
	text   []byte // A write replaces the slice, so it may be shared.
	synced []byte // The content that survives a power failure.
	birth  int64
}

// SetFull fills the disk, or frees it. On a full disk, Write and Check fail.
func (m *MemoryDisk) SetFull(full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

// Wipe removes all files.
func (m *MemoryDisk) Wipe() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.files)
	clear(m.durable)
}

// AfterPowerFailure returns the directory that a power failure would leave now. Each file has lost
// the content that was not synced. A name is as of now if persisted returns true for it, and as of
// the last Sync otherwise.
func (m *MemoryDisk) AfterPowerFailure(persisted func(name string) bool) *MemoryDisk {
	m.mu.Lock()
	defer m.mu.Unlock()
	after := &MemoryDisk{files: make(map[string]*memoryFile), full: m.full}
	for _, version := range []map[string]*memoryFile{m.files, m.durable} {
		for name := range version {
			f := m.durable[name]
			if persisted(name) {
				f = m.files[name]
			}
			if f != nil {
				after.files[name] = &memoryFile{text: slices.Clone(f.synced), synced: f.synced, birth: f.birth}
			}
		}
	}
	after.durable = maps.Clone(after.files)
	return after
}

// Copy returns another directory with copies of all files.
func (m *MemoryDisk) Copy() *MemoryDisk {
	m.mu.Lock()
	defer m.mu.Unlock()
	other := new(MemoryDisk)
	for name, f := range m.files {
		other.put(name, f.text)
	}
	other.durable = maps.Clone(other.files)
	return other
}

// Overwrite replaces the content of an existing file durably.
func (m *MemoryDisk) Overwrite(name string, text []byte) {
	_ = m.withFile("open", name, func(f *memoryFile) { // A missing file stays missing.
		f.text = text
		f.synced = text
	})
}

// put creates a file. Its birth time is random, because virtual time would repeat it.
func (m *MemoryDisk) put(name string, text []byte) {
	if m.files == nil {
		m.files = make(map[string]*memoryFile)
	}
	m.files[name] = &memoryFile{text: slices.Clone(text), synced: text, birth: rand.Int64() | 1}
}

func (m *MemoryDisk) fail(op, name string, err error) error {
	return &fs.PathError{Op: op, Path: m.Path(name), Err: err}
}

// withFile calls use with the mutex held, or returns an error if the file does not exist.
func (m *MemoryDisk) withFile(op, name string, use func(*memoryFile)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.files[name]
	if !ok {
		return m.fail(op, name, fs.ErrNotExist)
	}
	use(f)
	return nil
}

// Path implements [statedir.Disk].
func (m *MemoryDisk) Path(name string) string { return path.Join(MemoryPath, name) }

// Lock implements [statedir.Disk].
func (m *MemoryDisk) Lock() (unlock func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locked {
		return nil, m.fail("lock", "", statedir.ErrLocked)
	}
	m.locked = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.locked = false
	}, nil
}

// Check implements [statedir.Disk].
func (m *MemoryDisk) Check() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return m.fail("write to", "", syscall.ENOSPC)
	}
	return nil
}

// Stat implements [statedir.Disk].
func (m *MemoryDisk) Stat(name string) (info statedir.FileInfo, err error) {
	err = m.withFile("stat", name, func(f *memoryFile) { info = statedir.FileInfo{Birth: f.birth, Private: true} })
	return info, err
}

// List implements [statedir.Disk].
func (m *MemoryDisk) List() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.files)), nil
}

// Open implements [statedir.Disk].
func (m *MemoryDisk) Open(name string) (file io.ReadCloser, err error) {
	err = m.withFile("open", name, func(f *memoryFile) { file = io.NopCloser(bytes.NewReader(f.text)) })
	return file, err
}

// Create implements [statedir.Disk].
func (m *MemoryDisk) Create(name string, _ fs.FileMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, exists := m.files[name]; exists {
		return m.fail("open", name, fs.ErrExist)
	}
	m.put(name, nil)
	return nil
}

// Write implements [statedir.Disk].
func (m *MemoryDisk) Write(name string, offset int64, text []byte, sync bool) error {
	if err := m.Check(); err != nil {
		return err
	}
	return m.withFile("open", name, func(f *memoryFile) {
		next := make([]byte, max(len(f.text), int(offset)+len(text)))
		copy(next, f.text)
		copy(next[offset:], text)
		f.text = next
		if sync {
			f.synced = f.text
		}
	})
}

// Rename implements [statedir.Disk].
func (m *MemoryDisk) Rename(from, to string) error {
	return m.withFile("rename", from, func(f *memoryFile) {
		delete(m.files, from)
		m.files[to] = f
	})
}

// Remove implements [statedir.Disk].
func (m *MemoryDisk) Remove(name string) error {
	return m.withFile("remove", name, func(*memoryFile) { delete(m.files, name) })
}

// Sync implements [statedir.Disk].
func (m *MemoryDisk) Sync() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.durable = maps.Clone(m.files)
	return nil
}

// CheckLocking implements [statedir.Disk].
func (*MemoryDisk) CheckLocking() error { return nil }

// LacksBirthTimes implements [statedir.Disk].
func (*MemoryDisk) LacksBirthTimes() bool { return false }

// CheckDurability implements [statedir.Disk].
func (*MemoryDisk) CheckDurability() error { return nil }

// CheckPath implements [statedir.Disk].
func (*MemoryDisk) CheckPath() error { return nil }

// RestoreOwner implements [statedir.Disk].
func (*MemoryDisk) RestoreOwner() error { return nil }
