package dmutex

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

// waitInBackground locks on a goroutine; the result comes on the channel.
func waitInBackground(t *testing.T, m *Mutex) <-chan *Lease {
	got := make(chan *Lease, 1)
	go func() { got <- mustLock(t, m) }()
	return got
}

func inspectLock(t *testing.T, n *Node, name string) LockInfo {
	t.Helper()
	info, err := n.InspectLock(context.Background(), name)
	if err != nil {
		t.Fatalf("%s: inspect %q: %v", n.Name(), name, err)
	}
	return info
}

// Holder and waiters are seen from each node, members and clients, whoever holds.
func TestInspectFromEachNode(t *testing.T) {
	for _, size := range []int{1, 3, 7} {
		for _, holder := range []string{"n01", "c1"} {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, size)
				w.startAll()
				defer w.close()
				w.client("c1")
				w.client("c2")
				lease := mustLock(t, w.nodes[holder].Mutex("L", WithLabel("backup"), WithPID(4711)))
				token, err := lease.Token(context.Background())
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				last := w.node(size)
				first := waitInBackground(t, last.Mutex("L", WithLabel("one")))
				time.Sleep(100 * time.Millisecond)
				second := waitInBackground(t, w.nodes["c2"].Mutex("L", WithPID(12)))
				time.Sleep(400 * time.Millisecond)
				for name, n := range w.nodes {
					began := time.Now()
					info := inspectLock(t, n, "L")
					if took := time.Since(began); took > 5*oneWay {
						t.Errorf("%s of %d: took %v, want 5 one-way delays at most", name, size, took)
					}
					checkHolder(t, name, info, lease, token)
					checkWaiters(t, name, info, last.Name())
				}
				mustUnlock(t, lease)
				mustUnlock(t, receive(t, first))
				mustUnlock(t, receive(t, second))
			})
		}
	}
}

func checkHolder(t *testing.T, from string, info LockInfo, lease *Lease, token uint64) {
	t.Helper()
	h := info.Holder
	if h == nil {
		t.Fatalf("from %s: want a holder, got %+v", from, info)
	}
	if h.Node != lease.node.Name() || !h.Holds || h.Label != "backup" || h.PID != 4711 || h.Token != token ||
		h.Rule != "tree" || h.KnownFrom != KnownFromHolder {
		t.Errorf("from %s: want %s with label, pid and token %d by the tree, got %+v", from, lease.node.Name(), token, h)
	}
	if left := lease.Remaining(); h.Remaining <= 0 || h.Remaining < left-time.Second/2 || h.Remaining > left+time.Second/2 {
		t.Errorf("from %s: remaining %v, the lease has %v", from, h.Remaining, left)
	}
	if h.Since < time.Second || h.Since > 3*time.Second || len(h.Granted) == 0 {
		t.Errorf("from %s: want a hold of 1 to 3 s by some grants, got %+v", from, h)
	}
	if !info.Obtainable || len(info.Missing)+len(info.Enough) > 0 || len(info.Path) == 0 {
		t.Errorf("from %s: want nobody missing, got %+v", from, info)
	}
}

func checkWaiters(t *testing.T, from string, info LockInfo, first string) {
	t.Helper()
	if len(info.Waiters) != 2 || info.Waiting != 2 {
		t.Fatalf("from %s: want 2 waiters, got %d: %+v", from, info.Waiting, info.Waiters)
	}
	one, two := info.Waiters[0], info.Waiters[1]
	if one.Node != first || one.Label != "one" || one.Position != 1 || two.Node != "c2" || two.PID != 12 || two.Position != 2 {
		t.Errorf("from %s: want %s, then c2 with pid 12, got %+v", from, first, info.Waiters)
	}
	if one.Since < 400*time.Millisecond || two.Since < 300*time.Millisecond || one.Since > 2*time.Second {
		t.Errorf("from %s: want waits of half a second, got %v and %v", from, one.Since, two.Since)
	}
}

