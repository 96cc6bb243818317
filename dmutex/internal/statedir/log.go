package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"

	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/advice"
)

// logSlack is how far the log may grow beyond twice its rewritten size. It keeps a small log from
// being rewritten all the time.
const logSlack = 4 << 20

// logPerm keeps the values private.
const logPerm = 0o600

// Log is the append log that holds the records of a member's values. Its methods must not be called
// concurrently with each other or with the first [Store.Write] to an empty directory. They may run
// concurrently with any later Write.
type Log struct {
	disk Disk
	id   uint64 // The ID that the state file records. It is zero until the file exists.
	salt uint64 // The salt of the current file.
	size int    // The size of the current file.
	// limit is the size at which the log must be rewritten. It is zero while the end of the file
	// cannot be trusted, which is the case after a start and after a failed write.
	limit int
}

// load reads the records of the log that has the given ID. It changes nothing.
func (l *Log) load(id uint64) ([]*value.Record, error) {
	text, err := l.disk.Read(LogFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, refuseLog(l.disk, errLogMissing)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the log of values: %w", advice.Add(err))
	}
	records, err := decodeLog(text, id)
	if err != nil {
		return nil, refuseLog(l.disk, err)
	}
	l.id = id
	return records, nil
}

// CheckLog reads the whole log of the named node without locking the directory. It returns an error
// only if [Open] would refuse the content of the log. [Peek] reports a log that is missing.
func CheckLog(disk Disk, name string) error {
	f, _ := readStateFile(disk, name)
	if f == nil {
		return nil
	}
	if _, err := (&Log{disk: disk}).load(f.LogID); errors.Is(err, ErrRefused) && !errors.Is(err, errLogMissing) {
		return err
	}
	return nil
}

// create replaces any file with an empty log that has a new ID.
func (l *Log) create() error {
	id := rand.Uint64() | 1
	err := replace(l.disk, LogFile, logPerm, encodeLog(id, rand.Uint64(), nil))
	if err == nil {
		l.id = id
	}
	return err
}

func refuseLog(disk Disk, problem error) error {
	return fmt.Errorf("%w %s: %w: check the disk, empty the directory, and start this node again; the node then joins as a new member "+
		"and copies the values, which needs a majority of the voters; never restore the file from a backup", ErrRefused, disk.Path(LogFile), problem)
}

// NeedsRewrite reports whether the next write must be a [Log.Rewrite]. That is the case for the
// first write of a process, after a failed write, and when the log has doubled in size.
func (l *Log) NeedsRewrite() bool { return l.size >= l.limit }

// Append adds a batch of records durably. It must not be called while [Log.NeedsRewrite] reports
// true. After an error or a crash, the next Open finds either all records of the batch or none.
func (l *Log) Append(records []*value.Record) error {
	if len(records) == 0 {
		return nil
	}
	frame := appendFrame(nil, l.salt, l.size, records)
	if err := l.disk.Append(LogFile, frame); err != nil {
		l.limit = 0
		return writeError(err)
	}
	l.size += len(frame)
	return nil
}

// Rewrite replaces all records durably and atomically. After an error or a crash, the next Open
// finds either the new records or the previous ones.
func (l *Log) Rewrite(records []*value.Record) error {
	l.limit = 0
	l.salt = rand.Uint64()
	text := encodeLog(l.id, l.salt, records)
	if err := replace(l.disk, LogFile, logPerm, text); err != nil {
		return writeError(err)
	}
	l.size = len(text)
	l.limit = 2*len(text) + logSlack
	return nil
}
