package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"time"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Limits of the wire. They are part of the protocol, not settings.
const (
	MaxFrame    = 64<<10 - 1 // bytes of a frame's payload
	MaxNodeName = 128        // bytes of a node or cluster name
	MaxLockName = 255        // bytes of a lock name
	MaxLabel    = 128        // bytes of a label
	MaxVersion  = 128        // bytes of the version of a program
	MaxStart    = 128        // bytes that say how a process started
	MaxAddr     = 300        // bytes of a host:port
	maxDepth    = 16         // nesting of arrays that the checker follows
)

// A frame is a header and a payload. The header is the payload's length in two bytes,
// the same with all bits turned, and the payload's CRC-32C in four, all big endian. TCP's
// own checksum lets one damaged segment in 65,536 pass. A length that is wrong is seen at
// once, not after a wait for bytes that never come.
const (
	frameHeader = 8
	// readStep bounds the memory that a frame header alone can claim.
	readStep = 4 << 10
)

// errDamaged marks a frame whose bits were changed on the way, by the network or by a
// machine's memory.
var errDamaged = fmt.Errorf("%w: damaged on the way", ErrInvalidFrame)

// openFrame appends room for a header; the payload follows.
func openFrame(buf []byte) []byte { return append(buf, make([]byte, frameHeader)...) }

// closeFrame writes the header of a frame whose payload is complete. It is at most
// MaxFrame long.
func closeFrame(frame []byte) {
	payload := frame[frameHeader:]
	n := uint16(len(payload))
	binary.BigEndian.PutUint16(frame, n)
	binary.BigEndian.PutUint16(frame[2:], ^n)
	binary.BigEndian.PutUint32(frame[4:], checksum(payload))
}

func checksum(payload []byte) uint32 {
	return crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli))
}

// frameLength reads the length of the payload from a header.
func frameLength(head []byte) (int, error) {
	n := binary.BigEndian.Uint16(head)
	if binary.BigEndian.Uint16(head[2:]) != ^n {
		return 0, fmt.Errorf("%w: no length in % x", errDamaged, head[:4])
	}
	return int(n), nil
}

// readFrame reads the next frame. It waits for the first byte for as long as it
// takes (a quiet connection is fine, keep-alive finds dead ones), but for the rest
// of a started frame only up to timeout. The payload is valid until the next
// call with the same buf, which it may have grown.
func readFrame(conn net.Conn, br *bufio.Reader, buf []byte, timeout time.Duration) ([]byte, error) {
	if _, err := br.Peek(1); err != nil {
		return nil, err
	}
	if !frameBuffered(br) {
		if err := conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
			return nil, err
		}
		payload, err := readPayload(br, buf, MaxFrame)
		if err != nil {
			return nil, err
		}
		return payload, conn.SetReadDeadline(time.Time{})
	}
	return readPayload(br, buf, MaxFrame)
}

// frameBuffered says that reading the next frame cannot wait.
func frameBuffered(br *bufio.Reader) bool {
	if br.Buffered() < frameHeader {
		return false
	}
	head, err := br.Peek(frameHeader)
	if err != nil {
		return false
	}
	n, err := frameLength(head)
	return err != nil || br.Buffered()-frameHeader >= n
}

// readPayload reads one frame of at most limit bytes into buf. Memory grows with
// what has arrived, not with what the header claims.
func readPayload(br *bufio.Reader, buf []byte, limit int) ([]byte, error) {
	head, err := br.Peek(frameHeader)
	if err != nil {
		return nil, err
	}
	n, err := frameLength(head)
	if err != nil {
		return nil, err
	}
	sum := binary.BigEndian.Uint32(head[4:])
	if _, err := br.Discard(frameHeader); err != nil {
		return nil, err
	}
	if n == 0 || n > limit {
		return nil, fmt.Errorf("%w: a frame of %d bytes, allowed: 1 to %d", ErrInvalidFrame, n, limit)
	}
	buf = buf[:0]
	for left := n; left > 0; {
		step := min(left, readStep)
		start := len(buf)
		buf = append(buf, make([]byte, step)...)
		if _, err := io.ReadFull(br, buf[start:]); err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		left -= step
	}
	if checksum(buf) != sum {
		return nil, errDamaged
	}
	return buf, nil
}