// A list names all locks, page by page, and what the members say of themselves.
func TestInspectListsAllLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		c := w.client("c1")
		const locks = 600 // three pages
		for i := range locks {
			mustLock(t, w.node(1+i%3).Mutex("lock "+string(rune('a'+i/100))+time.Duration(i).String()))
		}
		for _, n := range []*Node{w.node(1), c} {
			info, err := n.Inspect(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			if len(info.Locks) != locks || info.Truncated || !info.Obtainable || info.Node != n.Name() {
				t.Errorf("from %s: want %d locks, got %d, truncated %v", n.Name(), locks, len(info.Locks), info.Truncated)
			}
			for i := range info.Locks {
				if h := info.Locks[i].Holder; h == nil || h.Node == "" || h.KnownFrom != KnownFromHolder || !info.Locks[i].Obtainable {
					t.Fatalf("from %s: want a holder that says so, got %+v", n.Name(), info.Locks[i])
				}
			}
			if len(info.Members) != 3 {
				t.Fatalf("want 3 members, got %+v", info.Members)
			}
			for _, m := range info.Members {
				if !m.Answered || !m.Up || m.Quarantined || m.Vote != "tree" || !m.FloorsKnown || m.Sessions != 4 || m.Version != Version() || m.Version == "" {
					t.Errorf("from %s: want a member that takes part and hears 4 nodes, got %+v", n.Name(), m)
				}
			}
		}
	})
}

// A member that was killed is named, and what would be enough. Below a majority the answer is
// an error as well: that nobody is known to hold does not mean that nobody does.
func TestInspectNamesTheMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		for i, dead := range []string{"n03", "n02"} {
			w.net.Isolate(dead, true)
			began := time.Now()
			info, err := w.node(1).InspectLock(t.Context(), "L")
			if tooFew, ok := errors.AsType[*NoQuorumError](err); ok != (i == 1) || ok && !slices.Equal(tooFew.Missing, info.Missing) {
				t.Errorf("%d of 3 are gone: error %v", i+1, err)
			}
			if _, all := w.node(1).Inspect(t.Context()); errors.Is(all, ErrNoQuorum) != (i == 1) {
				t.Errorf("%d of 3 are gone: of all locks, error %v", i+1, all)
			}
			if took := time.Since(began); took > maxInspect {
				t.Errorf("took %v, want %v at most", took, maxInspect)
			}
			if len(info.Missing) != i+1 || !slices.Contains(info.Missing, dead) || info.Obtainable != (i == 0) {
				t.Errorf("%s is gone: want it missing, got %+v", dead, info)
			}
			if i == 1 && !slices.Equal(info.Enough, []string{"n02"}) {
				t.Errorf("want n02 to be enough, got %v", info.Enough)
			}
		}
	})
}

// What was measured of a member, and what it said, is not shown once it is silent.
func TestInspectShowsNothingOldOfTheMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		look := func(name string) MemberInfo {
			info, err := w.node(1).Inspect(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return info.Members[slices.IndexFunc(info.Members, func(m MemberInfo) bool { return m.Name == name })]
		}
		mustUnlock(t, mustLock(t, w.node(1).Mutex("L")))
		if m := look("n02"); !m.Up || m.RTT == 0 || m.Vote == "" || m.Session == 0 {
			t.Errorf("want all that is known of a member that answers, got %+v", m)
		}
		w.net.Isolate("n02", true)
		time.Sleep(lanTTL)
		if m := look("n02"); m.Up || m.RTT != 0 || m.Vote != "" || m.Session != 0 || m.Started.IsZero() {
			t.Errorf("want nothing old of a silent member but when it was started, got %+v", m)
		}
		if m := look("n03"); !m.Up || m.RTT == 0 || m.Vote == "" || m.Session == 0 {
			t.Errorf("want all that is known of the other one, got %+v", m)
		}
	})
}

// Who has no time left asks nobody.
func TestInspectAfterTheEndOfItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1).startAll()
		defer w.close()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 32 {
			if _, err := w.node(1).InspectLock(ctx, "L"); !errors.Is(err, context.Canceled) {
				t.Fatalf("want that the context has ended, got %v", err)
			}
		}
	})
}

// It works with a node that serves only its own process.
func TestInspectStandalone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		n := w.start("n01", func(c *Config) { c.Standalone = true })
		defer w.close()
		lease := mustLock(t, n.Mutex("L", WithLabel("x")))
		if info := inspectLock(t, n, "L"); info.Holder == nil || info.Holder.Label != "x" || !info.Obtainable {
			t.Errorf("want the holder, got %+v", info)
		}
		if _, err := n.ForceUnlock(context.Background(), "L", "me"); err != nil {
			t.Fatal(err)
		}
		var lost *LostError
		if err := lease.Unlock(); !errors.As(err, &lost) || lost.Reason != LossForced || lost.By != "me" {
			t.Errorf("want it lost by force, got %v", err)
		}
		if _, err := n.InspectLock(context.Background(), ""); !errors.Is(err, ErrInvalidName) {
			t.Errorf("want ErrInvalidName, got %v", err)
		}
	})
}

