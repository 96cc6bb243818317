package client

import (
	"strings"
	"testing"
)

func TestLabelOf(t *testing.T) {
	for text, want := range map[string]string{
		"":                       "",
		"./backup.sh":            "./backup.sh",
		"my backup\n":            "my backup",
		strings.Repeat("ü", 100): strings.Repeat("ü", 64),
		"x\xff\u202ey":           "xy",
		"ann@\x1b[2Jhost":        "ann@[2Jhost",
	} {
		if got := LabelOf(text); got != want {
			t.Errorf("LabelOf(%q) = %q, want %q", text, got, want)
		}
	}
}
