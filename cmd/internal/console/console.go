// Package console writes the text that the programs of this module show to people. It escapes
// untrusted text, aligns tables, prints errors, and keeps a slow reader from blocking a program.
package console

import (
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/clipperhouse/displaywidth"
)

// Escape replaces unprintable characters and invalid UTF-8 by Go escape sequences. Names and labels
// come from other machines, and must not be able to control a terminal or forge a log line.
func Escape(text string) string {
	var b strings.Builder
	b.Grow(len(text))
	for i, r := range text {
		switch {
		case r == unicode.ReplacementChar:
			fmt.Fprintf(&b, `\x%02x`, text[i])
		case unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			b.WriteString(strings.Trim(fmt.Sprintf("%+q", r), "'"))
		}
	}
	return b.String()
}

// columnGap is the number of spaces between two columns of a table.
const columnGap = 2

// Table aligns rows of cells in columns. It escapes every cell in place.
func Table(rows [][]string) string {
	widths := make(map[int]int) // The width of each column.
	for _, row := range rows {
		for i, cell := range row {
			row[i] = Escape(cell)
			widths[i] = max(widths[i], displaywidth.String(row[i]))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		var line strings.Builder
		for i, cell := range row {
			line.WriteString(cell + strings.Repeat(" ", widths[i]-displaywidth.String(cell)+columnGap))
		}
		b.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
	return b.String()
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull) // The null device is a character device too.
	return err != nil || !os.SameFile(info, null)
}
