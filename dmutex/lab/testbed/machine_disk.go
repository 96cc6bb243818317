package testbed

import (
	"io/fs"
	"path"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Disk describes the faults of a machine's disk. The zero Disk works, and takes no time.
type Disk struct {
	// Latency is the longest time that a change of a file takes. The times are uniformly
	// distributed.
	Latency time.Duration
	// Full makes all writes to files fail.
	Full bool
	// Hangs blocks all changes until the Disk is replaced.
	Hangs bool
	// Errors is the fraction of changes that fail with an I/O error, from 0 to 1. Such a change may
	// have taken effect wholly or in part.
	Errors float64
}

// SetDisk replaces the faults of the machine's disk.
func (m *Machine) SetDisk(d Disk) {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	m.disk = d
	m.files.SetFull(d.Full)
	close(m.repaired)
	m.repaired = make(chan struct{})
}

// Wipe removes all files from the machine's disk. No node may run on the machine.
func (m *Machine) Wipe() {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	m.files.Wipe()
}

// openDisk returns the files of the machine, with the faults of its disk.
func (p *Process) openDisk() statedir.Disk {
	p.machine.net.mu.Lock()
	defer p.machine.net.mu.Unlock()
	return WithFault(p.machine.files, p.useDisk)
}

// useDisk applies the faults of the machine's disk to a change of its files.
func (p *Process) useDisk(op Op) error {
	if !op.IsChange() {
		return op.Do()
	}
	m := p.machine
	m.net.mu.Lock()
	latency := time.Duration(m.rng.Float64() * float64(m.disk.Latency))
	fails := m.rng.Float64() < m.disk.Errors
	halves := m.rng.IntN(3) // The part of a failed change that reaches the disk.
	m.net.mu.Unlock()
	async.Wait(latency, p.killed)
	switch {
	case !p.awaitDisk():
		return errKilled
	case !fails:
		return op.Do()
	case halves == 1:
		_ = op.Torn().Do() // The I/O error hides the result.
	case halves == 2:
		_ = op.Do() // The I/O error hides the result.
	}
	return &fs.PathError{Op: "write", Path: path.Join(MemoryPath, op.File), Err: syscall.EIO}
}

// awaitDisk blocks while the process is paused or the disk hangs. It returns false if the process
// has been killed.
func (p *Process) awaitDisk() bool {
	m := p.machine
	for !p.isKilled() {
		var changed <-chan struct{}
		m.net.mu.Lock()
		switch {
		case p.isPaused():
			changed = p.resumed
		case m.disk.Hangs:
			changed = m.repaired
		}
		m.net.mu.Unlock()
		if changed == nil {
			return true
		}
		select {
		case <-changed:
		case <-p.killed:
		}
	}
	return false
}
