package inspect

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
)

// incOf returns the incarnation of a node. A later process has a higher start.
func incOf(start int64) node.Incarnation { return node.Incarnation{Start: start, Random: 7} }

// reqOf returns the ID of a request of a process that started at time 1.
func reqOf(counter uint64) node.RequestID {
	return node.RequestID{Incarnation: incOf(1), Counter: counter}
}

func waits(who string, counter uint64, at node.Timestamp, since time.Duration) node.WaitReport {
	return node.WaitReport{Node: who, ID: reqOf(counter), Time: at, Since: node.Duration(since), Label: who, PID: 7}
}

// says is one node's report about the lock "L". The report is empty if l has no name.
type says struct {
	who  string
	inc  int64
	more bool
	last string // the last lock that the node's list covers
	l    node.LockReport
}

// answersOf converts reports to the answers of a cluster with the members a, b and c.
func answersOf(all ...says) *Reports {
	g := &Reports{Self: "a", Members: []string{"a", "b", "c"}, byNode: make(map[string]*Report)}
	for _, s := range all {
		v := &Report{Pages: 1, Complete: true, Node: s.who, Incarnation: incOf(max(1, s.inc)), Member: len(s.who) == 1, More: s.more}
		if s.l.Granted > 0 || s.l.State != 0 {
			s.l.Name = "L"
			v.List = append(v.List, s.l)
		}
		if s.last != "" {
			v.List = append(v.List, node.LockReport{Name: s.last})
		}
		g.byNode[s.who] = v
	}
	return g
}

// grants returns the report of a member that has granted a request and has queued others.
func grants(to node.WaitReport, queue ...node.WaitReport) node.LockReport {
	return node.LockReport{Grants: []node.GrantReport{{WaitReport: to}}, Granted: 1, Queue: queue, Queued: uint32(len(queue))}
}

// holds returns the report of a node that holds the lock.
func holds(l node.LockReport, counter uint64, remaining time.Duration, granting uint64) node.LockReport {
	l.State, l.ID, l.Lease, l.Rule, l.Remaining = node.StateHolding, reqOf(counter), 5, node.VoteTree, node.Duration(remaining)
	l.Granting, l.CallerCount = [2]uint64{granting}, 1
	l.Callers = []node.CallerReport{{Label: "own", Since: node.Duration(time.Minute)}}
	return l
}

// waitsHere returns the report of a node on which callers wait for the lock.
func waitsHere(l node.LockReport, counter uint64, callers int) node.LockReport {
	l.State, l.ID, l.CallerCount = node.StateWaiting, reqOf(counter), uint32(callers)
	for range min(callers, 2) {
		l.Callers = append(l.Callers, node.CallerReport{Label: "own"})
	}
	return l
}

// formatLock formats a merged lock on one line: the holder, its source and its grants, and then the
// waiters. The holder is in brackets if it is not known to hold the lock.
func formatLock(l status.Lock) string {
	var b strings.Builder
	var holders []string
	for _, h := range l.Holders {
		name, source := h.Node, "members"
		if !h.Holds {
			name = "(" + name + ")"
		}
		if h.Confirmed {
			source = "holder"
		}
		holders = append(holders, fmt.Sprintf("%s by %s of %s", name, source, strings.Join(h.Granted, "")))
	}
	b.WriteString(cmp.Or(strings.Join(holders, " and "), "nobody"))
	for _, w := range l.Waiters {
		fmt.Fprintf(&b, ", %d %s", w.Position, w.Node)
	}
	fmt.Fprintf(&b, "; %d wait", l.Waiting)
	return b.String()
}

