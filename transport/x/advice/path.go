package advice

import (
	"fmt"
	"os"
	"strings"
	"unicode"
)

// CheckPath returns an error for a path that a file system would accept, but that nobody can mean.
// Such a path comes from a file with Windows line endings, or from text that no shell has expanded.
func CheckPath(path string) error {
	var flaw string
	switch isInvisible := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Cf) && !isJoiner(r) }; {
	case strings.Contains(path, "\r"):
		flaw = "contains a carriage return: save the file that sets it with Unix line endings"
	case strings.ContainsFunc(path, isInvisible):
		flaw = "contains an invisible character: remove it"
	case strings.TrimSpace(path) != path:
		flaw = "begins or ends with a space: remove it"
	case strings.IndexAny(path, `"'“‘„`) == 0:
		flaw = "begins with a quotation mark: remove the quotes, because no shell has removed them"
	case strings.HasPrefix(path, "~"), strings.Contains(path, "$("),
		os.Expand(path, func(string) string { return "" }) != path:
		flaw = "has not been expanded by a shell: write it in full"
	default:
		return nil
	}
	return fmt.Errorf("the path %q %s", path, flaw)
}

// isJoiner reports whether r is one of the two invisible characters that some scripts need for spelling.
func isJoiner(r rune) bool { return unicode.Is(unicode.Join_Control, r) }
