package statedir

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"

	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/x/advice"
)

const (
	// logSlack is how far the log may grow beyond twice its rewritten size. It keeps a small log from
	// being rewritten all the time.
	logSlack = 4 << 20
	// chunkSize is how much of a log is written at a time.
	chunkSize = 1 << 20
	// logPerm keeps the values private.
	logPerm = 0o600
	// asideSuffix ends the name of a log that was set aside.
	asideSuffix = ".old"
)

// Log is the append log that holds the records of a member's values. Its methods must not be called
// concurrently with each other or with the first [Store.Write] to an empty directory. They may run
// concurrently with any later Write.
type Log struct {
	disk   Disk
	header logHeader // The header of the current file. Its ID is zero until the file exists.
	// limit is the length at which the log must be rewritten. It is zero while the end of the file
	// cannot be trusted, because it may not have been synced.
	limit int64
}

// loadLog reads the log that belongs to a state file. It changes nothing.
//
// A copy of a directory acknowledges no write, and serves only for a recovery. It may therefore
// have any log, such as one that was set aside.
func loadLog(disk Disk, f *stateFile, copied bool) (*logContent, error) {
	file, err := disk.Open(LogFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, refuseLog(disk, errLogMissing)
	}
	var content *logContent
	if err == nil {
		content, err = readLog(file)
		_ = file.Close() // Nothing was written.
	}
	switch {
	case errors.Is(err, errLogDamaged):
	case err != nil:
		return nil, fmt.Errorf("cannot read the log of values: %w", advice.Add(err))
	case copied:
		err = content.check(content.header.id)
	default:
		err = content.check(f.LogID)
	}
	if err != nil {
		return nil, refuseLog(disk, err)
	}
	return content, nil
}

// CheckLog reads the whole log of the named node without locking the directory. It returns an error
// only if [Open] would refuse the content of the log. [Peek] reports a log that is missing.
func CheckLog(disk Disk, name string) error {
	f, _ := readStateFile(disk, name)
	if f == nil {
		return nil
	}
	id, err := disk.Stat(IDFile)
	copied := errors.Is(err, fs.ErrNotExist) || f.isCopy(id.Birth)
	if _, err := loadLog(disk, f, copied); errors.Is(err, ErrRefused) && !errors.Is(err, errLogMissing) {
		return err
	}
	return nil
}

func refuseLog(disk Disk, problem error) error {
	return fmt.Errorf("%w %s: %w: %s", ErrRefused, disk.Path(LogFile), problem, replaceAdvice)
}

// NeedsRewrite reports whether the next write must be a [Log.Rewrite]. That is the case after a
// failed or interrupted write, in a copied directory, and when the log has doubled in size.
func (l *Log) NeedsRewrite() bool { return l.header.length >= l.limit }

// Append adds a batch durably. It must not be called while [Log.NeedsRewrite] reports true. After
// an error or a crash, the next Open finds any prefix of the batch.
func (l *Log) Append(batch *value.Batch) error {
	next := l.header
	next.caughtUp = batch.CaughtUp
	next.length += encodedSize(batch.Records)
	err := writeRecords(&fileWriter{l.disk, LogFile, l.header.length}, nil, batch.Records, next.salt)
	if err == nil { // The next sync makes the header durable. Until then, the old one is still true.
		err = l.disk.Write(LogFile, 0, next.encode(), false)
	}
	if err != nil {
		l.limit = 0
		return writeError(err)
	}
	l.header = next
	return nil
}

// Rewrite replaces the log by a batch durably and atomically. After an error or a crash, the next
// Open finds either the new records or the previous ones.
func (l *Log) Rewrite(batch *value.Batch) error {
	return writeError(l.rewrite(l.header.id, batch))
}

func (l *Log) rewrite(id uint64, batch *value.Batch) error {
	l.limit = 0
	length := int64(headerSize) + encodedSize(batch.Records)
	next := logHeader{id: id, caughtUp: batch.CaughtUp, length: length, salt: rand.Uint32()}
	err := replace(l.disk, LogFile, logPerm, func(draft string) error {
		return writeRecords(&fileWriter{disk: l.disk, name: draft}, next.encode(), batch.Records, next.salt)
	})
	if err != nil {
		return err
	}
	l.header = next
	l.trust(batch.Records)
	return nil
}

// trust allows appends to a log that is synced up to its end, and has the given current records.
func (l *Log) trust(records []*value.Record) { l.limit = 2*encodedSize(records) + logSlack }

// writeRecords writes records in chunks, after the given start of the first chunk.
func writeRecords(w io.Writer, chunk []byte, records []*value.Record, salt uint32) error {
	for _, r := range records {
		if len(chunk) >= chunkSize {
			if _, err := w.Write(chunk); err != nil {
				return err
			}
			chunk = chunk[:0]
		}
		chunk = appendRecord(chunk, r, salt)
	}
	if len(chunk) == 0 {
		return nil
	}
	_, err := w.Write(chunk)
	return err
}

// SetAside copies the log durably to a file that nothing ever changes or removes, and returns the
// path of that file. The path is empty if there is no log, or if it has no records. The name
// follows from the content, so a repeated call makes no second copy.
func (l *Log) SetAside() (path string, err error) {
	size, sum, err := l.copyLog(io.Discard)
	empty := err == nil && size <= int64(headerSize)
	if empty || errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	name := fmt.Sprintf("%s.%08x%s", LogFile, sum, asideSuffix)
	if err == nil {
		err = replace(l.disk, name, logPerm, func(draft string) error {
			out := bufio.NewWriterSize(&fileWriter{disk: l.disk, name: draft}, chunkSize)
			_, _, err := l.copyLog(out)
			return cmp.Or(err, out.Flush())
		})
	}
	if err != nil {
		return "", writeError(err)
	}
	return l.disk.Path(name), nil
}

// SetAsideLogs returns the paths of the files that [Log.SetAside] has created, as far as the
// directory can be read.
func SetAsideLogs(disk Disk) (paths []string) {
	names, _ := disk.List()
	for _, name := range names {
		if strings.HasPrefix(name, LogFile) && strings.HasSuffix(name, asideSuffix) {
			paths = append(paths, disk.Path(name))
		}
	}
	return paths
}

// copyLog writes the content of the log to w, and returns its size and its checksum.
func (l *Log) copyLog(w io.Writer) (size int64, sum uint32, err error) {
	file, err := l.disk.Open(LogFile)
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = file.Close() }() // Nothing was written.
	hash := crc32.NewIEEE()
	size, err = io.Copy(io.MultiWriter(w, hash), file)
	return size, hash.Sum32(), err
}

// fileWriter appends to a file. It syncs each write, because the system may report the failure of a
// write only to a descriptor that was open at the time.
type fileWriter struct {
	disk   Disk
	name   string
	offset int64
}

func (w *fileWriter) Write(text []byte) (int, error) {
	if err := w.disk.Write(w.name, w.offset, text, true); err != nil {
		return 0, err
	}
	w.offset += int64(len(text))
	return len(text), nil
}