// Nodes report at different times, so their reports can contradict each other.
func TestMergeOfReports(t *testing.T) {
	x1, y2, z3 := waits("x", 1, 10, time.Second), waits("y", 2, 20, 0), waits("z", 3, 30, 0)
	a1, b2 := waits("a", 1, 10, time.Second), waits("b", 2, 20, 0)
	restarted := waits("a", 1, 10, 0)
	restarted.ID.Incarnation = incOf(9)
	known := grants(x1)
	known.Grants[0].Holds = true
	long := grants(x1, y2)
	long.Queued = 40
	var none node.LockReport
	for _, c := range []struct {
		what string
		said []says
		want string
	}{
		{"nobody answers", nil, "nobody; 0 wait"},
		{"members know nothing", []says{{who: "a"}, {who: "b"}}, "nobody; 0 wait"},
		{"a majority granted a client", []says{{who: "a", l: grants(x1)}, {who: "b", l: grants(x1)}}, "x by members of ab; 0 wait"},
		{"one member granted it", []says{{who: "a", l: grants(x1)}, {who: "b"}}, "(x) by members of a; 0 wait"},
		{"one did, and has heard that it holds", []says{{who: "a", l: known}}, "x by members of a; 0 wait"},
		{"members granted two: the one with more grants is first", []says{{who: "a", l: grants(y2)}, {who: "b", l: grants(x1)}, {who: "c", l: grants(y2)}}, "y by members of ac, 1 x; 1 wait"},
		{"as many: the later grant is first", []says{{who: "a", l: grants(x1)}, {who: "b", l: grants(y2)}}, "(y) by members of b, 1 x; 1 wait"},
		{"one that is heard to hold is before more grants", []says{{who: "a", l: known}, {who: "b", l: grants(y2)}, {who: "c", l: grants(y2)}}, "x by members of a, 1 y; 1 wait"},
		{"its own word counts before the members'", []says{{who: "a", l: holds(grants(b2), 1, time.Second, 1)}, {who: "b", l: none}, {who: "c", l: grants(b2)}}, "a by holder of a; 0 wait"},
		{"its own grants are those that it counts", []says{{who: "a", l: holds(grants(a1), 1, time.Second, 5)}, {who: "b", l: grants(a1)}}, "a by holder of ac; 0 wait"},
		{"it answers, and makes no such request", []says{{who: "a", l: none}, {who: "b", l: grants(a1)}, {who: "c", l: grants(a1)}}, "nobody; 0 wait"},
		{"it makes a later one, and waits", []says{{who: "a", l: waitsHere(none, 9, 1)}, {who: "b", l: grants(a1)}}, "nobody, 1 a; 1 wait"},
		{"its deadline has passed", []says{{who: "a", l: holds(none, 1, 0, 3)}, {who: "b", l: grants(a1)}}, "nobody; 0 wait"},
		{"its process answered, but the request is of a later one", []says{{who: "a", l: none}, {who: "b", l: grants(restarted)}, {who: "c", l: grants(restarted)}}, "a by members of bc; 0 wait"},
		{"a later process answers, the request is of the former", []says{{who: "a", inc: 4}, {who: "b", l: grants(a1)}, {who: "c", l: grants(a1)}}, "nobody; 0 wait"},
		{"its list does not go as far as the lock", []says{{who: "a", more: true, last: "K"}, {who: "b", l: grants(a1)}, {who: "c", l: grants(a1)}}, "a by members of bc; 0 wait"},
		{"its list goes beyond the lock", []says{{who: "a", more: true, last: "M"}, {who: "b", l: grants(a1)}, {who: "c", l: grants(a1)}}, "nobody; 0 wait"},
		{"two say that they hold: the lock passed on between their answers", []says{{who: "a", l: holds(none, 1, time.Second, 1)}, {who: "b", l: holds(grants(b2), 2, time.Second, 6)}, {who: "c", l: grants(b2)}}, "b by holder of bc; 0 wait"},
		{"queues of several members, in the order of timestamps", []says{{who: "a", l: grants(x1, z3)}, {who: "b", l: grants(x1, y2, z3)}}, "x by members of ab, 1 y, 2 z; 2 wait"},
		{"a queue that was not listed to its end", []says{{who: "a", l: long}}, "(x) by members of a, 1 y; 40 wait"},
		{"callers of one node, more than it lists", []says{{who: "b", l: waitsHere(grants(x1), 2, 5)}, {who: "a", l: grants(x1, b2)}}, "x by members of ab, 1 b, 2 b; 5 wait"},
		{"a request that no member has reported yet stands last", []says{{who: "b", l: waitsHere(none, 2, 1)}, {who: "a", l: grants(x1, z3)}, {who: "c", l: grants(x1)}}, "x by members of ac, 1 z, 2 b; 2 wait"},
	} {
		if got := formatLock(answersOf(c.said...).Lock("L")); got != c.want {
			t.Errorf("%s: want %q, got %q", c.what, c.want, got)
		}
	}
}

