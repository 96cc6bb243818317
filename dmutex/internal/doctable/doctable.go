// Package doctable lets a test compare a table in a document with the table that the code
// generates.
package doctable

import (
	"os"
	"strings"
	"testing"
)

// Check fails the test if the text between the markers begin and end in the document at path
// differs from table. If update is set, Check writes table there instead. The argument again is the
// command that updates the document, for the failure message.
func Check(t *testing.T, path, begin, end, table string, update bool, again string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(text), begin)
	got, tail, closed := strings.Cut(rest, end)
	if !ok || !closed {
		t.Fatal("the marks of the table are gone")
	}
	if update {
		if err := os.WriteFile(path, []byte(head+begin+table+end+tail), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got != table {
		t.Errorf("%s is not what the code has; run %s", path, again)
	}
}
