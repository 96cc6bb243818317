package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// The types of memberlist's messages that this package has to tell apart. They
// are part of its wire format and never change there.
const (
	msgPing         = 0
	msgIndirectPing = 1
	msgAck          = 2
	msgSuspect      = 3
	msgAlive        = 4
	msgDead         = 5
	msgPushPull     = 6
	msgCompound     = 7
	msgNack         = 11
	msgCRC          = 12
	msgError        = 13
	msgLabel        = 244
)

var (
	errTruncated = errors.New("gossip: message is truncated")
	errRefused   = errors.New("gossip: message of a kind that the cluster does not use")
	errLabel     = errors.New("gossip: label of another cluster")
	errTooBig    = errors.New("gossip: message is larger than our clusters can need")
)

// splitLabel takes the label off a packet.
func splitLabel(b []byte) (label string, rest []byte, err error) {
	if len(b) == 0 || b[0] != msgLabel {
		return "", b, nil
	}
	if len(b) < 2 || len(b) < 2+int(b[1]) {
		return "", nil, errTruncated
	}
	n := 2 + int(b[1])
	return string(b[2:n]), b[n:], nil
}

// skipCRC takes the checksum off that memberlist puts in front of a packet; it
// compares it itself.
func skipCRC(b []byte) []byte {
	const size = 5 // the type and 32 bits
	if len(b) > size && b[0] == msgCRC {
		return b[size:]
	}
	return b
}

// checkPacket refuses packets that memberlist would spend much on, or that no
// member sends: user messages, compressed ones (a packet can unfold to megabytes),
// compounds within compounds.
func checkPacket(b []byte, label string) error {
	got, b, err := splitLabel(b)
	if err != nil {
		return err
	}
	if got != label {
		return fmt.Errorf("%w: %.80q", errLabel, got)
	}
	b = skipCRC(b)
	if len(b) == 0 {
		return errTruncated
	}
	if b[0] != msgCompound {
		return checkPacketType(b[0])
	}
	parts, err := compoundParts(b[1:])
	if err != nil {
		return err
	}
	for _, part := range parts {
		if err := checkPacketType(part[0]); err != nil {
			return err
		}
	}
	return nil
}

func checkPacketType(t byte) error {
	switch t {
	case msgPing, msgIndirectPing, msgAck, msgSuspect, msgAlive, msgDead, msgNack:
		return nil
	}
	return fmt.Errorf("%w: packet type %d", errRefused, t)
}

// compoundParts splits a compound message behind its type byte: a count, a
// 16-bit length for each part, the parts.
func compoundParts(b []byte) ([][]byte, error) {
	if len(b) == 0 || len(b) < 1+2*int(b[0]) {
		return nil, errTruncated
	}
	n := int(b[0])
	lengths, rest := b[1:1+2*n], b[1+2*n:]
	parts := make([][]byte, 0, n)
	for ; len(lengths) > 0; lengths = lengths[2:] {
		size := int(binary.BigEndian.Uint16(lengths))
		if size == 0 || size > len(rest) {
			return nil, errTruncated
		}
		parts = append(parts, rest[:size])
		rest = rest[size:]
	}
	return parts, nil
}

// pingNumber returns the sequence number of a packet that is a ping or an indirect one. Of a
// compound only the first part counts: memberlist puts pings there and news behind them.
func pingNumber(b []byte) (number uint32, ok bool) {
	_, b, err := splitLabel(b)
	if err != nil {
		return 0, false
	}
	b = skipCRC(b)
	if len(b) > 0 && b[0] == msgCompound {
		parts, err := compoundParts(b[1:])
		if err != nil || len(parts) == 0 {
			return 0, false
		}
		b = parts[0]
	}
	if len(b) == 0 || b[0] > msgIndirectPing {
		return 0, false
	}
	n, err := findInt(b[1:], "SeqNo")
	if err != nil || n > 1<<32-1 {
		return 0, false
	}
	return uint32(n), true
}