// The details of a lease come from the holder's node if it answered, and from the members
// otherwise.
func TestMergeOfTheHoldersFacts(t *testing.T) {
	granted := grants(waits("b", 2, 20, time.Second))
	granted.HighWater, granted.HighWaterFromGrant = 40, true
	other := grants(waits("b", 2, 20, 3*time.Second))
	other.HighWater, other.HighWaterFromGrant = 41, true
	foreign := other
	foreign.HighWater, foreign.HighWaterFromGrant = 99, false // The mark belongs to another request.
	h := answersOf(says{who: "a", l: granted}, says{who: "c", l: other}).Lock("L").Holders[0]
	want := status.Holder{
		Host: "b", Node: "b", Label: "b", PID: 7, Since: status.Duration(3 * time.Second), RequestID: "b.1.7.2",
		Holds: true, Token: 41, Granted: []string{"a", "c"}, LeaseID: "b.1.7.2.0",
	}
	if fmt.Sprint(h) != fmt.Sprint(want) {
		t.Errorf("by members: want %+v, got %+v", want, h)
	}
	h = answersOf(says{who: "a", l: foreign}).Lock("L").Holders[0]
	if h.Token != 0 {
		t.Errorf("the token of an earlier request is taken for this one's: %+v", h)
	}
	own := holds(node.LockReport{}, 2, time.Second, 5)
	own.Token = 42
	h = answersOf(says{who: "a", l: granted}, says{who: "b", l: own}, says{who: "c", l: other}).Lock("L").Holders[0]
	want = status.Holder{
		Host: "b", Node: "b", Label: "own", Since: status.Duration(time.Minute), RequestID: "b.1.7.2",
		Holds: true, Token: 42, Granted: []string{"a", "c"}, LeaseID: "b.1.7.2.5", Confirmed: true, Remaining: status.Duration(time.Second), Rule: "tree",
	}
	if fmt.Sprint(h) != fmt.Sprint(want) {
		t.Errorf("by itself: want %+v, got %+v", want, h)
	}
}

// The list is sorted by name, and contains only locks that have a holder or a waiter.
func TestMergeOfLists(t *testing.T) {
	g := answersOf(says{who: "a", l: grants(waits("x", 1, 10, 0)), last: "zz"}, says{who: "b", l: grants(waits("c", 4, 5, 0))}, says{who: "c"})
	g.byNode["b"].List[0].Name = "B"
	g.byNode["c"].List = []node.LockReport{grants(waits("x", 9, 5, 0))}
	g.byNode["c"].List[0].Name = "C"
	var names []string
	for _, l := range g.Locks() {
		names = append(names, l.Name)
	}
	if got := strings.Join(names, " "); got != "C L" { // Node c has answered, and does not hold B.
		t.Errorf("got %q", got)
	}
}

