package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// This file has the actions of a script that make its drawing readable without the code.

// scriptLine describes one action of a script.
type scriptLine struct {
	when node.Duration
	text string
}

// describe adds a line to the description of the script.
func (s *script) describe(when node.Duration, format string, args ...any) {
	s.description = append(s.description, scriptLine{when, fmt.Sprintf(format, args...)})
}

// Script describes the actions of a transcript in their order, with their times in seconds. It
// returns nil for other scenarios, whose actions do not all describe themselves.
func (sc *Scenario) Script() []string {
	if !slices.ContainsFunc(Transcripts(), func(t Scenario) bool { return t.Name == sc.Name }) {
		return nil
	}
	s := &script{sim: newSim(sc.Options(false), 0)}
	sc.plays(s)
	slices.SortStableFunc(s.description, func(a, b scriptLine) int { return cmp.Compare(a.when, b.when) })
	var lines []string
	for _, line := range s.description {
		lines = append(lines, s.seconds(line.when)+"  "+line.text)
	}
	return lines
}

// seconds formats a time of the script as the drawing does.
func (s *script) seconds(when node.Duration) string {
	return fmt.Sprintf("%.3f", float64(s.moment(when))/float64(node.Second))
}

// name returns the names of some nodes.
func (s *script) name(who ...int) string {
	var names []string
	for _, i := range who {
		names = append(names, s.procs[i].name)
	}
	return strings.Join(names, " and ")
}

// explain writes a comment across the drawing.
func (s *script) explain(when node.Duration, text string) {
	s.at(when, func() { s.mark(Mark{Kind: MarkNote, Who: -1, Text: text}) })
}

// showKeepAlives makes the drawing include the KeepAlives of a node and their replies for an
// interval.
func (s *script) showKeepAlives(from, to node.Duration, who int) {
	s.at(from, func() { s.spotlight = s.name(who) })
	s.at(to, func() { s.spotlight = "" })
}
