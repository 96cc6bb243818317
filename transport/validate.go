package transport

import (
	"fmt"
	"unicode"
	"unicode/utf8"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/treequorum/dmutex/node"
)

// checkPayload validates a payload before msgpack decodes it. The library allocates according to
// the lengths on the wire and recurses without limit, and no option prevents that.
//
// A valid payload is exactly one value that consists of arrays, strings, booleans and unsigned
// integers, and all of its lengths lie within the payload. checkPayload allocates only when it
// returns an error.
func checkPayload(p []byte) error {
	if len(p) == 0 || len(p) > MaxFrame {
		return fmt.Errorf("%w: %d bytes, allowed: 1 to %d", ErrInvalidFrame, len(p), MaxFrame)
	}
	size, err := valueSize(p)
	if err == nil && size != len(p) {
		return fmt.Errorf("%w: %d bytes after the value", ErrInvalidFrame, len(p)-size)
	}
	return err
}

// valueSize returns the encoded size of the value at the start of p, including nested values.
func valueSize(p []byte) (int, error) {
	var open [maxDepth]int // number of values that remain in each open array
	depth := 0
	off := 0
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

// checkValue inspects the value at the start of p. For an array it returns the size of the header
// and the number of elements. For any other value it returns the whole size.
func checkValue(p []byte) (size, items int, err error) {
	if len(p) == 0 {
		return 0, 0, fmt.Errorf("%w: truncated", ErrInvalidFrame)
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
	// No field needs any other type, and several are ambiguous: a map can repeat a key, nil decodes
	// as zero, and a negative number decodes as a large positive one.
	return 0, 0, fmt.Errorf("%w: type code 0x%02x is not allowed", ErrInvalidFrame, c)
}

// lengthAt reads the length that follows the type code. The length has 1, 2 or 4 bytes if class is
// 0, 1 or 2.
func lengthAt(p []byte, class byte) (head, n int, err error) {
	head = 1 + 1<<class
	if len(p) < head {
		return 0, 0, fmt.Errorf("%w: truncated", ErrInvalidFrame)
	}
	var v uint64
	for _, b := range p[1:head] { // The length is big-endian.
		v = v<<8 | uint64(b)
	}
	if v > MaxFrame { // This also prevents an overflow where int has 32 bits.
		return 0, 0, fmt.Errorf("%w: claims %d items", ErrInvalidFrame, v)
	}
	return head, int(v), nil
}

// sized checks that p holds a header followed by n bytes.
func sized(p []byte, head, n int) (size, items int, err error) {
	if n > len(p)-head {
		return 0, 0, fmt.Errorf("%w: claims %d bytes, but only %d remain", ErrInvalidFrame, n, len(p)-head)
	}
	return head + n, 0, nil
}

// nested checks that p can hold a header followed by n values of at least one byte each.
func nested(p []byte, head, n int) (size, items int, err error) {
	if n > len(p)-head {
		return 0, 0, fmt.Errorf("%w: claims %d values in %d bytes", ErrInvalidFrame, n, len(p)-head)
	}
	return head, n, nil
}

// CheckText describes what is wrong with a name or label, or returns "" if it is valid. Valid text
// has minLen to maxLen bytes of UTF-8 without control or invisible characters, which could corrupt
// logs, metrics or terminals. Senders and receivers apply the same check.
func CheckText(text string, minLen, maxLen int) string {
	switch {
	case text == "" && minLen > 0:
		return fmt.Sprintf("is empty: use %d to %d bytes", minLen, maxLen)
	case len(text) < minLen, len(text) > maxLen:
		return fmt.Sprintf("has %d bytes: use %d to %d", len(text), minLen, maxLen)
	case isPrintableASCII(text): // This fast path covers nearly all names.
		return ""
	case !utf8.ValidString(text):
		return fmt.Sprintf("%q is not valid UTF-8", text)
	}
	for _, r := range text {
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || unicode.Is(unicode.Cf, r) {
			return fmt.Sprintf("%q has the control or invisible character %U: remove it", text, r)
		}
	}
	return ""
}

// checkLockName is CheckText for the name of a lock. It also accepts an internal name, which is a
// valid name with a well-formed suffix. The suffix does not count toward maxLen.
func checkLockName(text string, minLen, maxLen int) string {
	problem := CheckText(text, minLen, maxLen)
	if problem == "" {
		return ""
	}
	if name, _ := node.ParseLockName(text); name.Role != node.RoleLock {
		return CheckText(name.Lock, 1, maxLen)
	}
	return problem
}

// isPrintableASCII reports whether text contains only visible ASCII characters and spaces.
func isPrintableASCII(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}
