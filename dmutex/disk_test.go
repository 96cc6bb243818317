package dmutex

import (
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
)

// diskFault returns the error of an operation on a file, or nil to let the operation proceed. A
// write of records to the end of the log is the operation "append".
type diskFault func(op, name string) error

// breakableDisk is a disk that works until it is given a fault.
type breakableDisk struct {
	statedir.Disk
	fault atomic.Pointer[diskFault]
}

func withFault(disk statedir.Disk, fault diskFault) *breakableDisk {
	d := &breakableDisk{Disk: disk}
	d.fault.Store(&fault)
	return d
}

func (d *breakableDisk) do(op, name string, f func() error) error {
	if fault := d.fault.Load(); fault != nil {
		if err := (*fault)(op, name); err != nil {
			return err
		}
	}
	return f()
}

func (d *breakableDisk) Check() error { return d.do("check", "", d.Disk.Check) }

func (d *breakableDisk) Sync() error { return d.do("sync", "", d.Disk.Sync) }

func (d *breakableDisk) Create(name string, perm fs.FileMode) error {
	return d.do("create", name, func() error { return d.Disk.Create(name, perm) })
}

func (d *breakableDisk) Write(name string, offset int64, text []byte, sync bool) error {
	op := "write"
	if name == statedir.LogFile && offset > 0 {
		op = "append"
	}
	return d.do(op, name, func() error { return d.Disk.Write(name, offset, text, sync) })
}

func (d *breakableDisk) Rename(from, to string) error {
	return d.do("rename", from, func() error { return d.Disk.Rename(from, to) })
}

func (d *breakableDisk) Remove(name string) error {
	return d.do("remove", name, func() error { return d.Disk.Remove(name) })
}

func (d *breakableDisk) Stat(name string) (statedir.FileInfo, error) {
	info, err := d.Disk.Stat(name)
	if d.do("own", name, func() error { return nil }) != nil {
		info.Private = false
	}
	return info, err
}

// fails makes an operation fail on every file.
func fails(operation string, err error) diskFault {
	return func(op, name string) error {
		if op != operation {
			return nil
		}
		return &fs.PathError{Op: op, Path: name, Err: err}
	}
}

// hangs delays an operation by d. The operation then succeeds.
func hangs(operation string, d time.Duration) diskFault {
	return func(op, _ string) error {
		if op == operation {
			time.Sleep(d)
		}
		return nil
	}
}
