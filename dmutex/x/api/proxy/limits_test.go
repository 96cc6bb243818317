package proxy

import (
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		text  string
		least int
		says  string // a part of the error, or empty if the name is valid
	}{
		{"", 0, ""},
		{"a", 1, ""},
		{"dns/é/😀 with spaces", 1, ""},
		{strings.Repeat("x", 255), 1, ""},
		{"", 1, "a name is empty: use 1 to 255 bytes"},
		{"a", 2, "a name has 1 bytes: use 2 to 255"},
		{strings.Repeat("é", 128), 1, "a name has 256 bytes: use 1 to 255"},
		{"a\xff", 1, `a name "a\xff" is not valid UTF-8`},
		{"a\nb", 1, "control or invisible character U+000A: remove it"},
		{"a\u0085", 1, "U+0085"},
		{"a\u2028", 1, "U+2028"},
		{"a\u2029", 1, "U+2029"},
		{"\u202eb", 1, "U+202E"},
		{"a\u200bb", 1, "U+200B"},
	} {
		err := CheckName("a name", c.text, c.least, 255)
		switch {
		case err == nil && c.says != "":
			t.Errorf("%q is allowed, want %q", c.text, c.says)
		case err != nil && (c.says == "" || !strings.Contains(err.Error(), c.says)):
			t.Errorf("%q: %v, want %q", c.text, err, c.says)
		}
	}
}
