package lab

import (
	"io/fs"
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

// processDisk applies the faults of a machine to the changes that one process makes to its files.
type processDisk struct {
	statedir.Disk

	process *Process
}

func (p *Process) openDisk() statedir.Disk {
	p.machine.net.mu.Lock()
	defer p.machine.net.mu.Unlock()
	return processDisk{Disk: p.machine.files, process: p}
}

// await blocks while the process is paused or the disk hangs. It returns false if the process has
// been killed.
func (d processDisk) await() bool {
	p := d.process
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

// change makes one change of the files. It calls apply with the number of halves of the change that
// reach the disk, unless that number is zero.
func (d processDisk) change(name string, apply func(halves int) error) error {
	m := d.process.machine
	m.net.mu.Lock()
	latency := time.Duration(m.rng.Float64() * float64(m.disk.Latency))
	fails := m.rng.Float64() < m.disk.Errors
	halves := m.rng.IntN(3)
	m.net.mu.Unlock()
	async.Wait(latency, d.process.killed)
	if !d.await() {
		return errKilled
	}
	if !fails {
		return apply(2)
	}
	if halves > 0 {
		_ = apply(halves) // The I/O error hides the result.
	}
	return &fs.PathError{Op: "write", Path: d.Path(name), Err: syscall.EIO}
}

func (d processDisk) Create(name string, perm fs.FileMode) error {
	return d.change(name, func(int) error { return d.Disk.Create(name, perm) })
}

func (d processDisk) Write(name string, offset int64, text []byte, sync bool) error {
	return d.change(name, func(halves int) error {
		overwritesHeader := name == statedir.LogFile && offset == 0 // A disk writes one sector atomically.
		if !overwritesHeader {
			text = text[:len(text)*halves/2]
		}
		return d.Disk.Write(name, offset, text, sync)
	})
}

func (d processDisk) Rename(from, to string) error {
	return d.change(to, func(int) error { return d.Disk.Rename(from, to) })
}

func (d processDisk) Remove(name string) error {
	return d.change(name, func(int) error { return d.Disk.Remove(name) })
}

func (d processDisk) Sync() error {
	return d.change("", func(int) error { return d.Disk.Sync() })
}
