package durable

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// AddChecksum returns a copy of a JSON object whose first member is a checksum, so that the text
// remains valid JSON. The object must have at least one member, and must begin with its opening
// brace.
func AddChecksum(object []byte) []byte {
	rest := object[len("{"):]
	return append(checksumPrefix(rest), rest...)
}

// HasValidChecksum reports whether text is an unchanged result of [AddChecksum].
func HasValidChecksum(text []byte) bool {
	rest := text[min(len(text), len(checksumPrefix(nil))):]
	return bytes.HasPrefix(text, checksumPrefix(rest))
}

// checksumPrefix returns the start of a file, which has the CRC-32C of all bytes that follow it.
func checksumPrefix(rest []byte) []byte {
	return fmt.Appendf(nil, `{"checksum": "%08x",`, crc32.Checksum(rest, crc32.MakeTable(crc32.Castagnoli)))
}
