// Package tomlfile reads the configuration files of the programs. It is not covered by the compatibility
// promise of package dmutex.
package tomlfile

import (
	"fmt"
	"regexp"

	"github.com/treequorum/dmutex/transport/mtls"
)

// maxDepth limits the nesting of tables and arrays. The parser's memory grows with its square.
const maxDepth = 16

var (
	// An unclosed string matches too. The search would otherwise read it again from each of its quotes.
	stringsAndComments = regexp.MustCompile(`(?s)"""(\\.|[^\\])*?(""""{0,2}|\\?\z)|'''.*?(''''{0,2}|\z)|` +
		`"(\\.|[^\\"\n])*"?|'[^'\n]*'?|#[^\n]*`)
	deepKey = regexp.MustCompile(fmt.Sprintf(`(\.[^.,=\n]*){%d}`, maxDepth))
)

// Read returns the text of a file that is safe to parse. It has the limits of [mtls.ReadFile].
func Read(path string) ([]byte, error) {
	text, err := mtls.ReadFile(path)
	structure := stringsAndComments.ReplaceAll(text, nil)
	depth, isDeep := 0, deepKey.Match(structure)
	for _, c := range structure {
		switch c {
		case '[', '{':
			depth++
			isDeep = isDeep || depth > maxDepth
		case ']', '}':
			depth = max(0, depth-1)
		}
	}
	if isDeep {
		return nil, fmt.Errorf("%s nests tables or arrays more than %d deep: is it the right file?", path, maxDepth)
	}
	return text, err
}
