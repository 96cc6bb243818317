package statedir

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
)

// MemoryPath is the path that a [Memory] shows in messages.
const MemoryPath = "(memory)"

// Memory is a [Disk] in memory, for tests. Its methods never block. The zero value is an empty
// directory.
type Memory struct {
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
func (m *Memory) SetFull(full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

// Wipe removes all files.
func (m *Memory) Wipe() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.files)
	clear(m.durable)
}

// AfterPowerFailure returns the directory that a power failure would leave now. Each file has lost
// the content that was not synced. A name is as of now if persisted returns true for it, and as of
// the last Sync otherwise.
func (m *Memory) AfterPowerFailure(persisted func(name string) bool) *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	after := &Memory{files: make(map[string]*memoryFile), full: m.full}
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
func (m *Memory) Copy() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	other := new(Memory)
	for name, f := range m.files {
		other.put(name, f.text)
	}
	other.durable = maps.Clone(other.files)
	return other
}

// put creates a file. Its birth time is random, because virtual time would repeat it.
func (m *Memory) put(name string, text []byte) {
	if m.files == nil {
		m.files = make(map[string]*memoryFile)
	}
	m.files[name] = &memoryFile{text: slices.Clone(text), synced: text, birth: rand.Int64() | 1}
}

func (m *Memory) fail(op, name string, err error) error {
	return &fs.PathError{Op: op, Path: m.Path(name), Err: err}
}

// withFile calls use with the mutex held, or returns an error if the file does not exist.
func (m *Memory) withFile(op, name string, use func(*memoryFile)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.files[name]
	if !ok {
		return m.fail(op, name, fs.ErrNotExist)
	}
	use(f)
	return nil
}

// Path implements [Disk].
func (m *Memory) Path(name string) string { return path.Join(MemoryPath, name) }

// Lock implements [Disk].
func (m *Memory) Lock() (unlock func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locked {
		return nil, m.fail("lock", "", errLocked)
	}
	m.locked = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.locked = false
	}, nil
}

// Check implements [Disk].
func (m *Memory) Check() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return m.fail("write to", "", syscall.ENOSPC)
	}
	return nil
}

// Stat implements [Disk].
func (m *Memory) Stat(name string) (info FileInfo, err error) {
	err = m.withFile("stat", name, func(f *memoryFile) { info = FileInfo{Birth: f.birth, Private: true} })
	return info, err
}

// List implements [Disk].
func (m *Memory) List() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.files)), nil
}

// Open implements [Disk].
func (m *Memory) Open(name string) (file io.ReadCloser, err error) {
	err = m.withFile("open", name, func(f *memoryFile) { file = io.NopCloser(bytes.NewReader(f.text)) })
	return file, err
}

// Create implements [Disk].
func (m *Memory) Create(name string, _ fs.FileMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, exists := m.files[name]; exists {
		return m.fail("open", name, fs.ErrExist)
	}
	m.put(name, nil)
	return nil
}

// Write implements [Disk].
func (m *Memory) Write(name string, offset int64, text []byte, sync bool) error {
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

// Rename implements [Disk].
func (m *Memory) Rename(from, to string) error {
	return m.withFile("rename", from, func(f *memoryFile) {
		delete(m.files, from)
		m.files[to] = f
	})
}

// Remove implements [Disk].
func (m *Memory) Remove(name string) error {
	return m.withFile("remove", name, func(*memoryFile) { delete(m.files, name) })
}

// Sync implements [Disk].
func (m *Memory) Sync() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.durable = maps.Clone(m.files)
	return nil
}
