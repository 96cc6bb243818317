package dmutex

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// change puts into words what a core knows of lists; testdata/changes has them step by step. Lists have
// no order: the first node with a new list looks like one with a typing error, and like the last one
// with an old list. So while members disagree, advice says what the difference is and lets people choose.
type change struct{ node.Status }

func (c change) status() status.Lists {
	var s status.Lists
	if len(c.Lists) == 0 {
		return s
	}
	base := c.base()
	var inForce []node.ListStatus
	for _, l := range c.Lists {
		counts := sameList(l, base) || overlap(l.NamedBy, base.Members)
		s.Lists = append(s.Lists, status.List{Members: slices.Clone(l.Members), Own: l.Own, InForce: counts, Nodes: l.OwnOf})
		if counts {
			inForce = append(inForce, l)
		}
	}
	s.InForce = len(inForce)
	facts := strings.Join(c.facts(base), "; ")
	if s.InForce > 1 {
		s.Summary = fmt.Sprintf("%d lists in force: %s", s.InForce, cmp.Or(facts, "all members that answer have the new one"))
		goal := newest(inForce, base)
		if overlap(c.left(), c.self()) && len(base.OwnOf) > 0 { // it was restarted off its former list, so its own is the newer one
			goal = base
		}
		s.Advice = c.duringChange(goal, inForce)
		return s
	}
	if facts == "" && !base.Own {
		facts = "this node was given another one"
	}
	if facts != "" {
		s.Summary = "1 list in force: " + facts
	}
	s.Advice = c.underOneList(base)
	return s
}

// base returns the list that others are compared with: the own one, until it has lost its majority to a newer one.
func (c change) base() node.ListStatus {
	i := slices.IndexFunc(c.Lists, func(l node.ListStatus) bool { return l.Own })
	if i < 0 { // a client has forgotten it
		return newest(c.Lists, c.Lists[0])
	}
	own := c.Lists[i]
	if len(own.OwnOf) > 0 && isMajority(without(own.Members, slices.Concat(c.lacking(own), c.left())), own) {
		return own
	}
	return newest(c.Lists, own)
}

// newest guesses which list all are to have: of those that a member has, the one heard of last.
func newest(lists []node.ListStatus, otherwise node.ListStatus) node.ListStatus {
	for _, l := range slices.Backward(lists) {
		if !l.Old && len(l.OwnOf) > 0 {
			return l
		}
	}
	return otherwise
}

// facts say who does not have the base.
func (c change) facts(base node.ListStatus) []string {
	var facts []string
	for _, l := range c.Lists {
		switch {
		case len(l.OwnOf) == 0, sameList(l, base):
		case l.Old, l.Own && c.self() != nil:
			facts = append(facts, subject(l.OwnOf, "still has", "still have")+" the old one")
		default:
			facts = append(facts, subject(l.OwnOf, "has", "have")+" another one ("+difference(base.Members, l.Members)+")")
		}
	}
	if left := among(base.Members, c.left()); len(left) > 0 {
		facts = append(facts, subject(left, "has", "have")+" left")
	}
	return facts
}

// underOneList says what to do while only l is in force.
func (c change) underOneList(l node.ListStatus) string {
	silent, left := among(l.Members, c.silent()), among(l.Members, c.left())
	heard := c.peers(func(p node.PeerStatus) bool { return !p.Incarnation.IsZero() })
	switch {
	case len(left) > 0:
		return fmt.Sprintf("take %[1]s off the peers of the others, or restart %[1]s with the same peers as they have", commas(left))
	case c.HasQuorum || isMajority(without(l.Members, silent), l):
	case !overlap(silent, heard) || len(l.OwnOf) == 0: // a first start, or a client that reaches nobody
		return "waiting for " + commas(silent) + " to answer"
	default:
		return c.unreachable(l)
	}
	switch leavers := c.lacking(l); {
	case len(leavers) > 0 && c.self() != nil: // to a client, those that have just come look the same
		return subject(leavers, "is not a member: stop it, unless it is to join", "are not members: stop them, unless they are to join")
	case !l.Own:
		return "set this node's peers to " + commas(l.Members) + ", unless the members are about to change"
	}
	return ""
}

