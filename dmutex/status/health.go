package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// Health rates a cluster in one word. The values are those that Consul's health checks use.
type Health string

// The ratings of a cluster.
const (
	// HealthPassing means that all members are up, and that locks, fencing tokens, values and jobs
	// work through the inspecting node.
	HealthPassing Health = "passing"
	// HealthWarning means that something is wrong, but locks can be acquired now or after a
	// startup wait.
	HealthWarning Health = "warning"
	// HealthCritical means that locks cannot be acquired through the inspecting node.
	HealthCritical Health = "critical"
)

// maxNames is the number of members that a summary names in one phrase. It counts larger groups.
const maxNames = 4

// noLockUntil is a phrase that several summaries share.
const noLockUntil = "no lock can be acquired here until "

// Assess computes Health and Summary from the other fields. The summary first names the problems in
// Diagnoses and those of the inspecting node, then the members that are missing, then the
// consequences, and finally the problems in Warnings.
func (c *Cluster) Assess() {
	var parts []string
	for _, diagnosis := range c.Diagnoses {
		problem, _, _ := strings.Cut(diagnosis, ": ")
		parts = append(parts, problem)
	}
	expiry := c.expiry()
	if expiry != "" && len(parts) == 0 {
		parts = append(parts, expiry)
	}
	health, locks := c.assessLocks()
	parts = append(parts, locks...)
	if c.Outage != "" {
		parts = append(parts, c.Outage)
	}
	for _, warning := range c.Warnings[:min(len(c.Warnings), maxNames)] {
		problem, _, _ := strings.Cut(warning, ": ")
		parts = append(parts, problem)
	}
	if more := len(c.Warnings) - maxNames; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more %s", more, plural(more, "warning", "warnings")))
	}
	troubled := expiry != "" || c.Outage != "" || len(c.Warnings) > 0
	if troubled && health == HealthPassing {
		health = HealthWarning
	}
	c.Health = health
	c.Summary = sentence(parts)
}

// assessLocks rates whether the inspecting node can acquire locks, and returns the reasons.
func (c *Cluster) assessLocks() (Health, []string) {
	switch m := &c.Membership; {
	case c.Refusal != "":
		return HealthCritical, []string{"this agent acquires no lock, because " + c.Refusal}
	case c.Standalone && c.Available:
		return HealthPassing, []string{"this agent runs alone (--dev): its locks are valid on this machine only"}
	case m.Role == RoleLearner && m.Version == 0:
		return HealthCritical, c.joining()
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
	if len(parts) > 0 && health == HealthPassing {
		health = HealthWarning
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
func (c *Cluster) joining() []string {
	parts := []string{"this agent has not joined a cluster yet"}
	var left Duration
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
func (c *Cluster) change() string {
	switch m := &c.Membership; {
	case m.Role == RoleLearner:
		return "this agent is not a voter yet"
	case m.Role != RoleVoter:
		return ""
	case len(m.Learners) > 0 || !slices.Equal(m.Voters, slices.Sorted(maps.Keys(c.Peers))):
		return "a change of the members is in progress"
	}
	return ""
}

// expiry returns a warning if the certificate of the inspecting node expires soon.
func (c *Cluster) expiry() string {
	const subject, day = "the certificate of this agent ", 24 * time.Hour
	left := time.Until(c.CertificateExpiry)
	switch {
	case c.CertificateExpiry.IsZero(), left > explain.ExpiryWarning:
		return ""
	case left <= 0:
		return subject + "has expired"
	case left < 2*day:
		return subject + fmt.Sprintf("expires in %d hours", left/time.Hour)
	}
	return subject + fmt.Sprintf("expires in %d days", left/day)
}

// outlook describes the consequence for locks. If its text names the members that are down, it
// removes them from the tally, so that the summary names them once.
func (c *Cluster) outlook(t *tally) (Health, string) {
	health := HealthWarning
	more := " more"
	if t.up == t.all && len(t.unreaching) == 0 {
		health = HealthPassing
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
func (c *Cluster) voters() []Member {
	if len(c.Membership.Voters) == 0 {
		return c.Members
	}
	return slices.DeleteFunc(slices.Clone(c.Members), func(m Member) bool {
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

	waits []Duration // the remaining startup wait of each member in starting

	unreaching []string // members that cannot reach the inspecting node, whatever their state
}

func tallyOf(members []Member) tally {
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
		case StateUp:
			t.up++
		case StateStarting:
			t.starting = append(t.starting, m.Name)
			t.waits = append(t.waits, m.StartupWait)
		case StateJoining:
			t.joining = append(t.joining, m.Name)
		case StateFailing:
			t.failing = append(t.failing, m.Name)
		case StateMismatch:
			t.mismatch = append(t.mismatch, m.Name)
		case StateLeft:
			t.left = append(t.left, m.Name)
		case StateRefused: // A diagnosis names the member.
		case StateDown, StateUnreachable:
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
			phrases = append(phrases, enumerate(names, "and")+" "+plural(len(names), one, many))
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
func (t *tally) recovery() (Health, string) {
	down := t.down
	needed := -t.spare() - len(t.starting)
	switch {
	case needed <= 0 && len(t.starting) > 0:
		return HealthWarning, t.afterStartup()
	case needed > len(down) && len(t.mismatch) > 0:
		return HealthCritical, noLockUntil + "the settings are compatible"
	case needed <= 0 || needed > len(down):
		return HealthCritical, "no lock can be acquired here"
	case len(down) > maxNames:
		return HealthCritical, noLockUntil + fmt.Sprintf("%d of them %s up", needed, plural(needed, "is", "are"))
	}
	t.down = nil
	switch needed {
	case len(down):
		return HealthCritical, noLockUntil + enumerate(down, "and") + plural(needed, " is up", " are up")
	case 1:
		return HealthCritical, noLockUntil + enumerate(down, "or") + " is up"
	}
	return HealthCritical, noLockUntil + fmt.Sprintf("%d of %s are up", needed, enumerate(down, "and"))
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
