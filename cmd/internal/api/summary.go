package api

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// tally counts members by how the asked node sees them. Each is in one list, or up.
type tally struct {
	all, up  int
	others   int      // without the asked node, which may be a client
	down     []string // silent
	young    []string // may not grant yet
	settings []string // refused, because their settings differ
	left     []string // run, but are no longer members
	deaf     []string // besides: get no answer from the asked node
}

func tallyOf(members []Member) tally {
	t := tally{all: len(members), others: len(members)}
	for i := range members {
		m := &members[i]
		if m.Self {
			t.others--
		}
		if m.NoAnswerAt != "" {
			t.deaf = append(t.deaf, m.Name)
		}
		switch {
		case m.Left:
			t.left = append(t.left, m.Name)
		case m.Differs:
			t.settings = append(t.settings, m.Name)
		case m.State() == StateStarting:
			t.young = append(t.young, m.Name)
		case m.State() == StateUp:
			t.up++
		default:
			t.down = append(t.down, m.Name)
		}
	}
	return t
}

// on returns the members that are on one of some lists.
func (s *Snapshot) on(lists ...List) []Member {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool {
		return !slices.ContainsFunc(lists, func(l List) bool { return slices.Contains(l.Members, m.Name) })
	})
}

// counted returns the members of the lists in force, and the lists of which a lock may need a
// majority: those in force, and any other that one of these members still has.
func (s *Snapshot) counted() ([]Member, []List) {
	members := s.on(slices.DeleteFunc(slices.Clone(s.Lists.Lists), func(l List) bool { return !l.InForce })...)
	if len(members) == 0 {
		return s.Members, nil
	}
	return members, slices.DeleteFunc(slices.Clone(s.Lists.Lists), func(l List) bool {
		return !l.InForce && !slices.ContainsFunc(members, func(m Member) bool { return slices.Contains(l.Nodes, m.Name) })
	})
}

// spare is how many more members are up than a majority needs.
func (t *tally) spare() int { return t.up - (t.all/2 + 1) }

// summarize answers "is all well?": in one word, and in one sentence that says first what is wrong
// with the asked node itself, then who is missing, last what follows from it.
func (s *Snapshot) summarize() {
	if s.Alone {
		s.Health, s.Summary = HealthPassing, "This agent runs alone (--dev): its locks count on this machine only"
		return
	}
	members, lists := s.counted()
	t := tallyOf(members)
	var parts []string
	say := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	expiry := s.expiry()
	if expiry != "" {
		say("%s", expiry)
	}
	if len(t.deaf) > 0 {
		say("this agent cannot be reached by %s", list(t.deaf, "and"))
	}
	alone := t.others > 0 && len(t.down) == t.others
	switch {
	case alone && t.others < t.all:
		say("this agent reaches no other member")
	case alone:
		say("this agent reaches no member")
	case t.up == t.all:
		say("%s up", all(t.all, "is", "are"))
	case len(t.young) == t.all:
		say("%s just started", all(t.all, "has", "have"))
	default:
		say("%d members, %d up", t.all, t.up)
	}
	health, outlook := s.outlook(&t, lists)
	if alone || len(t.young) == t.all { // which is said
		t.down, t.young = nil, nil
	}
	for _, missing := range []struct {
		names     []string
		one, many string
	}{
		{t.down, "is down", "are down"},
		{t.young, "has just started", "have just started"},
		{t.settings, "has other settings than this agent", "have other settings than this agent"},
		{t.left, "has left", "have left"},
	} {
		if len(missing.names) > 0 {
			say("%s %s", list(missing.names, "and"), verb(len(missing.names), missing.one, missing.many))
		}
	}
	if outlook != "" {
		say("%s", outlook)
	}
	if (expiry != "" || s.Lists.Summary != "") && health == HealthPassing {
		health = HealthWarning
	}
	text := strings.Join(parts, "; ")
	s.Health, s.Summary = health, strings.ToUpper(text[:1])+text[1:] // no part that can be the first begins with a name
}

