package dmutex

// This file imitates a later version of dmutex, whose messages have additional fields and unknown
// types. It follows the documented wire format and shares no code with package transport.

import (
	"bufio"
	"encoding/binary"
	"hash/crc32"
	"io"
)

// The codes of msgpack that the wire format has beside small numbers and short texts.
const (
	uint8Code   = 0xcc
	str8Code    = 0xd9
	array16Code = 0xdc
)

// laterFields are what a later version appends: a number, a flag, and an array of a text.
const laterFields = "\x07\xc3\x91\xa3new"

// unknownMessage returns a message of a type that does not exist.
func unknownMessage() []byte { return []byte("\x92\xcc\xc8" + laterFields[2:]) }

// laterMessage returns a message, or a hello, with more fields in it and in all records that it holds.
func laterMessage(payload []byte) []byte {
	out, _ := appendExtended(nil, payload)
	return out
}

// appendExtended appends the value at the start of p, grown, and returns what is behind it.
func appendExtended(out, p []byte) (grown, rest []byte) {
	n, head := arrayLength(p)
	if head == 0 {
		size := scalarSize(p)
		return append(out, p[:size]...), p[size:]
	}
	rest = p[head:]
	_, nested := arrayLength(rest)
	record := n > 0 && nested == 0 // what begins with an array is a list, and no value with fields
	at := len(out)
	out = append(out, array16Code, 0, 0)
	for range n {
		out, rest = appendExtended(out, rest)
	}
	if record {
		out = append(out, laterFields...)
		n += 3
	}
	binary.BigEndian.PutUint16(out[at+1:], uint16(n))
	return out, rest
}

// arrayLength returns the length of an array and the size of its header, 0 when p does not
// start with one.
func arrayLength(p []byte) (n, head int) {
	switch {
	case len(p) == 0:
	case p[0]&0xf0 == 0x90:
		return int(p[0] & 0x0f), 1
	case p[0] == array16Code:
		return int(binary.BigEndian.Uint16(p[1:])), 3
	}
	return 0, 0
}

// scalarSize returns the size of a number, a flag or a text.
func scalarSize(p []byte) int {
	switch c := p[0]; {
	case c&0xe0 == 0xa0:
		return 1 + int(c&0x1f)
	case c >= uint8Code && c < uint8Code+4:
		return 1 + 1<<(c-uint8Code)
	case c == str8Code:
		return 2 + int(p[1])
	case c == str8Code+1:
		return 3 + int(binary.BigEndian.Uint16(p[1:]))
	}
	return 1
}

// copyAsLaterVersion passes on the frames of one direction of a connection as a later version would have
// sent them, until it ends. Each message has a neighbour of an unknown type.
func copyAsLaterVersion(dst io.Writer, src *bufio.Reader) error {
	const header = 8
	for {
		head := make([]byte, header)
		if _, err := io.ReadFull(src, head); err != nil {
			return err
		}
		payload := make([]byte, binary.BigEndian.Uint16(head))
		if _, err := io.ReadFull(src, payload); err != nil {
			return err
		}
		out := appendFrame(nil, laterMessage(payload))
		if kind := payload[len(payload)-len(trimArray(payload))]; kind != 0 { // a hello comes first
			out = appendFrame(out, unknownMessage())
		}
		if _, err := dst.Write(out); err != nil {
			return err
		}
	}
}

// trimArray returns what is in an array.
func trimArray(p []byte) []byte {
	_, head := arrayLength(p)
	return p[head:]
}

// appendFrame appends the frame of a payload.
func appendFrame(out, payload []byte) []byte {
	n := uint16(len(payload))
	out = binary.BigEndian.AppendUint16(out, n)
	out = binary.BigEndian.AppendUint16(out, ^n)
	out = binary.BigEndian.AppendUint32(out, crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli)))
	return append(out, payload...)
}