// Readers and the callers of a semaphore are reported under several names.
func TestMergeOfReadersAndSlots(t *testing.T) {
	reader := func(who string, counter uint64) node.WaitReport {
		w := waits(who, counter, node.Timestamp(counter), 0)
		w.Shared = true
		return w
	}
	worker := func(who string, counter uint64) node.WaitReport {
		w := waits(who, counter, node.Timestamp(counter), 0)
		w.Limit = 3
		return w
	}
	as := func(role node.Role, number int, l node.LockReport) node.LockReport {
		l.Name = node.LockName{Lock: "L", Role: role, Number: number}.Encode()
		return l
	}
	lock := func(l node.LockReport) node.LockReport { return as(node.RoleLock, 0, l) }
	slot := func(number int, l node.LockReport) node.LockReport { return as(node.RoleSlot, number, l) }
	queue := func(l node.LockReport) node.LockReport { return as(node.RoleTurn, 0, l) }
	waited := func(w node.WaitReport, seconds node.Duration) node.WaitReport {
		w.Since = seconds * node.Second
		return w
	}
	writer, held := lock(grants(waits("w", 1, 5, 0))), slot(2, grants(worker("x", 1)))
	both := lock(grants(reader("x", 1)))
	both.Grants = append(both.Grants, node.GrantReport{WaitReport: reader("y", 3)})
	long := lock(grants(waits("x", 1, 1, 0)))
	long.Queued = 2
	ownReader := func(n int) node.LockReport {
		return as(node.RoleShare, n, waitsHere(node.LockReport{}, uint64(n+1), 1))
	}
	type lists = map[string][]node.LockReport
	for _, c := range []struct {
		what  string
		lists lists
		want  string
	}{
		{"two readers", lists{"a": {both}, "b": {both}}, "x by members of ab and y by members of ab; 0 wait"},
		{"a reader that one member keeps waiting", lists{"a": {both}, "b": {lock(grants(reader("x", 1), waits("z", 2, 2, 0), reader("y", 3)))}}, "x by members of ab, 1 z, 2 y; 2 wait"},
		{"a reader that its node no longer has", lists{"a": {lock(grants(reader("b", 5)))}, "b": {lock(waitsHere(node.LockReport{}, 4, 1))}}, "nobody, 1 b; 1 wait"},
		{"readers that only their own node lists", lists{"a": {long}, "b": {ownReader(1), ownReader(2)}}, "(x) by members of a, 1 b, 2 b; 2 wait"},
		{"attempts of a caller that is not in the queue", lists{"a": {slot(1, grants(worker("x", 1), worker("z", 3))), as(node.RoleSlot, 2, grants(worker("y", 2), worker("z", 4)))}}, "(x) by members of a and (y) by members of a, 1 z; 1 wait"},
		{"a writer with one grant while a slot is held", lists{"a": {held}, "b": {held}, "c": {writer}}, "x by members of ab, 1 w; 1 wait"},
		{"a slot with one grant while a writer holds", lists{"a": {writer}, "b": {writer}, "c": {held}}, "w by members of ab, 1 x; 1 wait"},
		{"a reader beside a slot", lists{"a": {lock(grants(reader("y", 2))), held}}, "(y) by members of a and (x) by members of a; 0 wait"},
		{
			"a writer between the callers of a semaphore",
			lists{"a": {
				lock(node.LockReport{Queued: 1, Queue: []node.WaitReport{waited(waits("w", 1, 5, 0), 2)}}),
				queue(grants(waited(worker("y", 2), 3), waited(worker("z", 6), 1))), held,
			}},
			"(x) by members of a, 1 y, 2 w, 3 z; 3 wait",
		},
		{"slots in the order of their numbers", lists{"a": {as(node.RoleSlot, 10, grants(worker("x", 1))), as(node.RoleSlot, 2, grants(worker("y", 2)))}}, "(y) by members of a and (x) by members of a; 0 wait"},
	} {
		all := answersOf()
		for name, list := range c.lists {
			all.Add(&node.Report{Node: name, Incarnation: incOf(1), List: list})
		}
		if locks := all.Locks(); len(locks) != 1 || locks[0].Name != "L" || formatLock(locks[0]) != c.want {
			t.Errorf("%s: want only L with %q, got %d locks and %q", c.what, c.want, len(locks), formatLock(all.Lock("L")))
		}
	}
}
