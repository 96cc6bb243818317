package problem

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// maxNames is the number of members that a summary names in one phrase. It counts larger groups.
const maxNames = 4

// noLockUntil is a phrase that several summaries share.
const noLockUntil = "no lock can be acquired here until "

// cluster adds the steps of Assess to the result of an inspection.
type cluster struct{ *status.Cluster }

// Assess computes the health, the summary and the advice of c from its other fields. The summary
// first names the causes of missing members, then those members, then the consequences, and finally
// the other problems.
func Assess(c *status.Cluster) {
	health, locks := cluster{c}.assessLocks()
	warnings := texts(c, Warning)
	if more := len(warnings) - maxNames; more > 0 {
		noun := explain.Plural(more, "warning", "warnings")
		warnings = append(warnings[:maxNames], fmt.Sprintf("%d more %s", more, noun))
	}
	parts := slices.Concat(texts(c, Cause), locks, texts(c, Outage), warnings)
	if len(parts) > len(locks) && health == status.HealthPassing {
		health = status.HealthWarning
	}
	c.Health = health
	c.Summary = sentence(parts)
	c.Advice = append(actions(c), Notices(c)...)
}

// texts returns the texts of the problems of one class.
func texts(c *status.Cluster, class Class) (texts []string) {
	for _, p := range Select(c.Warnings, class) {
		texts = append(texts, p.Text)
	}
	return texts
}

// assessLocks rates whether the inspecting node can acquire locks, and returns the reasons.
func (c cluster) assessLocks() (status.Health, []string) {
	switch m := &c.Membership; {
	case texts(c.Cluster, Refusal) != nil:
		return status.HealthCritical, texts(c.Cluster, Refusal)[:1]
	case c.Standalone && c.Available:
		return status.HealthPassing, []string{"this agent runs alone (--dev): its locks are valid on this machine only"}
	case m.Role == status.RoleLearner && m.Configuration == 0:
		return status.HealthCritical, c.joining()
	}
	var parts []string
	t := tallyOf(c.voters())
	if change := c.change(); change != "" {
		parts = append(parts, change)
	}
	if len(t.unreaching) > 0 {
		parts = append(parts, "this agent cannot be reached by "+enumerate(t.unreaching, "and"))
	}
	overview, complete := t.overview()
	health, outlook := c.outlook(&t)
	if len(parts) > 0 && health == status.HealthPassing {
		health = status.HealthWarning
	}
	if complete {
		t.down = nil
		t.starting = nil
	}
	parts = append(append(parts, overview), t.absences()...)
	if outlook != "" {
		parts = append(parts, outlook)
	}
	return health, parts
}

// joining describes an agent that knows no cluster. A new cluster forms only after the startup wait
// of its last member.
func (c cluster) joining() []string {
	parts := []string{"this agent has not joined a cluster yet"}
	var left status.Duration
	for i := range c.Members {
		left = max(left, c.Members[i].StartupWait)
	}
	if left > 0 {
		parts = append(parts, fmt.Sprintf("the startup wait ends in %v", explain.WholeSeconds(time.Duration(left))))
	}
	return parts
}

// sentence joins the parts of a summary. It capitalizes the first part, which must therefore not
// begin with a member's name.
func sentence(parts []string) string {
	text := strings.Join(parts, "; ")
	return strings.ToUpper(text[:1]) + text[1:]
}

// change returns a phrase if the members are not yet those that the operator wants. The peers of a
// client may be out of date without harm.
func (c cluster) change() string {
	switch m := &c.Membership; {
	case m.Role == status.RoleLearner:
		return "this agent is not a voter yet"
	case m.Role != status.RoleVoter:
		return ""
	case len(m.Learners) > 0 || !slices.Equal(m.Voters, slices.Sorted(maps.Keys(c.Peers))):
		return "a change of the members is in progress"
	}
	return ""
}

// outlook describes the consequence for locks. If its text names the members that are down, it
// removes them from the tally, so that the summary names them once.
func (c cluster) outlook(t *tally) (status.Health, string) {
	health := status.HealthWarning
	more := " more"
	if t.up == t.all && len(t.unreaching) == 0 {
		health = status.HealthPassing
		more = ""
	}
	spare := t.spare()
	if len(t.unreaching) > 0 {
		spare-- // For the members that cannot reach it, the inspecting node is down.
	}
	switch {
	case !c.Available:
		return t.recovery()
	case t.all == 1:
		return health, ""
	case spare <= 0:
		return health, fmt.Sprintf("if one%s fails, no lock can be acquired", more)
	case spare == 1:
		return health, fmt.Sprintf("locks keep working even if one%s fails", more)
	}
	return health, fmt.Sprintf("locks keep working even if %d%s fail", spare, more)
}

// voters returns the members without those that only the previous configuration has.
func (c cluster) voters() []status.Member {
	if len(c.Membership.Voters) == 0 {
		return c.Members
	}
	return slices.DeleteFunc(slices.Clone(c.Members), func(m status.Member) bool {
		return !slices.Contains(c.Membership.Voters, m.Name)
	})
}

