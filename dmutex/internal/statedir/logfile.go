package statedir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/value"
)

// The log file consists of a header and at least one frame. All numbers are big-endian.
//
//	header: logMagic, log ID (8 bytes), salt (8)
//	frame:  mark (8), CRC-32C of the rest of the frame (4), length of the records (4), records
//	record: ballot, sequence number, expires, keep, secured (8 each), space (1),
//	        length of the lock's name (2), length of the data (2), name, data
//
// A frame holds all records of one write, because a power failure can keep any part of a write that
// was not synced. The first frame is synced before the file gets its name, and every other frame is
// synced before the next one is written. Only an appended frame at the end of the file can
// therefore be torn. Any other bad frame is damage.
//
// A frame's mark is the sum of the salt and the frame's offset. Marks reveal whether another frame
// follows a bad one, whose length cannot be trusted. The salt is random and new in every file, so
// neither the data of a value nor a stale block of an earlier file can pass for a frame.
const (
	logMagic     = "dmutex values\n"
	logHeader    = len(logMagic) + 16
	frameHeader  = 16
	recordHeader = 45
)

// These errors explain why the log file that stores the values of locks cannot be loaded.
var (
	errLogMissing = errors.New("it is missing")
	errLogForeign = errors.New("it does not belong to the state file")
	errLogDamaged = errors.New("it is damaged")
)

// encodeLog returns a log file with one frame.
func encodeLog(id, salt uint64, records []*value.Record) []byte {
	text := binary.BigEndian.AppendUint64([]byte(logMagic), id)
	text = binary.BigEndian.AppendUint64(text, salt)
	return appendFrame(text, salt, logHeader, records)
}

// appendFrame appends the frame that belongs at the given offset of a file.
func appendFrame(text []byte, salt uint64, offset int, records []*value.Record) []byte {
	length := 0
	for _, r := range records {
		length += recordHeader + len(r.Lock) + len(r.Data)
	}
	start := len(text)
	text = slices.Grow(text, frameHeader+length)[:start+frameHeader]
	for _, r := range records {
		for _, number := range [...]uint64{r.Ballot, r.Sequence, uint64(r.Expires), uint64(r.Keep), uint64(r.Secured)} {
			text = binary.BigEndian.AppendUint64(text, number)
		}
		text = append(text, byte(r.Space))
		text = binary.BigEndian.AppendUint16(text, uint16(len(r.Lock)))
		text = binary.BigEndian.AppendUint16(text, uint16(len(r.Data)))
		text = append(append(text, r.Lock...), r.Data...)
	}
	frame := text[start:]
	binary.BigEndian.PutUint64(frame, salt+uint64(offset))
	binary.BigEndian.PutUint32(frame[12:], uint32(length))
	binary.BigEndian.PutUint32(frame[8:], checksum(frame[12:]))
	return text
}

// decodeLog returns the records of a log file in the order in which they were written. It ignores
// a torn frame at the end.
func decodeLog(text []byte, id uint64) (records []*value.Record, err error) {
	if len(text) <= logHeader || !bytes.HasPrefix(text, []byte(logMagic)) {
		return nil, errLogDamaged
	}
	if binary.BigEndian.Uint64(text[len(logMagic):]) != id {
		return nil, errLogForeign
	}
	file := logFile{text: text, salt: binary.BigEndian.Uint64(text[len(logMagic)+8:])}
	for offset := logHeader; offset < len(text); {
		body, ok := file.frameAt(offset)
		if !ok && offset > logHeader && !file.hasMarkAfter(offset) {
			break
		}
		if ok {
			records, ok = decodeRecords(records, body)
		}
		if !ok {
			return nil, fmt.Errorf("%w after byte %d", errLogDamaged, offset)
		}
		offset += frameHeader + len(body)
	}
	return records, nil
}

// logFile is the content of a log file that is being decoded.
type logFile struct {
	text []byte
	salt uint64
}

func (f logFile) hasMarkAt(offset int) bool {
	return len(f.text)-offset >= 8 && binary.BigEndian.Uint64(f.text[offset:]) == f.salt+uint64(offset)
}

func (f logFile) hasMarkAfter(offset int) bool {
	for offset++; offset < len(f.text); offset++ {
		if f.hasMarkAt(offset) {
			return true
		}
	}
	return false
}

// frameAt returns the encoded records of the frame at an offset. It reports false if the frame is
// incomplete or damaged.
func (f logFile) frameAt(offset int) (body []byte, ok bool) {
	frame := f.text[offset:]
	if len(frame) < frameHeader || !f.hasMarkAt(offset) {
		return nil, false
	}
	end := frameHeader + int64(binary.BigEndian.Uint32(frame[12:]))
	if end > int64(len(frame)) || checksum(frame[12:end]) != binary.BigEndian.Uint32(frame[8:]) {
		return nil, false
	}
	return frame[frameHeader:end], true
}

// decodeRecords appends the records of one frame. It reports false if one of them is invalid.
func decodeRecords(records []*value.Record, body []byte) ([]*value.Record, bool) {
	for len(body) >= recordHeader {
		number := func(i int) uint64 { return binary.BigEndian.Uint64(body[8*i:]) }
		data := recordHeader + int(binary.BigEndian.Uint16(body[41:]))
		end := data + int(binary.BigEndian.Uint16(body[43:]))
		if end > len(body) {
			break
		}
		r := &value.Record{
			Key:    value.Key{Space: value.Space(body[40]), Lock: string(body[recordHeader:data])},
			Value:  value.Value{Data: string(body[data:end]), Expires: int64(number(2))},
			Ballot: number(0), Sequence: number(1), Keep: int64(number(3)), Secured: int64(number(4)),
		}
		if !r.Valid() {
			break
		}
		records = append(records, r)
		body = body[end:]
	}
	return records, len(body) == 0
}