// duringChange says what to do until only the goal is in force.
func (c change) duringChange(goal node.ListStatus, inForce []node.ListStatus) string {
	var from node.ListStatus
	var step string
	for _, l := range inForce {
		if sameList(l, goal) {
			continue
		}
		next, ends := c.toEnd(l, goal)
		if !ends {
			return c.unreachable(l)
		}
		if step = cmp.Or(step, next); len(l.OwnOf) >= len(from.OwnOf) {
			from = l
		}
	}
	absent, left := without(among(goal.Members, c.silent()), from.Members), among(goal.Members, c.left())
	switch behind := among(goal.Members, c.lacking(goal)); {
	case len(absent) > 0:
		step = "start " + commas(absent) + " with them"
	case step != "":
	case len(left) > 0: // no reload makes a member
		step = "restart " + commas(left) + " with them"
	case len(behind) > 0:
		step = "give them to " + commas(behind) + ", then reload"
	default:
		return "wait, and stop nobody yet: the old list ends by itself"
	}
	back, _ := c.toEnd(goal, from)
	if back == "" || back == step || !overlap(from.Members, goal.NamedBy) { // else locks need those that have the goal
		back = "correct them"
	}
	return fmt.Sprintf("if the peers of %s are right (%s), %s; if not, %s", commas(goal.OwnOf), difference(from.Members, goal.Members), step, back)
}

// toEnd says what else it takes for l to end once the members of the goal have that (R40), and whether
// those that answer can do it.
func (c change) toEnd(l, goal node.ListStatus) (step string, ends bool) {
	rest := without(l.Members, without(goal.Members, c.silent()))
	leavers := without(rest, slices.Concat(c.silent(), c.left()))
	switch tooMany := len(rest) - len(l.Members)/2; {
	case !isMajority(without(l.Members, c.silent()), l):
		return "", false
	case tooMany <= 0:
	case tooMany <= len(among(rest, goal.Members)):
		return "bring back " + commas(among(rest, goal.Members)), true
	case tooMany <= len(leavers): // restarting them all off the list would end it, too, but stop the locks
		between := slices.Sorted(slices.Values(slices.Concat(goal.Members, leavers[:tooMany])))
		return "stop nobody yet: too many leave at once, so first set the peers to " + commas(between) + " on each of these", true
	case overlap(rest, c.silent()):
		return "", false
	case len(leavers) > 0:
		return "restart " + commas(leavers) + " with the peers " + commas(goal.Members), true
	}
	return "", true
}

// unreachable returns the advice for a list whose majority does not answer. A node cannot
// distinguish dead members from partitioned ones, and disaster recovery during a partition creates
// a second cluster. The advice therefore never suggests recovery.
func (c change) unreachable(l node.ListStatus) string {
	return fmt.Sprintf("too few of the members %s answer: check the agents on %s and the network to them; "+
		"they may be partitioned from this node and still grant locks", commas(l.Members), commas(among(l.Members, c.silent())))
}

// lacking returns the members whose own list is not l, sorted.
func (c change) lacking(l node.ListStatus) []string {
	var names []string
	for _, other := range c.Lists {
		if !sameList(other, l) {
			names = append(names, other.OwnOf...)
		}
	}
	slices.Sort(names)
	return names
}

func (c change) silent() []string {
	return c.peers(func(p node.PeerStatus) bool { return !p.Up && !p.Starting && !p.Self && !p.Client && !p.Mismatch })
}

// self returns the name of this node if it is on a list.
func (c change) self() []string { return c.peers(func(p node.PeerStatus) bool { return p.Self }) }

// left returns those that run with peers that leave them out.
func (c change) left() []string { return c.peers(func(p node.PeerStatus) bool { return p.Client }) }

func (c change) peers(which func(node.PeerStatus) bool) []string {
	var names []string
	for _, p := range c.Peers {
		if which(p) {
			names = append(names, p.Name)
		}
	}
	return names
}

func sameList(a, b node.ListStatus) bool { return slices.Equal(a.Members, b.Members) }

func isMajority(names []string, of node.ListStatus) bool { return 2*len(names) > len(of.Members) }

func commas(names []string) string { return strings.Join(names, ", ") }

// difference says how a list differs from another one.
func difference(from, to []string) string {
	var parts []string
	if more := without(to, from); len(more) > 0 {
		parts = append(parts, "with "+commas(more))
	}
	if fewer := without(from, to); len(fewer) > 0 {
		parts = append(parts, "without "+commas(fewer))
	}
	return commas(parts)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

func among(names, others []string) []string { return without(names, without(names, others)) }

func overlap(names, others []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(others, name) })
}
