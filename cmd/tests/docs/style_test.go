package docs

import (
	"regexp"
	"strings"
	"testing"
)

// A reader should be able to read each page in one sitting. The generated references are exempt.
func TestPagesAreShort(t *testing.T) {
	const pageWords, allWords = 2000, 25500
	for path, limit := range map[string]int{"README.md": 1300, "docs/internals/TESTING.md": 5000} {
		if words := len(strings.Fields(read(t, path))); words > limit {
			t.Errorf("%s has %d words, want at most %d", path, words, limit)
		}
	}
	total := 0
	for _, path := range userPages(t) {
		text := read(t, path)
		if strings.HasPrefix(text, "<!-- Code generated") {
			continue
		}
		words := len(strings.Fields(text))
		if words > pageWords {
			t.Errorf("%s has %d words, want at most %d", path, words, pageWords)
		}
		total += words
	}
	if total > allWords {
		t.Errorf("the pages for users have %d words, want at most %d", total, allWords)
	}
}

// The wording of a message may change, so a script must not wait for it.
func TestScriptsDoNotWaitForProse(t *testing.T) {
	search := regexp.MustCompile(`(?m)^\s*(until|while) .*grep.*`)
	for _, b := range blocks(t) {
		if loop := search.FindString(b.text); loop != "" {
			t.Errorf("%v: wait with --wait-for or --json instead of %q", b, loop)
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	for _, page := range userPages(t) {
		name := strings.TrimPrefix(page, "docs/")
		if name != "README.md" && !strings.Contains(read(t, "docs/README.md"), "("+name+")") {
			t.Errorf("docs/README.md does not link to %s", name)
		}
	}
}