// expiry says that the certificate of the asked node expires soon, and others will refuse it.
func (s *Snapshot) expiry() string {
	const what, day = "the certificate of this agent ", 24 * time.Hour
	left := time.Until(s.Expires)
	switch {
	case s.Expires.IsZero(), left > ExpiresSoon:
		return ""
	case left <= 0:
		return what + "has expired"
	case left < 2*day:
		return what + fmt.Sprintf("expires in %d hours", left/time.Hour)
	}
	return what + fmt.Sprintf("expires in %d days", left/day)
}

// outlook says what follows for locks. When it names who is down, it takes them out of the tally.
func (s *Snapshot) outlook(t *tally, lists []List) (health, text string) {
	health, more := HealthWarning, " more"
	if t.up == t.all && len(t.deaf) == 0 {
		health, more = HealthPassing, ""
	}
	spare, soon := t.spare(), true
	if len(lists) > 1 {
		spare, soon = s.weakest(lists)
	}
	if len(t.deaf) > 0 {
		spare-- // for those, the asked node is down
	}
	switch {
	case s.Majority == 0 && !s.Obtainable: // it matters which members fail, and not how many
		return HealthCritical, "not every lock can be taken"
	case s.Majority == 0:
		return health, ""
	case len(lists) > 1 && !s.Obtainable && soon:
		return HealthWarning, inAMoment
	case len(lists) > 1 && !s.Obtainable:
		return HealthCritical, noLock + "a majority of each list is up"
	case len(lists) > 1 && spare <= 0: // it depends on which one
		return health, fmt.Sprintf("if one%s fails, locks may stop", more)
	case len(lists) <= 1 && (!s.Obtainable || t.spare() < 0):
		return t.until()
	case t.all == 1:
		return health, ""
	case spare <= 0:
		return health, fmt.Sprintf("if one%s fails, no lock can be taken", more)
	case spare == 1:
		return health, fmt.Sprintf("locks keep working even if one%s fails", more)
	}
	return health, fmt.Sprintf("locks keep working even if %d%s fail", spare, more)
}

// weakest returns how many members each of the lists can spare, and whether each has a majority once
// those that have just started grant.
func (s *Snapshot) weakest(lists []List) (spare int, soon bool) {
	spare, soon = len(s.Members), true
	for _, l := range lists {
		t := tallyOf(s.on(l))
		spare, soon = min(spare, t.spare()), soon && t.spare()+len(t.young) >= 0
	}
	return spare, soon
}

const (
	noLock    = "no lock can be taken here until "
	inAMoment = "locks can be taken in a moment"
)

// until says what has to happen before there are locks again.
func (t *tally) until() (health, text string) {
	down, missing := t.down, -t.spare()-len(t.young)
	switch {
	case missing <= 0:
		return HealthWarning, inAMoment
	case missing > len(down):
		return HealthCritical, noLock + "all have the same settings"
	case len(down) > mostNamed:
		return HealthCritical, noLock + fmt.Sprintf("%d of them %s up", missing, verb(missing, "is", "are"))
	}
	t.down = nil
	switch missing {
	case len(down):
		return HealthCritical, noLock + list(down, "and") + verb(missing, " is up", " are up")
	case 1:
		return HealthCritical, noLock + list(down, "or") + " is up"
	}
	return HealthCritical, noLock + fmt.Sprintf("%d of %s are up", missing, list(down, "and"))
}

// mostNamed is how many members a sentence names. Beyond, it counts them.
const mostNamed = 4

// list names members as a sentence does: a, b and c.
func list(names []string, last string) string {
	switch n := len(names); {
	case n > mostNamed:
		return fmt.Sprintf("%d members", n)
	case n == 1:
		return names[0]
	default:
		return strings.Join(names[:n-1], ", ") + " " + last + " " + names[n-1]
	}
}

// all begins a sentence about all members.
func all(count int, one, many string) string {
	switch count {
	case 1:
		return "the only member " + one
	case 2:
		return "both members " + many
	}
	return fmt.Sprintf("all %d members %s", count, many)
}

func verb(count int, one, many string) string {
	if count == 1 {
		return one
	}
	return many
}
