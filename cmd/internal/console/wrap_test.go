package console

import (
	"strings"
	"testing"
)

func TestWrap(t *testing.T) {
	for line, want := range map[string]string{
		"": "", "ab cd": "ab cd", "ab cd e": "ab cd|e", "ab   cdef": "ab|cdef", "a üüüüüüü b": "a|üüüüü|üü b",
		"日本語 ab": "日本|語 ab", "cafe\u0301s x": "cafe\u0301s|x",
	} {
		if got := strings.Join(Wrap(line, 5), "|"); got != want {
			t.Errorf("Wrap(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestFitTablePrefersToBreakAtSpaces(t *testing.T) {
	got := FitTable([][]string{{"A", "B", "C"}, {"one two three", "a-long-host-name", "\x1b"}}, 31)
	if want := "A        B                 C\none two  a-long-host-name  \\x1b\nthree\n"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestFitTableCountsTheColumnsOfWideCharacters(t *testing.T) {
	got := FitTable([][]string{{"A", "B"}, {"日本語名前", "x"}}, 9)
	if want := "A       B\n日本語  x\n名前\n"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
