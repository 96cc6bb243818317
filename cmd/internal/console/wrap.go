package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/clipperhouse/displaywidth"
)

// Wrap breaks a line into lines of at most width columns of a terminal. It breaks at spaces, and
// within a word only if the word is longer than a line. The result has at least one line.
func Wrap(line string, width int) []string {
	var lines []string
	for displaywidth.String(line) > width {
		end := lineEnd(line, width)
		lines = append(lines, strings.TrimRight(line[:end], " "))
		line = strings.TrimLeft(line[end:], " ")
	}
	return append(lines, line)
}

// lineEnd returns the index at which to break a line that is too long. At least one character
// precedes the index.
func lineEnd(line string, width int) int {
	var end, space int
	for characters := displaywidth.StringGraphemes(line); characters.Next(); {
		if characters.Value() == " " {
			space = end
		}
		width -= characters.Width()
		if width < 0 && end > 0 {
			break
		}
		end += len(characters.Value())
	}
	return cmp.Or(space, end)
}

// FitTable is like [Table], but no line is wider than width. It narrows columns, and continues
// their cells on further lines. All rows must have the same length.
func FitTable(rows [][]string, width int) string {
	widths := columnWidths(rows, width)
	var lines [][]string
	for _, row := range rows {
		first := len(lines)
		for i, cell := range row {
			for j, part := range Wrap(Escape(cell), max(widths[i], 1)) {
				if first+j == len(lines) {
					lines = append(lines, make([]string, len(row)))
				}
				lines[first+j][i] = part
			}
		}
	}
	return Table(lines)
}

// columnWidths divides width among the columns. It narrows a column to less than its longest word
// only if no other column can give way.
func columnWidths(rows [][]string, width int) []int {
	words := make([]int, len(rows[0])) // The length of the longest word in each column.
	cells := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			cells[i] = max(cells[i], displaywidth.String(Escape(cell)))
			for word := range strings.FieldsSeq(Escape(cell)) {
				words[i] = max(words[i], displaywidth.String(word))
			}
		}
	}
	total := columnGap * (len(cells) - 1)
	slack := make([]int, len(cells))
	for i := range cells {
		total += cells[i]
		slack[i] = cells[i] - words[i]
	}
	for ; total > width; total-- {
		shrinking := slack
		if slices.Max(slack) == 0 {
			shrinking = words
		}
		shrinking[slices.Index(shrinking, slices.Max(shrinking))]--
	}
	for i := range cells {
		cells[i] = words[i] + slack[i]
	}
	return cells
}
