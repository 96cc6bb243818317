package testbed

import (
	"io"
	"io/fs"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
)

// OpKind names a method of [statedir.Disk].
type OpKind string

// The operations that a [DiskFault] sees.
const (
	OpCheck  OpKind = "check"
	OpStat   OpKind = "stat"
	OpOpen   OpKind = "open"
	OpCreate OpKind = "create"
	OpWrite  OpKind = "write"
	OpRename OpKind = "rename"
	OpRemove OpKind = "remove"
	OpSync   OpKind = "sync"
)

// Op is an operation on a disk that has not happened yet.
type Op struct {
	Kind OpKind
	File string // The name of the file, which is the old name for OpRename. It may be empty.

	Offset int64  // The argument of OpWrite.
	Text   []byte // The argument of OpWrite.
	Sync   bool   // The argument of OpWrite.

	Info *statedir.FileInfo // The result of OpStat, which a fault may change after Do.

	do func(Op) error
}

// Do performs the operation, with the current values of its fields.
func (op Op) Do() error { return op.do(op) }

// IsChange reports whether the operation changes the disk.
func (op Op) IsChange() bool { return op.Kind != OpCheck && op.Kind != OpStat && op.Kind != OpOpen }

// Torn returns the part of the operation that an interruption leaves, which is half of the text of
// a write. All other operations are atomic, and so is a write of the sector with the log's header.
func (op Op) Torn() Op {
	if op.File != statedir.LogFile || op.Offset != 0 {
		op.Text = op.Text[:len(op.Text)/2]
	}
	return op
}

// DiskFault decides what becomes of an operation. It may delay it, perform it wholly or in part, or
// skip it, and it returns the error that the caller gets.
type DiskFault func(Op) error

// WithFault returns a disk that passes the operations on disk through fault.
func WithFault(disk statedir.Disk, fault DiskFault) statedir.Disk { return faultyDisk{disk, fault} }

type faultyDisk struct {
	statedir.Disk

	fault DiskFault
}

func (d faultyDisk) run(op Op, do func(Op) error) error {
	op.do = do
	return d.fault(op)
}

func (d faultyDisk) Check() error {
	return d.run(Op{Kind: OpCheck}, func(Op) error { return d.Disk.Check() })
}

func (d faultyDisk) Stat(name string) (info statedir.FileInfo, err error) {
	err = d.run(Op{Kind: OpStat, File: name, Info: &info}, func(Op) (err error) {
		info, err = d.Disk.Stat(name)
		return err
	})
	return info, err
}

func (d faultyDisk) Open(name string) (file io.ReadCloser, err error) {
	err = d.run(Op{Kind: OpOpen, File: name}, func(Op) (err error) {
		file, err = d.Disk.Open(name)
		return err
	})
	return file, err
}

func (d faultyDisk) Create(name string, perm fs.FileMode) error {
	return d.run(Op{Kind: OpCreate, File: name}, func(Op) error { return d.Disk.Create(name, perm) })
}

func (d faultyDisk) Write(name string, offset int64, text []byte, sync bool) error {
	write := Op{Kind: OpWrite, File: name, Offset: offset, Text: text, Sync: sync}
	return d.run(write, func(op Op) error { return d.Disk.Write(name, op.Offset, op.Text, op.Sync) })
}

func (d faultyDisk) Rename(from, to string) error {
	return d.run(Op{Kind: OpRename, File: from}, func(Op) error { return d.Disk.Rename(from, to) })
}

func (d faultyDisk) Remove(name string) error {
	return d.run(Op{Kind: OpRemove, File: name}, func(Op) error { return d.Disk.Remove(name) })
}

func (d faultyDisk) Sync() error {
	return d.run(Op{Kind: OpSync}, func(Op) error { return d.Disk.Sync() })
}