// ackPacket builds the packet by which a member would answer a ping.
func ackPacket(label string, number uint32) []byte {
	var b []byte
	if label != "" {
		b = append(b, msgLabel, byte(len(label)))
		b = append(b, label...)
	}
	b = append(b, msgAck, 0x82, 0xa5)
	b = append(b, "SeqNo"...)
	b = append(b, 0xce)
	b = binary.BigEndian.AppendUint32(b, number)
	b = append(b, 0xa7)
	b = append(b, "Payload"...)
	return append(b, 0xc0)
}

// maxFields bounds the msgpack maps that are looked into; memberlist's largest
// has eight fields.
const maxFields = 16

// maxText bounds the texts in them.
const maxText = 255

// scanner walks over the few kinds of msgpack values that the heads of
// memberlist's messages are made of. Anything else is an error.
type scanner struct {
	next func(n int) ([]byte, error) // the next n bytes, at most maxText
}

func (s scanner) number(n int) (uint64, error) {
	b, err := s.next(n)
	if err != nil {
		return 0, err
	}
	var wide [8]byte
	copy(wide[8-n:], b)
	return binary.BigEndian.Uint64(wide[:]), nil
}

// mapHead reads the number of fields of a map.
func (s scanner) mapHead() (int, error) {
	kind, err := s.number(1)
	if err != nil {
		return 0, err
	}
	n := kind & 0x0f
	switch {
	case kind&0xf0 == 0x80:
	case kind == 0xde:
		if n, err = s.number(2); err != nil {
			return 0, err
		}
	default:
		return 0, errRefused
	}
	if n > maxFields {
		return 0, errTooBig
	}
	return int(n), nil
}

// value reads one value. The integer is -1 for anything that is no integer from
// 0 to MaxInt64, the text empty for all but strings and binary.
func (s scanner) value() (integer int64, text string, err error) {
	kind, err := s.number(1)
	if err != nil {
		return -1, "", err
	}
	switch {
	case kind <= 0x7f:
		return int64(kind), "", nil
	case kind >= 0xa0 && kind <= 0xbf:
		return s.text(kind & 0x1f)
	case kind == 0xc0, kind == 0xc2, kind == 0xc3, kind >= 0xe0: // nil, false, true, negative
		return -1, "", nil
	}
	switch kind {
	case 0xc4, 0xd9, 0xc5, 0xda: // binary and string with a length of 8 or 16 bits
		size := 1
		if kind == 0xc5 || kind == 0xda {
			size = 2
		}
		n, err := s.number(size)
		if err != nil {
			return -1, "", err
		}
		return s.text(n)
	case 0xcc, 0xcd, 0xce, 0xcf: // unsigned, 8 to 64 bits
		return s.integer(1<<(kind-0xcc), math.MaxInt64)
	case 0xd0, 0xd1, 0xd2, 0xd3: // signed, 8 to 64 bits
		size := 1 << (kind - 0xd0)
		return s.integer(size, 1<<(8*size-1)-1)
	}
	return -1, "", errRefused
}

func (s scanner) integer(size int, highest uint64) (int64, string, error) {
	n, err := s.number(size)
	if err != nil || n > highest {
		return -1, "", err
	}
	return int64(n), "", nil
}

func (s scanner) text(n uint64) (int64, string, error) {
	if n > maxText {
		return -1, "", errTooBig
	}
	b, err := s.next(int(n))
	return -1, string(b), err
}

// fields walks over a map and calls f for each field, with what value returns.
func (s scanner) fields(f func(key string, value int64, text string) error) error {
	n, err := s.mapHead()
	if err != nil {
		return err
	}
	for range n {
		_, key, err := s.value()
		if err != nil {
			return err
		}
		value, text, err := s.value()
		if err != nil {
			return err
		}
		if err := f(key, value, text); err != nil {
			return err
		}
	}
	return nil
}

// findInt returns an integer field of the map that b begins with.
func findInt(b []byte, key string) (int64, error) {
	found := int64(-1)
	s := scanner{next: func(n int) ([]byte, error) {
		if n > len(b) {
			return nil, errTruncated
		}
		head := b[:n]
		b = b[n:]
		return head, nil
	}}
	err := s.fields(func(k string, v int64, _ string) error {
		if k == key {
			found = v
		}
		return nil
	})
	if err == nil && found < 0 {
		err = errTruncated
	}
	return found, err
}