// A flood of asks by one node does not keep others from an answer, and the one that
// floods gets the members' pace only.
func TestInspectFloodIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		answers := 0
		w.tap.watch(func(m *node.Message) {
			if m.Type == node.MsgInspection && m.To == "n01" {
				answers++
			}
		})
		for range 400 {
			w.node(1).step(func(core *node.Node, now node.Instant) { core.Inspect(now, "n02", 1<<40, "", "") })
		}
		time.Sleep(4 * oneWay)
		w.tap.watch(nil)
		if answers < 20 || answers > 40 {
			t.Errorf("%d of 400 asks were answered, want some 32", answers)
		}
		if info, err := w.node(3).Inspect(context.Background()); err != nil || !info.Members[1].Answered {
			t.Errorf("want n02 to answer n03, got %+v, %v", info, err)
		}
	})
}

func FuzzParseHold(f *testing.F) {
	f.Add("1.2.3.4")
	f.Add("a.2.3.4") // the id of a request
	f.Add("x...")
	f.Add("node.1.2.3.4")
	f.Add("10.0.0.1:7946.18c3f0a1b2c3d4e5.ffffffffffffffff.1f.0")
	f.Add(".0.0.0.0")
	f.Fuzz(func(t *testing.T, s string) {
		h, err := parseHold(s)
		if err != nil {
			return
		}
		if again, err := parseHold(h.String()); err != nil || again != h {
			t.Errorf("%q became %v, %v", s, again, err)
		}
	})
}

// incOf is the incarnation of a node in these tests; a later process has a higher start.
func incOf(start int64) node.Incarnation { return node.Incarnation{Start: start, Random: 7} }

// reqOf is a request of a process that started at 1, waits is what a member says of it.
func reqOf(counter uint64) node.RequestID {
	return node.RequestID{Incarnation: incOf(1), Counter: counter}
}

func waits(who string, counter uint64, at node.Timestamp, since time.Duration) node.WaitReport {
	return node.WaitReport{Node: who, ID: reqOf(counter), Time: at, Since: node.Duration(since), Label: who, PID: 7}
}

// says is what one node answers of the lock "L"; nothing when l has no name.
type says struct {
	who  string
	inc  int64
	more bool
	last string // another lock, to which its list goes
	l    node.LockReport
}

// answersOf is an answer of each of says, in a cluster of members a, b and c.
func answersOf(all ...says) *answers {
	g := &answers{lock: "L", self: "a", members: []string{"a", "b", "c"}, by: make(map[string]*answer)}
	for _, s := range all {
		v := &answer{pages: 1, done: true, report: node.Report{Node: s.who, Incarnation: incOf(max(1, s.inc)), Member: len(s.who) == 1, More: s.more}}
		if s.l.Granted.Node != "" || s.l.State != 0 {
			s.l.Name = "L"
			v.report.List = append(v.report.List, s.l)
		}
		if s.last != "" {
			v.report.List = append(v.report.List, node.LockReport{Name: s.last})
		}
		g.by[s.who] = v
	}
	return g
}

// grants is a member's word that it has granted, and who waits there.
func grants(to node.WaitReport, queue ...node.WaitReport) node.LockReport {
	return node.LockReport{Granted: to, Queue: queue, Queued: uint32(len(queue))}
}

// holds is a holder's own word.
func holds(l node.LockReport, counter uint64, remaining time.Duration, granting uint64) node.LockReport {
	l.State, l.ID, l.Lease, l.Rule, l.Remaining = node.StateHolding, reqOf(counter), 5, node.VoteTree, node.Duration(remaining)
	l.Granting, l.CallerCount = [2]uint64{granting}, 1
	l.Callers = []node.CallerReport{{Label: "own", Since: node.Duration(time.Minute)}}
	return l
}

// waitsHere is a waiting node's own word, with so many callers.
func waitsHere(l node.LockReport, counter uint64, callers int) node.LockReport {
	l.State, l.ID, l.CallerCount = node.StateWaiting, reqOf(counter), uint32(callers)
	for range min(callers, 2) {
		l.Callers = append(l.Callers, node.CallerReport{Label: "own"})
	}
	return l
}

