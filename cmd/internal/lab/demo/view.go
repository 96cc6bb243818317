package demo

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"charm.land/lipgloss/v2"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

// The dimensions of the screen, in cells.
const (
	minWidth   = 40
	minLanes   = 36 // The width that the lanes keep beside a tree.
	gutter     = 3  // The space between the lanes and the tree.
	headRows   = 4  // The title and the headings, each followed by an empty row.
	axisRows   = 2  // The time axis, followed by an empty row.
	recentRows = 4  // The latest lines, or the result.
)

// view draws a story for a terminal of a given size. Each state differs in its characters or in
// reverse video, so that the screen does not depend on color. The colors come from the terminal's
// own palette, which suits its background.
type view struct {
	*story

	now           time.Duration
	width, height int // The width excludes a margin of one cell on each side.

	plain, bold, faint, good, bad lipgloss.Style
}

func newView(s *story, now time.Duration, size tea.WindowSizeMsg) *view {
	plain := lipgloss.NewStyle()
	good := plain
	bad := plain
	// The libraries honor only values such as 1 and true, but any value must disable color.
	if os.Getenv("NO_COLOR") == "" {
		good = good.Foreground(lipgloss.Green)
		bad = bad.Foreground(lipgloss.Red)
	}
	return &view{
		story:  s,
		now:    now,
		width:  max(1, size.Width-2),
		height: size.Height,
		plain:  plain,
		bold:   plain.Bold(true),
		faint:  plain.Faint(true),
		good:   good,
		bad:    bad,
	}
}

// badge returns text in reverse video. Its margins are no-break spaces, which nothing trims.
func badge(style lipgloss.Style, text string) string {
	return style.Reverse(true).Bold(true).Render("\u00a0" + text + "\u00a0")
}

// live returns the screen during the run. If space is short, it omits the tree, and then the lanes.
func (v *view) live() string {
	free := v.height - headRows - v.laneRows() - axisRows
	if free < 1 || v.width < minWidth {
		return v.crop(append([]string{v.bold.Render("The terminal is too small.")}, v.recent(v.height-1, true)...))
	}
	column := v.treeColumn()
	width := v.width
	if column > 0 {
		width -= v.treeWidth(column) + gutter
	}
	body := v.lanesPanel(width, liveCellTime)
	if column > 0 {
		body = lipgloss.JoinHorizontal(lipgloss.Top, body, strings.Repeat(" ", gutter), v.treePanel(column))
	}
	top := []string{v.header(v.progress()), "", body, ""}
	return v.crop(append(top, v.recent(min(free, recentRows), column == 0)...))
}

// summary returns the lanes of the whole run, the comparison of messages, and the verdict.
func (v *view) summary(r *Result) string {
	var rows []string
	if v.width >= minWidth {
		rows = []string{v.header(""), "", v.lanesPanel(v.width, v.length), ""}
	}
	rows = append(rows, v.costBars(r.costs())...)
	word, reason := r.verdict()
	style := v.good
	if !r.OK {
		style = v.bad
	}
	return v.crop(append(rows, lipgloss.Wrap(badge(style, word)+" "+reason, v.width, "")))
}

// crop joins the rows, adds the left margin, and cuts off what exceeds the width.
func (v *view) crop(rows []string) string {
	rows = strings.Split(v.plain.MaxWidth(v.width).Render(strings.Join(rows, "\n")), "\n")
	for i, row := range rows {
		rows[i] = strings.TrimRight(" "+row, " ")
	}
	return strings.Join(rows, "\n")
}

// header returns the title, with status at the right edge.
func (v *view) header(status string) string {
	title := v.bold.Render("dmutex")
	if long := title + "  " + v.title(); lipgloss.Width(long)+2+len(status) <= v.width {
		title = long
	}
	return title + lipgloss.PlaceHorizontal(v.width-lipgloss.Width(title), lipgloss.Right, v.faint.Render(status))
}

func (v *view) progress() string {
	switch {
	case v.tree == nil:
		return "starting"
	case v.now > v.length:
		return "checking"
	}
	return fmt.Sprintf("%d of %d s", v.now/time.Second, v.length/time.Second)
}

// recent returns the latest lines that fit into n rows. It includes the grants only if there is no
// tree to show them. The idea precedes the lines while there is room for it.
func (v *view) recent(n int, withGrants bool) []string {
	var rows []string
	for _, l := range slices.Backward(v.lines) {
		if l.kind == chaos.Granted && !withGrants {
			continue
		}
		style := v.plain
		if l.kind == chaos.Killed {
			style = v.bad.Bold(true)
		}
		text := style.Render(lipgloss.Wrap(l.text, max(1, v.width-len(l.clock())), ""))
		more := strings.Split(lipgloss.JoinHorizontal(lipgloss.Top, v.faint.Render(l.clock()), text), "\n")
		if len(more)+len(rows) > n {
			return rows
		}
		rows = append(more, rows...)
	}
	if intro := strings.Split(lipgloss.Wrap(idea, v.width, "")+"\n", "\n"); len(intro)+len(rows) <= n {
		return append(intro, rows...)
	}
	return rows
}

// costBars returns one row for each cost, and an empty row. Each square is one message, unless the
// bars must shrink to fit.
func (v *view) costBars(costs []cost) []string {
	if len(costs) == 0 {
		return nil
	}
	const labelWidth, numberWidth = 27, 30
	most := max(costs[0].messages, costs[1].messages)
	room := min(most, v.width-labelWidth-numberWidth)
	var rows []string
	for i, style := range []lipgloss.Style{v.good, v.faint} {
		c := costs[i]
		var bar string
		if room > 0 {
			bar = style.Render(strings.Repeat("■", max(1, c.messages*room/most))) + " "
		}
		number := v.bold.Render(fmt.Sprint(c.messages))
		row := fmt.Sprintf("%-*s%s%s %s", labelWidth, c.label, bar, number, v.faint.Render(c.source))
		rows = append(rows, lipgloss.Wrap(row, v.width, ""))
	}
	return append(rows, "")
}
