package console

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Wrap breaks a line into lines of at most width characters. It breaks at spaces, and within a
// word only if the word is longer than a line. The result has at least one line.
func Wrap(line string, width int) []string {
	var lines []string
	rest := []rune(line)
	for len(rest) > width {
		end := width
		for end > 0 && rest[end] != ' ' {
			end--
		}
		if end == 0 {
			end = width
		}
		lines = append(lines, strings.TrimRight(string(rest[:end]), " "))
		rest = []rune(strings.TrimLeft(string(rest[end:]), " "))
	}
	return append(lines, string(rest))
}

// FitTable is like [Table], but no line has more than width characters. It narrows the widest
// columns, and continues their cells on further lines. All rows must have the same length.
func FitTable(rows [][]string, width int) string {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(Escape(cell)))
		}
	}
	total := columnGap * (len(widths) - 1)
	for _, w := range widths {
		total += w
	}
	for ; total > width; total-- {
		widths[slices.Index(widths, slices.Max(widths))]--
	}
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