// tally groups members by their state.
type tally struct {
	all      int
	others   int // number of members without the inspecting node, which may be a client
	up       int
	down     []string // members that do not answer, whether or not other members reach them
	starting []string
	joining  []string
	failing  []string
	mismatch []string
	left     []string

	waits []status.Duration // the remaining startup wait of each member in starting

	unreaching []string // members that cannot reach the inspecting node, whatever their state
}

func tallyOf(members []status.Member) tally {
	t := tally{all: len(members), others: len(members)}
	for i := range members {
		m := &members[i]
		if m.Self {
			t.others--
		}
		if m.NoAnswerAt != "" {
			t.unreaching = append(t.unreaching, m.Name)
		}
		switch m.State {
		case status.StateUp:
			t.up++
		case status.StateStarting:
			t.starting = append(t.starting, m.Name)
			t.waits = append(t.waits, m.StartupWait)
		case status.StateJoining:
			t.joining = append(t.joining, m.Name)
		case status.StateFailing:
			t.failing = append(t.failing, m.Name)
		case status.StateMismatch:
			t.mismatch = append(t.mismatch, m.Name)
		case status.StateLeft:
			t.left = append(t.left, m.Name)
		case status.StateRefused: // A problem names the member.
		case status.StateDown, status.StateUnreachable:
			t.down = append(t.down, m.Name)
		}
	}
	return t
}

// spare returns the number of members that are up beyond a majority. It is negative if there is no
// majority.
func (t *tally) spare() int { return t.up - (t.all/2 + 1) }

// overview describes how many members are up. It reports complete if the text already accounts for
// all members that are down or starting.
func (t *tally) overview() (text string, complete bool) {
	isolated := t.others > 0 && len(t.down) == t.others
	switch {
	case isolated && t.others < t.all:
		return "this agent reaches no other member", true
	case isolated:
		return "this agent reaches no member", true
	case t.up == t.all:
		return allMembers(t.all, "is", "are") + " up", true
	case len(t.starting) == t.all:
		return allMembers(t.all, "has", "have") + " just started", true
	}
	return fmt.Sprintf("%d members, %d up", t.all, t.up), false
}

// absences returns one phrase for each group of members that cannot grant locks.
func (t *tally) absences() []string {
	var phrases []string
	add := func(names []string, one, many string) {
		if len(names) > 0 {
			phrases = append(phrases, enumerate(names, "and")+" "+explain.Plural(len(names), one, many))
		}
	}
	add(t.down, "is down", "are down")
	add(t.starting, "has just started", "have just started")
	add(t.joining, "waits to become a voter", "wait to become voters")
	add(t.failing, "cannot grant locks", "cannot grant locks")
	add(t.mismatch, "has other settings than this agent", "have other settings than this agent")
	add(t.left, "has left", "have left")
	return phrases
}

// recovery describes what has to happen before locks can be acquired again.
func (t *tally) recovery() (status.Health, string) {
	down := t.down
	needed := -t.spare() - len(t.starting)
	switch {
	case needed <= 0 && len(t.starting) > 0:
		return status.HealthWarning, t.afterStartup()
	case needed > len(down) && len(t.mismatch) > 0:
		return status.HealthCritical, noLockUntil + "the settings are compatible"
	case needed <= 0 || needed > len(down):
		return status.HealthCritical, "no lock can be acquired here"
	case len(down) > maxNames:
		verb := explain.Plural(needed, "is", "are")
		return status.HealthCritical, noLockUntil + fmt.Sprintf("%d of them %s up", needed, verb)
	}
	t.down = nil
	switch needed {
	case len(down):
		return status.HealthCritical, noLockUntil + enumerate(down, "and") + explain.Plural(needed, " is up", " are up")
	case 1:
		return status.HealthCritical, noLockUntil + enumerate(down, "or") + " is up"
	}
	return status.HealthCritical, noLockUntil + fmt.Sprintf("%d of %s are up", needed, enumerate(down, "and"))
}

// afterStartup describes when a majority of the members will have ended their startup wait.
func (t *tally) afterStartup() string {
	waits := slices.Sorted(slices.Values(t.waits))
	left := waits[max(0, -t.spare()-1)]
	if left == 0 {
		return "locks can be acquired after the startup wait"
	}
	return fmt.Sprintf("locks can be acquired in %v", explain.WholeSeconds(time.Duration(left)))
}

// enumerate formats names as "a, b and c" with the given conjunction.
func enumerate(names []string, conjunction string) string {
	switch n := len(names); {
	case n > maxNames:
		return fmt.Sprintf("%d members", n)
	case n == 1:
		return names[0]
	default:
		return strings.Join(names[:n-1], ", ") + " " + conjunction + " " + names[n-1]
	}
}

// allMembers returns the subject and the verb of a statement about all members.
func allMembers(count int, one, many string) string {
	switch count {
	case 1:
		return "the only member " + one
	case 2:
		return "both members " + many
	}
	return fmt.Sprintf("all %d members %s", count, many)
}
