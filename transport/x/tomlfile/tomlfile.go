// Package tomlfile reads the configuration files of the programs. It is not covered by the compatibility
// promise of package dmutex.
package tomlfile

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// maxDepth limits the nesting of tables and arrays. The parser's memory grows with its square.
	maxDepth = 16
	// maxEntries limits the keys and tables.
	maxEntries = 10_000
	// maxKeyBytes limits the product of the entries and the longest possible key, which the parser copies for each.
	maxKeyBytes = 16 << 20
)

var (
	// An unclosed string matches too. The search would otherwise read it again from each of its quotes.
	stringsAndComments = regexp.MustCompile(`(?s)"""(\\.|[^\\])*?(""""{0,2}|\\?\z)|'''.*?(''''{0,2}|\z)|` +
		`"(\\.|[^\\"\n])*"?|'[^'\n]*'?|#[^\n]*`)
	deepKey = regexp.MustCompile(fmt.Sprintf(`(\.[^.,=\n]*){%d}`, maxDepth))
)

// Read returns the text of a file that is safe to parse. It has the limits of [mtls.ReadFile].
func Read(path string) ([]byte, error) {
	text, err := mtls.ReadFile(path)
	longest := 0
	structure := stringsAndComments.ReplaceAllFunc(text, func(match []byte) []byte {
		longest = max(longest, len(match))
		return nil
	})
	for word := range bytes.FieldsFuncSeq(structure, func(c rune) bool { return strings.ContainsRune("=,\n", c) }) {
		longest = max(longest, len(word))
	}
	entries := bytes.Count(structure, []byte("=")) + bytes.Count(structure, []byte("["))
	switch {
	case isDeep(structure):
		return nil, fmt.Errorf("%s nests tables or arrays more than %d deep: is it the right file?", path, maxDepth)
	case entries > maxEntries || longest > maxKeyBytes/max(entries, 1):
		return nil, fmt.Errorf("%s has too many keys, or too long ones: is it the right file?", path)
	}
	return text, err
}

func isDeep(structure []byte) bool {
	depth := 0
	for _, c := range structure {
		switch c {
		case '[', '{':
			depth++
		case ']', '}':
			depth = max(0, depth-1)
		}
		if depth > maxDepth {
			return true
		}
	}
	return deepKey.Match(structure)
}
