package demo

import (
	"fmt"
	"slices"
	"strings"

	"charm.land/lipgloss/v2"
)

const (
	minTreePanel = 28 // The width of the longest caption.
	captionRows  = 2  // The caption, preceded by an empty row.
)

// treeColumn returns the width of one column of the tree, or zero if the tree does not fit.
func (v *view) treeColumn() int {
	if v.levelRows() < 1 {
		return 0
	}
	for column := 4; column >= 2; column-- {
		if v.treeWidth(column)+gutter+minLanes <= v.width {
			return column
		}
	}
	return 0
}

// memberWidth returns the width of a member's name, with one cell on each side.
func (v *view) memberWidth() int { return len(v.nodes[0]) + 2 }

func (v *view) drawingWidth(column int) int { return (len(v.nodes)-1)*column + v.memberWidth() }

func (v *view) treeWidth(column int) int { return max(minTreePanel, v.drawingWidth(column)) }

// levelRows returns the distance between two levels of the tree.
func (v *view) levelRows() int { return min(4, (v.laneRows()-captionRows)/(v.levels()-1)) }

// treePanel returns the heading, the quorum tree, and a caption that names the holder.
func (v *view) treePanel(column int) string {
	heading := lipgloss.PlaceHorizontal(v.treeWidth(column), lipgloss.Center, "quorum tree")
	if v.tree == nil {
		return lipgloss.JoinVertical(lipgloss.Center, heading, "", v.faint.Render("The agents are starting."))
	}
	var layers []*lipgloss.Layer
	for _, m := range v.tree.inOrder() {
		for _, child := range m.children {
			layers = append(layers, v.edge(m, child, column))
		}
		// The names lie above the edges, and a badge lies above the margins of its neighbors.
		text, z := v.member(m)
		layers = append(layers, lipgloss.NewLayer(text).X(m.column*column).Y(m.depth*v.levelRows()).Z(z))
	}
	drawing := v.plain.Width(v.drawingWidth(column)).Render(lipgloss.NewCompositor(layers...).Render())
	return lipgloss.JoinVertical(lipgloss.Center, heading, "", drawing, "", v.caption())
}

// member returns the name of a member in the style of its state, and the height of its layer.
func (v *view) member(m *member) (text string, z int) {
	switch {
	case v.stateAt(m.name, v.now) == dead:
		return v.bad.Bold(true).Render("×" + m.name + "×"), 2
	case slices.Contains(v.granted, m.name):
		return badge(v.good, m.name), 2
	}
	return " " + m.name + " ", 1
}

// edge returns a line that leaves the parent sideways, and turns down to the child. The line is
// heavy if it leads to a member that has granted the lock.
func (v *view) edge(parent, child *member, column int) *lipgloss.Layer {
	style := v.faint
	border := lipgloss.NormalBorder()
	if v.leadsToGrant(child) {
		style = v.good
		border = lipgloss.ThickBorder()
	}
	length := (child.column - parent.column) * column
	var x int
	var top, down string
	if length < 0 {
		x = child.column*column + 1
		top = border.TopLeft + strings.Repeat(border.Top, -length-2)
		down = border.Left
	} else {
		x = parent.column*column + v.memberWidth()
		top = strings.Repeat(border.Top, length-2) + border.TopRight
		down = strings.Repeat(" ", length-2) + border.Right
	}
	text := top + strings.Repeat("\n"+down, v.levelRows()-1)
	return lipgloss.NewLayer(style.Render(text)).X(x).Y(parent.depth * v.levelRows())
}

func (v *view) caption() string {
	switch {
	case v.victim != "":
		return v.bad.Render(fmt.Sprintf("%s's lease must expire first", v.victim))
	case v.holder == "":
		return ""
	}
	strong := v.good.Bold(true)
	count := fmt.Sprintf("%d of %d", len(v.granted), len(v.nodes))
	return strong.Render(v.holder) + " has grants from " + strong.Render(count)
}