// checkPayload walks a frame before msgpack sees it and refuses what the library
// would take badly: its slice, string and skip paths allocate by the length on
// the wire or recurse without bound, and no setting of it prevents that. What
// passes is exactly one value made of arrays, strings, booleans and unsigned
// integers, whose lengths all lie within the payload. It allocates nothing unless
// it returns an error.
func checkPayload(p []byte) error {
	if len(p) == 0 || len(p) > MaxFrame {
		return fmt.Errorf("%w: %d bytes, allowed: 1 to %d", ErrInvalidFrame, len(p), MaxFrame)
	}
	size, err := valueSize(p)
	if err == nil && size != len(p) {
		return fmt.Errorf("%w: %d bytes behind the value", ErrInvalidFrame, len(p)-size)
	}
	return err
}

// valueSize returns how many bytes the value at the start of p takes, all that is in it
// counted.
func valueSize(p []byte) (int, error) {
	var open [maxDepth]int // values still missing in each open array
	depth, off := 0, 0
	for {
		head, items, err := checkValue(p[off:])
		if err != nil {
			return 0, fmt.Errorf("%w at byte %d", err, off)
		}
		off += head
		if items > 0 {
			if depth == maxDepth {
				return 0, fmt.Errorf("%w: nested deeper than %d", ErrInvalidFrame, maxDepth)
			}
			open[depth] = items
			depth++
			continue
		}
		for depth > 0 {
			open[depth-1]--
			if open[depth-1] > 0 {
				break
			}
			depth--
		}
		if depth == 0 {
			return off, nil
		}
	}
}

// checkValue looks at the value at the start of p: how many bytes it takes (of an
// array only the header) and how many values follow inside.
func checkValue(p []byte) (size, items int, err error) {
	if len(p) == 0 {
		return 0, 0, fmt.Errorf("%w: cut short", ErrInvalidFrame)
	}
	c := p[0]
	switch {
	case c <= msgpcode.PosFixedNumHigh:
		return 1, 0, nil
	case msgpcode.IsFixedString(c):
		return sized(p, 1, int(c&msgpcode.FixedStrMask))
	case msgpcode.IsFixedArray(c):
		return nested(p, 1, int(c&msgpcode.FixedArrayMask))
	}
	switch c {
	case msgpcode.True, msgpcode.False:
		return 1, 0, nil
	case msgpcode.Uint8:
		return sized(p, 1, 1)
	case msgpcode.Uint16:
		return sized(p, 1, 2)
	case msgpcode.Uint32:
		return sized(p, 1, 4)
	case msgpcode.Uint64:
		return sized(p, 1, 8)
	case msgpcode.Str8, msgpcode.Str16, msgpcode.Str32:
		head, n, err := lengthAt(p, c-msgpcode.Str8)
		if err != nil {
			return 0, 0, err
		}
		return sized(p, head, n)
	case msgpcode.Array16, msgpcode.Array32:
		head, n, err := lengthAt(p, c-msgpcode.Array16+1)
		if err != nil {
			return 0, 0, err
		}
		return nested(p, head, n)
	}
	// No maps (doubled keys), no nil (taken for zero), no negative numbers (cut to
	// positive ones), no floats, bytes or extensions: no field has them.
	return 0, 0, fmt.Errorf("%w: code 0x%02x is not used", ErrInvalidFrame, c)
}

// lengthAt reads a length of 1, 2 or 4 bytes (class 0, 1, 2) behind the code.
func lengthAt(p []byte, class byte) (head, n int, err error) {
	head = 1 + 1<<class
	if len(p) < head {
		return 0, 0, fmt.Errorf("%w: cut short", ErrInvalidFrame)
	}
	var v uint64
	switch class {
	case 0:
		v = uint64(p[1])
	case 1:
		v = uint64(binary.BigEndian.Uint16(p[1:]))
	default:
		v = uint64(binary.BigEndian.Uint32(p[1:]))
	}
	if v > MaxFrame { // also keeps int safe where it has 32 bits
		return 0, 0, fmt.Errorf("%w: claims %d items", ErrInvalidFrame, v)
	}
	return head, int(v), nil
}

// sized is a value of n bytes behind a head.
func sized(p []byte, head, n int) (size, items int, err error) {
	if n > len(p)-head {
		return 0, 0, fmt.Errorf("%w: claims %d bytes of %d", ErrInvalidFrame, n, len(p)-head)
	}
	return head + n, 0, nil
}

// nested is an array of n values behind a head; each takes at least one byte.
func nested(p []byte, head, n int) (size, items int, err error) {
	if n > len(p)-head {
		return 0, 0, fmt.Errorf("%w: claims %d values in %d bytes", ErrInvalidFrame, n, len(p)-head)
	}
	return head, n, nil
}