// tellLock writes what was merged in one line: the holder, in brackets when it is not known
// to hold, by whose word, with what grants; then the waiters.
func tellLock(l LockInfo) string {
	var b strings.Builder
	switch h := l.Holder; {
	case h == nil:
		b.WriteString("nobody")
	case h.Holds:
		fmt.Fprintf(&b, "%s by %s of %s", h.Node, h.KnownFrom, strings.Join(h.Granted, ""))
	default:
		fmt.Fprintf(&b, "(%s) by %s of %s", h.Node, h.KnownFrom, strings.Join(h.Granted, ""))
	}
	for _, w := range l.Waiters {
		fmt.Fprintf(&b, ", %d %s", w.Position, w.Node)
		if w.Local {
			b.WriteString(" local")
		}
	}
	fmt.Fprintf(&b, "; %d wait", l.Waiting)
	return b.String()
}

// What nodes say one after the other need not fit together: each case is such a set of
// answers, and what is made of it.
func TestMergeOfReports(t *testing.T) {
	x1, y2, z3 := waits("x", 1, 10, time.Second), waits("y", 2, 20, 0), waits("z", 3, 30, 0)
	a1, b2 := waits("a", 1, 10, time.Second), waits("b", 2, 20, 0)
	restarted := waits("a", 1, 10, 0)
	restarted.ID.Incarnation = incOf(9)
	known := grants(x1)
	known.GrantedHolds = true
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
		{"callers of one node, more than it lists", []says{{who: "b", l: waitsHere(grants(x1), 2, 5)}, {who: "a", l: grants(x1, b2)}}, "x by members of ab, 1 b, 2 b local; 5 wait"},
		{"a request that no member has reported yet stands last", []says{{who: "b", l: waitsHere(none, 2, 1)}, {who: "a", l: grants(x1, z3)}, {who: "c", l: grants(x1)}}, "x by members of ac, 1 z, 2 b; 2 wait"},
	} {
		if got := tellLock(mergeLock(answersOf(c.said...), "L")); got != c.want {
			t.Errorf("%s: want %q, got %q", c.what, c.want, got)
		}
	}
}

// Facts of the holder are from its own node where it answered, else from members.
func TestMergeOfTheHoldersFacts(t *testing.T) {
	granted := grants(waits("b", 2, 20, time.Second))
	granted.HighWater, granted.HighWaterFromGrant = 40, true
	other := grants(waits("b", 2, 20, 3*time.Second))
	other.HighWater, other.HighWaterFromGrant = 41, true
	foreign := other
	foreign.HighWater, foreign.HighWaterFromGrant = 99, false // taken from another request
	h := mergeLock(answersOf(says{who: "a", l: granted}, says{who: "c", l: other}), "L").Holder
	want := Holder{
		Node: "b", Holds: true, Label: "b", PID: 7, Since: 3 * time.Second, Token: 41, Granted: []string{"a", "c"},
		KnownFrom: KnownFromMembers, ID: "b.1.7.2", Hold: "b.1.7.2.0",
	}
	if fmt.Sprint(*h) != fmt.Sprint(want) {
		t.Errorf("by members: want %+v, got %+v", want, *h)
	}
	h = mergeLock(answersOf(says{who: "a", l: foreign}), "L").Holder
	if h.Token != 0 {
		t.Errorf("the token of an earlier request is taken for this one's: %+v", *h)
	}
	own := holds(node.LockReport{}, 2, time.Second, 5)
	own.Token = 42
	h = mergeLock(answersOf(says{who: "a", l: granted}, says{who: "b", l: own}, says{who: "c", l: other}), "L").Holder
	want = Holder{
		Node: "b", Holds: true, Label: "own", Since: time.Minute, Remaining: time.Second, Token: 42, Rule: "tree",
		Granted: []string{"a", "c"}, KnownFrom: KnownFromHolder, ID: "b.1.7.2", Hold: "b.1.7.2.5",
	}
	if fmt.Sprint(*h) != fmt.Sprint(want) {
		t.Errorf("by itself: want %+v, got %+v", want, *h)
	}
}

// A list has the locks that somebody holds or waits for, by name, and no others.
func TestMergeOfLists(t *testing.T) {
	g := answersOf(says{who: "a", l: grants(waits("x", 1, 10, 0)), last: "zz"}, says{who: "b", l: grants(waits("c", 4, 5, 0))}, says{who: "c"})
	g.by["b"].report.List[0].Name = "B"
	g.by["c"].report.List = []node.LockReport{{Name: "C", Granted: waits("x", 9, 5, 0)}}
	var names []string
	for _, l := range mergeAll(g) {
		names = append(names, l.Name)
	}
	if got := strings.Join(names, " "); got != "C L" { // c has answered, and does not have B
		t.Errorf("got %q", got)
	}
}
