// Package checksum protects the JSON files of a state directory against damage. The checksum is the
// first member of a file's object, so the file remains valid JSON.
package checksum

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// Add returns a copy of a JSON object with a checksum. The object must have at least one member,
// and must begin with its opening brace.
func Add(object []byte) []byte {
	rest := object[len("{"):]
	return append(prefix(rest), rest...)
}

// Valid reports whether text is an unchanged result of [Add].
func Valid(text []byte) bool {
	rest := text[min(len(text), len(prefix(nil))):]
	return bytes.HasPrefix(text, prefix(rest))
}

// prefix returns the start of a file, which has the CRC-32C of all bytes that follow it.
func prefix(rest []byte) []byte {
	return fmt.Appendf(nil, `{"checksum": "%08x",`, crc32.Checksum(rest, crc32.MakeTable(crc32.Castagnoli)))
}
