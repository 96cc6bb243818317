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
)

// These limits are part of the wire format and cannot be configured.
const (
	MaxFrame    = 64<<10 - 1 // bytes of a frame's payload
	MaxNodeName = 128        // bytes of a node or cluster name
	MaxLockName = 255        // bytes of a lock name, without the suffix of an internal name
	MaxLabel    = 128        // bytes of a caller's label or host
	MaxVersion  = 128        // bytes of a program version
	MaxStart    = 128        // bytes of the description of how a process started
	MaxAddr     = 300        // bytes of a host:port
	maxDepth    = 16         // nesting depth of arrays
	MaxMembers  = 127        // voters of a configuration, and peers of a node
)

// A frame is a header followed by a payload. The header holds the payload's length (2 bytes), the
// bitwise complement of that length (2 bytes) and the payload's CRC-32C (4 bytes), all big-endian.
// The CRC is needed because TCP's checksum misses one corrupt segment in 65,536. The complement
// exposes a corrupt length at once, instead of after a wait for bytes that never arrive.
const (
	frameHeader = 8
	// readStep limits the memory that is allocated before the corresponding bytes have arrived.
	readStep = 4 << 10
)

// errDamaged indicates a frame that was corrupted by the network or by faulty memory.
var errDamaged = fmt.Errorf("%w: corrupted in transit", ErrInvalidFrame)

// openFrame reserves space for a header. The caller appends the payload and calls closeFrame.
func openFrame(buf []byte) []byte { return append(buf, make([]byte, frameHeader)...) }

// closeFrame fills in the header of a frame. The payload must not exceed MaxFrame bytes.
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

// frameLength returns the payload length from a header.
func frameLength(head []byte) (int, error) {
	n := binary.BigEndian.Uint16(head)
	if binary.BigEndian.Uint16(head[2:]) != ^n {
		return 0, fmt.Errorf("%w: invalid length field % x", errDamaged, head[:4])
	}
	return int(n), nil
}

// readFrame reads the next frame into buf and returns its payload. It waits indefinitely for the
// first byte, because an idle connection is legitimate and TCP keep-alive detects a dead one. The
// rest of the frame must arrive within timeout. The payload is valid until buf is reused.
func readFrame(conn net.Conn, br *bufio.Reader, buf []byte, timeout time.Duration) ([]byte, error) {
	if _, err := br.Peek(1); err != nil {
		return nil, err
	}
	if !frameBuffered(br) {
		if err := conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
			return nil, err
		}
		payload, err := ReadPayload(br, buf, MaxFrame)
		if err != nil {
			return nil, err
		}
		return payload, conn.SetReadDeadline(time.Time{})
	}
	return ReadPayload(br, buf, MaxFrame)
}

// frameBuffered reports whether the next frame can be read without blocking.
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

// ReadPayload reads one frame of at most limit bytes into buf. The buffer grows with the bytes that
// have arrived, not with the length that the header claims.
func ReadPayload(br *bufio.Reader, buf []byte, limit int) ([]byte, error) {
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
