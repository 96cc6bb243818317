package statedir

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"

	"github.com/treequorum/dmutex/node/value"
)

// The log file consists of a header and records. All numbers are big-endian.
//
//	header: logMagic, log ID (8 bytes), time of the catch-up (8), length (8), salt (4), checksum (4)
//	record: ballot, sequence number, expires (8 each), space (1),
//	        length of the lock's name (2), length of the data (2), name, data, checksum (4)
//
// After each sync, the header is overwritten with the new length of the file. A bad or missing
// record within that length is therefore damage. Beyond it, a bad record is an interrupted write,
// because a power failure can keep any part of a write that was not synced. The header lies within
// one sector, which a disk writes atomically.
//
// A checksum is the CRC-32C of the header or record. That of a record begins with the salt, which
// is random and new in every file. A stale block of an earlier file thus cannot pass for a record.
const (
	logMagic     = "dmutex values\n"
	headerSize   = len(logMagic) + 28 + crc32.Size
	recordPrefix = 29       // The size of a record up to its name.
	readBuffer   = 16 << 10 // No valid record comes close to this size.
)

// These errors explain why the log file that stores the values of locks cannot be loaded.
var (
	errLogMissing = errors.New("it is missing")
	errLogForeign = errors.New("it does not belong to the state file")
	errLogDamaged = errors.New("it is damaged")
)

// logHeader is the header of a log file.
type logHeader struct {
	id       uint64 // The ID that the state file records.
	caughtUp int64  // See value.Batch.
	length   int64  // The part of the file that is known to be complete and synced.
	salt     uint32
}

func crc(text []byte, salt uint32) uint32 {
	return crc32.Update(salt, crc32.MakeTable(crc32.Castagnoli), text)
}

// appendChecksum appends the checksum of text[from:].
func appendChecksum(text []byte, from int, salt uint32) []byte {
	return binary.BigEndian.AppendUint32(text, crc(text[from:], salt))
}

// hasChecksum reports whether text ends with its checksum.
func hasChecksum(text []byte, salt uint32) bool {
	end := len(text) - crc32.Size
	return binary.BigEndian.Uint32(text[end:]) == crc(text[:end], salt)
}

func (h logHeader) encode() []byte {
	text := []byte(logMagic)
	for _, number := range [...]uint64{h.id, uint64(h.caughtUp), uint64(h.length)} {
		text = binary.BigEndian.AppendUint64(text, number)
	}
	return appendChecksum(binary.BigEndian.AppendUint32(text, h.salt), 0, 0)
}

func decodeHeader(text []byte) (h logHeader, ok bool) {
	numbers, ok := bytes.CutPrefix(text, []byte(logMagic))
	if !ok || len(text) != headerSize || !hasChecksum(text, 0) {
		return h, false
	}
	return logHeader{
		id:       binary.BigEndian.Uint64(numbers),
		caughtUp: int64(binary.BigEndian.Uint64(numbers[8:])),
		length:   int64(binary.BigEndian.Uint64(numbers[16:])),
		salt:     binary.BigEndian.Uint32(numbers[24:]),
	}, true
}

func encodedSize(records []*value.Record) (size int64) {
	for _, r := range records {
		size += int64(recordPrefix + len(r.Lock) + len(r.Data) + crc32.Size)
	}
	return size
}

func appendRecord(text []byte, r *value.Record, salt uint32) []byte {
	start := len(text)
	for _, number := range [...]uint64{r.Ballot, r.Sequence, uint64(r.Expires)} {
		text = binary.BigEndian.AppendUint64(text, number)
	}
	text = append(text, byte(r.Space))
	text = binary.BigEndian.AppendUint16(text, uint16(len(r.Lock)))
	text = binary.BigEndian.AppendUint16(text, uint16(len(r.Data)))
	return appendChecksum(append(append(text, r.Lock...), r.Data...), start, salt)
}

// readRecord reads the next record, and returns it with its size. The record is nil if it is
// damaged, and the error is io.EOF if it is incomplete. In both cases nothing is consumed.
func readRecord(in *bufio.Reader, salt uint32) (r *value.Record, size int, err error) {
	text, err := in.Peek(recordPrefix)
	if err != nil {
		return nil, 0, err
	}
	data := recordPrefix + int(binary.BigEndian.Uint16(text[25:]))
	end := data + int(binary.BigEndian.Uint16(text[27:]))
	if end+crc32.Size > readBuffer {
		return nil, 0, nil
	}
	if text, err = in.Peek(end + crc32.Size); err != nil || !hasChecksum(text, salt) {
		return nil, 0, err
	}
	number := func(i int) uint64 { return binary.BigEndian.Uint64(text[8*i:]) }
	r = &value.Record{
		Key:      value.Key{Space: value.Space(text[24]), Lock: string(text[recordPrefix:data])},
		Value:    value.Value{Data: string(text[data:end]), Expires: int64(number(2))},
		Ballot:   number(0),
		Sequence: number(1),
	}
	if !r.Valid() && !r.IsRemoval() {
		return nil, 0, nil
	}
	size, err = in.Discard(len(text))
	return r, size, err
}

// logContent is what a log file contains.
type logContent struct {
	header  logHeader
	records []*value.Record // The last record of each key that was not removed, in any order.
	intact  int64           // The length of the header and the good records.
	size    int64           // The length of the file.
}

// readLog reads a log file up to its first bad record. It keeps no superseded record in memory.
func readLog(file io.Reader) (*logContent, error) {
	in := bufio.NewReaderSize(file, readBuffer)
	text, err := in.Peek(headerSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	header, ok := decodeHeader(text)
	if !ok {
		return nil, errLogDamaged
	}
	size, err := in.Discard(headerSize)
	c := &logContent{header: header, intact: int64(size)}
	latest := make(map[value.Key]*value.Record)
	for err == nil {
		var r *value.Record
		if r, size, err = readRecord(in, header.salt); r == nil {
			break
		}
		latest[r.Key] = r
		if r.IsRemoval() {
			delete(latest, r.Key)
		}
		c.intact += int64(size)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	rest, err := io.Copy(io.Discard, in)
	c.size = c.intact + rest
	c.records = slices.Collect(maps.Values(latest))
	return c, err
}

// check returns an error unless the content is all that the log with the given ID has synced.
func (c *logContent) check(id uint64) error {
	switch {
	case c.header.id != id:
		return errLogForeign
	case c.intact < c.header.length:
		return fmt.Errorf("%w after byte %d", errLogDamaged, c.intact)
	}
	return nil
}
