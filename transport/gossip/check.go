package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/treequorum/dmutex/transport"
)

// memberlist allocates memory according to the lengths and counts that a message claims, and it
// expands compressed and nested messages. The checks in this file accept only what a member sends:
// flat msgpack maps of short values, which are all present in the payload.
//
// The program that embeds dmutex chooses the release of memberlist, so the checks must protect the
// oldest release that go.mod permits.

// These message types are part of memberlist's wire format.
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
	msgChecksum     = 12
)

const (
	checksumBytes  = 5       // the message type and a CRC-32
	maxPacketBytes = 2 << 10 // memberlist fills a packet up to 1,400 bytes
	maxFields      = 16      // memberlist's largest message has eight fields
	maxValueBytes  = 256
	versionBytes   = 6 // the protocol versions of a node
	// maxNodes leaves room for former members, which memberlist remembers for a while.
	maxNodes = 3 * transport.MaxMembers
)

var errMalformed = errors.New("gossip: malformed message")

// header holds the fields that were read from the first message of a packet.
type header struct {
	kind  byte
	seqNo uint32 // set for the messages of a probe
}

// checkPacket checks a packet and returns the header of its first message. Only the first message
// may belong to a probe. That limits a packet to one reply and one goroutine in memberlist.
func checkPacket(b []byte) (header, error) {
	if len(b) > checksumBytes && b[0] == msgChecksum {
		b = b[checksumBytes:] // memberlist verifies the checksum.
	}
	messages, err := splitPacket(b)
	if err != nil {
		return header{}, err
	}
	var first header
	for i, m := range messages {
		isProbe := m[0] == msgPing || m[0] == msgIndirectPing || m[0] == msgAck || m[0] == msgNack
		isNews := m[0] == msgSuspect || m[0] == msgAlive || m[0] == msgDead
		isLeadingProbe := isProbe && i == 0
		if !isNews && !isLeadingProbe {
			return header{}, fmt.Errorf("%w: type %d at position %d", errMalformed, m[0], i)
		}
		numbers, err := checkMap(msgpack.NewDecoder(bytes.NewReader(m[1:])))
		if err != nil {
			return header{}, err
		}
		if i == 0 {
			first = header{kind: m[0], seqNo: uint32(numbers["SeqNo"])} // memberlist rejects a larger number.
		}
	}
	return first, nil
}

// splitPacket returns the messages of a packet. There is at least one, and none is empty. A
// compound packet has a count, a 16-bit length for each message, and then the messages.
func splitPacket(b []byte) ([][]byte, error) {
	switch {
	case len(b) < 2 || len(b) > maxPacketBytes:
		return nil, fmt.Errorf("%w: packet of %d bytes", errMalformed, len(b))
	case b[0] != msgCompound:
		return [][]byte{b}, nil
	case b[1] == 0 || len(b) < 2+2*int(b[1]):
		return nil, fmt.Errorf("%w: %d messages in %d bytes", errMalformed, b[1], len(b))
	}
	messages := make([][]byte, b[1])
	lengths := b[2:]
	rest := b[2+2*len(messages):]
	for i := range messages {
		size := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if size == 0 || size > len(rest) {
			return nil, fmt.Errorf("%w: message of %d bytes, %d remain", errMalformed, size, len(rest))
		}
		messages[i] = rest[:size]
		rest = rest[size:]
	}
	return messages, nil
}

// checkState checks a state exchange, which is a header followed by one map for each node.
func checkState(b []byte) error {
	if len(b) == 0 || b[0] != msgPushPull {
		return fmt.Errorf("%w: not a state exchange", errMalformed)
	}
	dec := msgpack.NewDecoder(bytes.NewReader(b[1:]))
	numbers, err := checkMap(dec)
	if err != nil {
		return err
	}
	nodes := numbers["Nodes"]
	userBytes := numbers["UserStateLen"]
	if nodes > maxNodes || userBytes != 0 {
		return fmt.Errorf("%w: %d nodes and %d bytes of user state", errMalformed, nodes, userBytes)
	}
	for range nodes {
		if _, err := checkMap(dec); err != nil {
			return err
		}
	}
	return nil
}

// checkMap reads a flat map and returns its fields, with zero for a value that is not a number.
// It rejects duplicate keys, so memberlist cannot see a different value than the one checked here.
func checkMap(dec *msgpack.Decoder) (map[string]uint64, error) {
	code, err := dec.PeekCode()
	isMap := msgpcode.IsFixedMap(code) || code == msgpcode.Map16
	if err != nil || !isMap {
		return nil, fmt.Errorf("%w: not a map", errMalformed)
	}
	n, err := dec.DecodeMapLen()
	if err != nil || n > maxFields {
		return nil, fmt.Errorf("%w: map of %d fields", errMalformed, n)
	}
	numbers := make(map[string]uint64)
	for range n {
		key, err := readBytes(dec)
		if err != nil {
			return nil, err
		}
		if _, duplicate := numbers[string(key)]; duplicate {
			return nil, fmt.Errorf("%w: duplicate field %q", errMalformed, key)
		}
		if numbers[string(key)], err = readField(dec, string(key)); err != nil {
			return nil, fmt.Errorf("%w: field %q: %w", errMalformed, key, err)
		}
	}
	return numbers, nil
}

// readField reads the value of a field. Before v0.7, memberlist indexes the protocol versions of a
// node without checking their number.
func readField(dec *msgpack.Decoder, key string) (uint64, error) {
	if key != "Vsn" {
		return readScalar(dec)
	}
	versions, err := readBytes(dec)
	if err == nil && len(versions) < versionBytes {
		return 0, fmt.Errorf("only %d protocol versions", len(versions))
	}
	return 0, err
}

// readScalar reads a value that is not an array or a map. It returns zero unless the value is an
// integer. A negative integer wraps around to a very large one.
func readScalar(dec *msgpack.Decoder) (uint64, error) {
	code, err := dec.PeekCode()
	switch {
	case err != nil:
		return 0, err
	case msgpcode.IsString(code) || msgpcode.IsBin(code):
		_, err := readBytes(dec)
		return 0, err
	case code == msgpcode.Nil || code == msgpcode.True || code == msgpcode.False:
		return 0, dec.Skip()
	}
	return dec.DecodeUint64()
}

// readBytes reads a string or a byte slice of at most maxValueBytes.
func readBytes(dec *msgpack.Decoder) ([]byte, error) {
	n, err := dec.DecodeBytesLen()
	if err != nil || n < 0 || n > maxValueBytes {
		return nil, fmt.Errorf("%w: not a string of at most %d bytes", errMalformed, maxValueBytes)
	}
	b := make([]byte, n)
	if err := dec.ReadFull(b); err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return b, nil
}

// ackPacket returns the packet with which a member acknowledges a ping.
func ackPacket(seqNo uint32) []byte {
	body, _ := msgpack.Marshal(struct{ SeqNo uint32 }{seqNo}) // A number always encodes.
	return append([]byte{msgAck}, body...)
}
