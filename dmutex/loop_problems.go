package dmutex

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/treequorum/dmutex/node"
)

// problem is a lasting condition of the membership or of the state directory that an operator
// should correct. The status shows it while it lasts, and the log reports its beginning and its
// end.
type problem struct {
	key      string // identifies the condition
	text     string // names the condition, and says after a colon what to do
	resolved string // reports that the condition is over
}

// problems returns the current problems of a node whose core has the given status.
func (l *loop) problems(s *node.Status) []problem {
	var all []problem
	if text := l.diskProblem(s); text != "" {
		all = append(all, problem{"disk", text, "the state directory is writable again"})
	}
	if limit := node.DefaultLimits().Values; s.Values >= limit/10*9 {
		all = append(all, problem{
			key: "values",
			text: fmt.Sprintf("this member stores at least 90%% of the %d values that fit: use fewer names, "+
				"or give the values an expiry; at the limit, values under new names are refused", limit),
			resolved: "this member has enough room for values again",
		})
	}
	for _, p := range s.Peers {
		if p.Behind {
			all = append(all, problem{
				key: "behind " + p.Name,
				text: p.Name + " is stuck at an older configuration and counts as down: " +
					"check whether its disk is full",
				resolved: p.Name + " is no longer stuck at an older configuration",
			})
		}
	}
	for _, name := range s.Duplicates {
		all = append(all, problem{
			key:      "duplicate " + l.node.monitor.keyOf(name),
			text:     name + " runs twice: stop one of the two processes",
			resolved: "no member runs twice any more",
		})
	}
	for _, c := range s.Membership.Conflicts {
		all = append(all, problem{
			key:      "conflict " + l.node.monitor.keyOf(c.Name),
			text:     c.Name + " " + c.Reason,
			resolved: "the conflict with " + c.Name + " is over",
		})
	}
	return append(all, bootstrapProblems(s, l.node.desired.Load())...)
}

// bootstrapProblems returns the problems that a missing or obsolete bootstrap list causes.
func bootstrapProblems(s *node.Status, d *desired) []problem {
	var all []problem
	if s.Membership.NeedsBootstrap {
		all = append(all, problem{"no cluster", firstStartAdvice(d), "this node has found its cluster"})
	}
	if s.Membership.Version > 0 && len(d.bootstrap) == 1 {
		all = append(all, problem{
			key: "bootstrap",
			text: "the bootstrap setting is still present: delete it, because " + d.bootstrap[0] +
				" alone could found a second cluster if it lost its state directory",
			resolved: "the bootstrap setting has been deleted",
		})
	}
	return all
}

// diskProblem describes why the state directory cannot be written, or returns an empty string.
func (l *loop) diskProblem(s *node.Status) string {
	consequence := "; while this lasts, this member cannot follow a change of the voters, " +
		"reserve more fencing tokens, store values or restart cleanly"
	if l.node.cfg.Client {
		consequence = "; while this lasts, this client cannot restart cleanly"
	}
	overdue := func(began node.Instant) bool { return began != 0 && l.since(began) > l.node.cfg.LeaseTTL }
	switch d := &l.disk; {
	case d.writeErr != nil && s.DiskFailing:
		return d.writeErr.Error() + consequence
	case d.appendErr != nil && s.DiskFailing:
		return d.appendErr.Error() + consequence
	case d.checkErr != nil:
		return d.checkErr.Error() + consequence
	case overdue(d.writeBegan), overdue(d.appendBegan):
		return "a write to the state directory does not finish: check the disk and the kernel log" + consequence
	}
	return ""
}

// firstStartAdvice names the setting with which an empty node would found a cluster.
func firstStartAdvice(d *desired) string {
	var quoted []string
	for _, name := range slices.Sorted(maps.Keys(d.peers)) {
		quoted = append(quoted, strconv.Quote(name))
	}
	return fmt.Sprintf("this node has an empty state directory and finds no cluster: "+
		"for a first start, set bootstrap = [%s] on each of these nodes; "+
		"to join an existing cluster, check that its members run at the addresses in peers", commas(quoted))
}

// bootstrapHint returns the advice to delete a bootstrap list that has served its purpose, or an
// empty string. A list with a single name is reported as a problem instead.
func bootstrapHint(s *node.Status, d *desired) string {
	if s.Membership.Version == 0 || len(d.bootstrap) < 2 {
		return ""
	}
	return "the first start is over: delete the bootstrap setting, because its nodes would found a second cluster " +
		"if all of them lost their state directories"
}
