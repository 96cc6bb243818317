package option

import (
	"strings"
	"testing"
)

func TestLabels(t *testing.T) {
	for want, words := range map[string][]string{
		"":                        nil,
		"./backup.sh":             {"./backup.sh"},
		"sh -c a":                 {"sh", "-c", "a\n", "secret"},
		strings.Repeat("ü", 64):   {strings.Repeat("ü", 100)},
		"xy":                      {"x\xff\u202ey"},
		"ann@[2Jhost of somebody": {"ann@\x1b[2Jhost", "of", "somebody"},
	} {
		if got := Label(words); got != want {
			t.Errorf("Label(%q) = %q, want %q", words, got, want)
		}
	}
}
