package dmutex

import (
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

// diskFault returns the error of an operation on a file, or nil to let the operation proceed. A
// write of records to the end of the log is the operation "append". If "own" fails, the file has
// another owner.
type diskFault func(op, name string) error

// breakableDisk is a disk that works until it is given a fault.
type breakableDisk struct {
	statedir.Disk
	fault atomic.Pointer[diskFault]
}

func breakable(disk statedir.Disk) *breakableDisk {
	d := new(breakableDisk)
	d.Disk = testbed.WithFault(disk, d.apply)
	return d
}

func withFault(disk statedir.Disk, fault diskFault) *breakableDisk {
	d := breakable(disk)
	d.fault.Store(&fault)
	return d
}

func (d *breakableDisk) apply(op testbed.Op) error {
	fault, kind := d.fault.Load(), string(op.Kind)
	switch {
	case fault == nil, op.Kind == testbed.OpOpen:
		return op.Do()
	case op.Kind == testbed.OpStat:
		err := op.Do()
		if (*fault)("own", op.File) != nil {
			op.Info.Private = false
		}
		return err
	case op.File == statedir.LogFile && op.Offset > 0:
		kind = "append"
	}
	if err := (*fault)(kind, op.File); err != nil {
		return err
	}
	return op.Do()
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
