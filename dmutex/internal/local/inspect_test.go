package local_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/local"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// Members and clients all see the same holder and waiters.
func TestInspectFromEachNode(t *testing.T) {
	for _, size := range []int{1, 3, 7} {
		for _, holder := range []string{"n01", "c1"} {
			synctest.Test(t, func(t *testing.T) {
				cl := rig.New(t, rig.Options{Members: size})
				cl.StartAll()
				defer cl.Close()
				cl.Client("c1")
				cl.Client("c2")
				lease := rig.MustLock(t, cl.Hosts.Node(holder).Mutex("L", dmutex.WithLabel("backup"), withPID(4711)))
				token, err := lease.Token(context.Background())
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				last := cl.Node(size)
				if last.Name() == holder { // Its waiter would be listed after that of another node.
					last = cl.Hosts.Node("c1")
				}
				first := waitInBackground(t, last.Mutex("L", dmutex.WithLabel("one")))
				time.Sleep(100 * time.Millisecond)
				second := waitInBackground(t, cl.Hosts.Node("c2").Mutex("L", withPID(12)))
				time.Sleep(400 * time.Millisecond)
				for name, n := range cl.Hosts.Running() {
					began := time.Now()
					info := rig.InspectLock(t, n, "L")
					if took := time.Since(began); took > 5*rig.OneWay {
						t.Errorf("%s of %d: took %v, want 5 one-way delays at most", name, size, took)
					}
					checkHolder(t, name, info, lease, token)
					checkWaiters(t, name, info, last.Name())
				}
				rig.MustUnlock(t, lease)
				rig.MustUnlock(t, testutil.Receive(t, first))
				rig.MustUnlock(t, testutil.Receive(t, second))
			})
		}
	}
}

func checkHolder(t *testing.T, from string, info status.Lock, lease *dmutex.Lease, token uint64) {
	t.Helper()
	if len(info.Holders) != 1 {
		t.Fatalf("from %s: want a holder, got %+v", from, info)
	}
	h := info.Holders[0]
	if h.Node != rig.NodeOf(lease) || !h.Holds || h.Label != "backup" || h.PID != 4711 || h.Token != token ||
		h.Rule != "tree" || !h.Confirmed {
		t.Errorf("from %s: want %s with label, pid and token %d by the tree, got %+v", from, rig.NodeOf(lease), token, h)
	}
	if left := lease.Remaining(); h.Remaining <= 0 || time.Duration(h.Remaining) < left-time.Second/2 || time.Duration(h.Remaining) > left+time.Second/2 {
		t.Errorf("from %s: remaining %v, the lease has %v", from, h.Remaining, left)
	}
	if time.Duration(h.Since) < time.Second || time.Duration(h.Since) > 3*time.Second || len(h.Granted) == 0 {
		t.Errorf("from %s: want a lease that is 1 to 3 seconds old and has grants, got %+v", from, h)
	}
	if !info.Available || len(info.Missing)+len(info.Needed) > 0 || len(info.Quorum) == 0 {
		t.Errorf("from %s: want nobody missing, got %+v", from, info)
	}
}

func checkWaiters(t *testing.T, from string, info status.Lock, first string) {
	t.Helper()
	if len(info.Waiters) != 2 || info.Waiting != 2 {
		t.Fatalf("from %s: want 2 waiters, got %d: %+v", from, info.Waiting, info.Waiters)
	}
	one, two := info.Waiters[0], info.Waiters[1]
	if one.Node != first || one.Label != "one" || one.Position != 1 || two.Node != "c2" || two.PID != 12 || two.Position != 2 {
		t.Errorf("from %s: want %s, then c2 with pid 12, got %+v", from, first, info.Waiters)
	}
	if time.Duration(one.Since) < 400*time.Millisecond || time.Duration(two.Since) < 300*time.Millisecond || time.Duration(one.Since) > 2*time.Second {
		t.Errorf("from %s: want waits of half a second, got %v and %v", from, one.Since, two.Since)
	}
}

// The list spans several pages, and includes the members' own reports.
func TestInspectListsAllLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		c := cl.Client("c1")
		const locks = 600 // This fills three pages.
		for i := range locks {
			rig.MustLock(t, cl.Node(1+i%3).Mutex("lock "+string(rune('a'+i/100))+time.Duration(i).String()))
		}
		for _, n := range []*dmutex.Node{c, cl.Node(1)} { // The client has a session only while it is awake.
			info, err := n.Inspect(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			if len(info.Locks) != locks || info.Truncated || !info.Available || info.Name != n.Name() {
				t.Errorf("from %s: want %d locks, got %d, truncated %v", n.Name(), locks, len(info.Locks), info.Truncated)
			}
			for i := range info.Locks {
				if h := info.Locks[i].Holders; len(h) != 1 || h[0].Node == "" || !h[0].Confirmed || !info.Locks[i].Available {
					t.Fatalf("from %s: want a confirmed holder, got %+v", n.Name(), info.Locks[i])
				}
			}
			if len(info.Members) != 3 {
				t.Fatalf("want 3 members, got %+v", info.Members)
			}
			for _, m := range info.Members {
				if m.Start == "" || m.State != status.StateUp || m.Version != dmutex.Version() || m.Version == "" {
					t.Errorf("from %s: want an active member with 4 sessions, got %+v", n.Name(), m)
				}
			}
		}
	})
}

// Without a majority, Inspect also returns an error, because a lock may have a holder that the
// remaining members do not know.
func TestInspectNamesTheMissingMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		for i, dead := range []string{"n03", "n02"} {
			cl.Net.SetOffline(dead, true)
			began := time.Now()
			info, err := cl.Node(1).Mutex("L").Inspect(t.Context())
			if tooFew, ok := errors.AsType[*dmutex.Error](err); ok != (i == 1) || ok && !slices.Equal(tooFew.Missing, info.Missing) {
				t.Errorf("%d of 3 are down: InspectLock returned %v", i+1, err)
			}
			if _, all := cl.Node(1).Inspect(t.Context()); errors.Is(all, dmutex.ErrNoQuorum) != (i == 1) {
				t.Errorf("%d of 3 are down: Inspect returned %v", i+1, all)
			}
			if took := time.Since(began); took > local.MaxInspectTime {
				t.Errorf("took %v, want %v at most", took, local.MaxInspectTime)
			}
			if len(info.Missing) != i+1 || !slices.Contains(info.Missing, dead) || info.Available != (i == 0) {
				t.Errorf("%s is down: want it reported as missing, got %+v", dead, info)
			}
			if i == 1 && !slices.Equal(info.Needed, []string{"n02"}) {
				t.Errorf("want n02 to be enough, got %v", info.Needed)
			}
		}
	})
}

func TestInspectOmitsStaleDataOfSilentMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		look := func(name string) status.Member {
			info, err := cl.Node(1).Inspect(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return info.Members[slices.IndexFunc(info.Members, func(m status.Member) bool { return m.Name == name })]
		}
		rig.MustUnlock(t, rig.MustLock(t, cl.Node(1).Mutex("L")))
		if m := look("n02"); m.State != status.StateUp || m.RTT == 0 {
			t.Errorf("want all fields of a member that answers, got %+v", m)
		}
		cl.Net.SetOffline("n02", true)
		time.Sleep(rig.TestTTL)
		if m := look("n02"); m.Responds() || m.RTT != 0 || m.Started.IsZero() {
			t.Errorf("want only the start time of a silent member, got %+v", m)
		}
		if m := look("n03"); m.State != status.StateUp || m.RTT == 0 {
			t.Errorf("want all fields of the other member, got %+v", m)
		}
	})
}

func TestInspectWithACanceledContextFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 1}).StartAll()
		defer cl.Close()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 32 {
			if _, err := cl.Node(1).Mutex("L").Inspect(ctx); !errors.Is(err, context.Canceled) {
				t.Fatalf("want context.Canceled, got %v", err)
			}
		}
	})
}

func TestInspectStandalone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 1, NoStateDirs: true})
		n := cl.Start("n01", func(c *dmutex.Config) { c.Role = dmutex.RoleStandalone })
		defer cl.Close()
		lease := rig.MustLock(t, n.Mutex("L", dmutex.WithLabel("x")))
		if info := rig.InspectLock(t, n, "L"); len(info.Holders) != 1 || info.Holders[0].Label != "x" || !info.Available {
			t.Errorf("want the holder, got %+v", info)
		}
		if err := n.Mutex("L").ForceUnlock(context.Background(), dmutex.UnlockRequest{By: "me"}); err != nil {
			t.Fatal(err)
		}
		var lost *dmutex.Error
		if err := lease.Unlock(); !errors.As(err, &lost) || lost.Reason != status.ReasonForced || lost.By != "me" {
			t.Errorf("want status.ReasonForced, got %v", err)
		}
		if _, err := n.Mutex("").Inspect(context.Background()); !errors.Is(err, dmutex.ErrInvalid) {
			t.Errorf("want ErrInvalid, got %v", err)
		}
	})
}

// Members limit the rate of inspections per node, so one node cannot starve the others.
func TestInspectFloodIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3}).StartAll()
		defer cl.Close()
		answers := 0
		cl.Tap.Observe(func(m *node.Message) {
			if m.Type == node.MsgInspection && m.To == "n01" {
				answers++
			}
		})
		for range 400 {
			inNode(cl.Node(1)).Step(func(l *local.Loop) { l.Core().Inspect(l.Now(), "n02", 1<<40, "", "") })
		}
		time.Sleep(4 * rig.OneWay)
		cl.Tap.Observe(nil)
		if answers < 20 || answers > 40 {
			t.Errorf("%d of 400 queries were answered, want about 32", answers)
		}
		if info, err := cl.Node(3).Inspect(context.Background()); err != nil || slices.Contains(info.Silent, info.Members[1].Name) {
			t.Errorf("want n02 to answer n03, got %+v, %v", info, err)
		}
	})
}

func TestInspectDistinguishesStartingMembers(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.Do("kill abc, run abc abc")
		time.Sleep(rig.TestTTL / 2)
		if info, _ := cl.At("a").Mutex("l").Inspect(t.Context()); !problem.AwaitsStartup(&info) {
			t.Errorf("got %+v, want that all missing members are starting", info)
		}
	})
}

func TestInspectionShowsTheNearestQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3})
		defer cl.Close()
		cl.SetDelays("n01", 9*rig.OneWay, "n02") // n02 is the root.
		cl.StartAll()
		want := func(from int, quorum, bypassed string, roundTrip time.Duration) {
			t.Helper()
			l := rig.InspectLock(t, cl.Node(from), testutil.Unrotated("x"))
			if fmt.Sprint(l.Quorum) != quorum || fmt.Sprint(l.Bypassed) != bypassed || l.RoundTrip != status.Duration(roundTrip) {
				t.Errorf("from node %d: got %v without %v in %v, want %s without %s in %v",
					from, l.Quorum, l.Bypassed, time.Duration(l.RoundTrip), quorum, bypassed, roundTrip)
			}
		}
		want(1, "[n01 n03]", "[n02]", 2*rig.OneWay)
		want(3, "[n02 n03]", "[]", 2*rig.OneWay)
		cl.Hosts.Crash("n02")
		time.Sleep(rig.TestTTL)
		want(1, "[n01 n03]", "[]", 2*rig.OneWay)
	})
}

// New waiters are also queued for a slot, and there are too many of them to be listed.
func TestInspectCountsEachWaiterOfASemaphoreOnce(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		const waiters = 60
		for range 2 {
			rig.MustLock(t, cl.At("a").Mutex("db", dmutex.WithLimit(2)))
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range waiters {
			rig.LockLater(ctx, cl.At("b").Mutex("db", dmutex.WithLimit(2)))
		}
		time.Sleep(100 * time.Millisecond)
		if got := rig.InspectLock(t, cl.At("c"), "db").Waiting; got != waiters {
			t.Errorf("%d callers wait, want %d", got, waiters)
		}
	})
}

func TestInspectListsTheWaitersOfASemaphoreInOrder(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		rig.MustLock(t, cl.At("a").Mutex("db"))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		want := []string{"b", "c", "b", "a", "c"}
		for _, name := range want {
			rig.LockLater(ctx, cl.At(name).Mutex("db", dmutex.WithLimit(2)))
			time.Sleep(time.Second)
		}
		got := rig.InspectLock(t, cl.At("c"), "db").Waiters
		if !slices.EqualFunc(got, want, func(w status.Waiter, name string) bool { return w.Node == name }) {
			t.Errorf("the waiters are %+v, want those of %v", got, want)
		}
	})
}

// wantVerdict checks whether a node may stop. The argument is a part of the reason, or empty for a
// yes. After a yes, it crashes the node, and checks that values work at the named other nodes.
func wantVerdict(cl *rig.Cluster, name, why, others string) {
	cl.T.Helper()
	c, _ := cl.At(name).Inspect(cl.T.Context())
	if c.OKToStop != (why == "") || !strings.Contains(c.WhyNotStop, why) {
		cl.T.Fatalf("%s: OKToStop is %v because of %q, want the reason %q", name, c.OKToStop, c.WhyNotStop, why)
	}
	if !c.OKToStop {
		return
	}
	cl.Hosts.Crash(name)
	for _, other := range rig.Letters(others) {
		ctx, cancel := context.WithTimeout(cl.T.Context(), 4*cl.TTL)
		err := cl.At(other).Mutex("v").Update(ctx, func(dmutex.Value) dmutex.Value {
			return dmutex.Value{Data: []byte(other), Expires: time.Now().Add(time.Hour)}
		})
		cancel()
		if err != nil {
			cl.T.Errorf("without %s, a write on %s fails: %v", name, other, err)
		}
	}
}

func TestOKToStop(t *testing.T) {
	const three, five = "found abc abc, wait", "found abcde abcde, wait"
	for name, test := range map[string]struct{ steps, asked, why, others string }{
		"all are up":                     {three, "a", "", "bc"},
		"one of five is down":            {five + ", kill e, wait", "a", "", "bcd"},
		"one of three is down":           {three + ", kill c, wait", "a", "1 of 3 voters would remain, and 2 are needed: c does not answer", ""},
		"one has just crashed":           {three + ", kill c", "a", "c does not answer", ""},
		"two of five are down":           {five + ", kill de, wait", "a", "d does not answer; e does not answer", ""},
		"one of four is down":            {"found abcd abcd, wait, kill d, wait", "a", "3 are needed", ""},
		"it is partitioned":              {three + ", cut a, wait", "a", "b does not answer", ""},
		"it reaches none of six":         {"found abcdefg abcdefg, wait, cut a, wait", "a", "e does not answer; and 2 more", ""},
		"the new voters are not settled": {five + ", set abcde abcd", "a", "before configuration 2", ""},
		"two members":                    {"found ab ab, wait", "a", "add a third member", ""},
		"one member":                     {"found a a, wait", "a", "the only member", ""},
		"no cluster":                     {"found ab abc, wait", "a", "has not joined", ""},
		"another one is starting":        {three + ", kill c, run c abc", "a", "c is in its startup wait", ""},
		"it is starting itself":          {three + ", kill a, run a abc", "a", "", "bc"},
		"another one has started":        {three + ", kill c, run c abc, wait", "a", "", "bc"},
		"another disk is full":           {three + ", fill c, wait", "a", "c cannot write to its disk", ""},
		"its own disk is full":           {three + ", fill a, wait", "a", "", "bc"},
		"one disk of five is full":       {five + ", fill e, wait", "a", "", "bcde"},
		"another one is wiped":           {five + ", wipe e, run e abcde", "a", "a change of the members", ""},
		"it is wiped itself":             {three + ", wipe a, run a abc", "a", "a change of the members", ""},
		"a wiped one is back":            {three + ", wipe c, run c abc, wait, wait", "a", "", "bc"},
		"another one has new peers":      {five + ", set b abcd", "a", "the peers of b differ", ""},
		"a new one does not come":        {three + ", set abc abcd, wait", "a", "the peers of a differ", ""},
		"it has just been removed":       {five + ", set abcde abcd", "e", "before configuration 2", ""},
		"it has been removed":            {five + ", set abcde abcd, wait", "e", "", "abcd"},
		"a removed one still runs":       {five + ", set abcd abcd, wait", "a", "", "bcd"},
		"one misses a configuration":     {five + ", fill d, set abcde abcd, wait", "a", "d has configuration 1 instead of 2", ""},
		"a client":                       {three + ", client x abc, kill c, wait", "x", "", "ab"},
		"a client without a quorum":      {three + ", client x abc, wait, kill bc, wait", "x", "b does not answer", ""},
		"no state directories":           {"fixed abc abc, wait", "a", "", ""},
		"no directories, one down":       {"fixed abc abc, wait, kill b, wait", "a", "b does not answer", ""},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Run(t, rig.Options{Steps: test.steps}, func(_ *testing.T, cl *rig.Cluster) { wantVerdict(cl, test.asked, test.why, test.others) })
		})
	}
}

// All members answer the node that is asked, but it is the only link between some of them.
func TestOKToStopAsksWhomTheOthersReach(t *testing.T) {
	for _, test := range []struct{ members, cuts, why, others string }{
		{"abc", "bc cb", "b would have no quorum, because it does not reach c", ""},
		{"abc", "bc", "would have no quorum", ""},
		{"abc", "cb", "would have no quorum", ""},
		{"abcde", "bc cb", "", "bcde"},
		{"abcde", "ec ed", "e would have no quorum, because it does not reach c, d", ""},
		{"abcde", "ea", "", "bcde"},
	} {
		rig.Run(t, rig.Options{Steps: "found " + test.members + " " + test.members + ", wait"}, func(_ *testing.T, cl *rig.Cluster) {
			for cut := range strings.FieldsSeq(test.cuts) {
				cl.Net.SetCut(cut[:1], cut[1:], true)
			}
			cl.Do("wait")
			wantVerdict(cl, "a", test.why, test.others)
		})
	}
}

// A replacement that loses the disk needs more than a stop, because the others must also change the
// voters. Such a replacement succeeds after each yes, although the fault remains.
func TestOKToStopCoversTheLossOfTheDisk(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, test := range []struct{ members, fault, cuts, why string }{
		{"abc", "fill c", "", "c cannot write to its disk"},
		{"abc", "", "bc cb", "would have no quorum"},
		{"abc", "", "bc", "would have no quorum"},
		{"abc", "fill a", "", ""},
		{"abcde", "fill e", "", ""},
		{"abcde", "fill b", "", ""},
		{"abcde", "kill e", "", ""},
		{"abcde", "", "bc cb", ""},
		{"abcde", "", "bc", ""},
		{"abcde", "", "bc cb de ed", ""},
		{"abcde", "fill e", "bc cb", "would have no quorum"},
		{"abcde", "fill de", "", "d cannot write to its disk"},
	} {
		t.Run(fmt.Sprint(test.members, " ", test.fault, " ", test.cuts), func(t *testing.T) {
			rig.Run(t, rig.Options{Steps: "found " + test.members + " " + test.members + ", wait, " + test.fault}, func(t *testing.T, cl *rig.Cluster) {
				for cut := range strings.FieldsSeq(test.cuts) {
					cl.Net.SetCut(cut[:1], cut[1:], true)
				}
				cl.Do("wait")
				if wantVerdict(cl, "a", test.why, "bcd"[:len(test.members)/2+1]); test.why != "" {
					return
				}
				cl.Do("wipe a, free a, run a " + test.members + ", wait, wait, wait")
				if err := cl.At("a").Ready(); err != nil {
					t.Errorf("the replacement is not ready: %v", err)
				}
			})
		})
	}
}

// A voter whose answer is missing may rely on the node that is asked.
func TestOKToStopDoubtsASilentVoterThatUsesTheNode(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abcde abcde, wait"}, func(_ *testing.T, cl *rig.Cluster) {
		cl.Net.SetCut("a", "e", true)
		wantVerdict(cl, "a", "e has recently requested locks from it, and does not answer", "")
	})
}

func TestOKToStopChecksTheClocksThatRemain(t *testing.T) {
	for _, test := range []struct {
		walls map[string]time.Duration
		why   string
	}{
		{map[string]time.Duration{"a": 24 * time.Hour}, ""},
		{map[string]time.Duration{"c": 24 * time.Hour}, "c has a wrong clock"},
		{map[string]time.Duration{"c": -11 * time.Minute}, "c has a wrong clock"},
		{map[string]time.Duration{"b": -290 * time.Second, "c": 290 * time.Second}, ""},
		{map[string]time.Duration{"b": -4 * time.Minute, "c": 7 * time.Minute}, "the clocks of the members disagree"},
		{map[string]time.Duration{"b": -24 * time.Hour, "c": 24 * time.Hour}, "b has a wrong clock; c has a wrong clock"},
	} {
		rig.Run(t, rig.Options{Steps: "wait"}, func(_ *testing.T, cl *rig.Cluster) {
			cl.Walls = test.walls
			cl.Do("found abc abc, wait")
			wantVerdict(cl, "a", test.why, "bc")
		})
	}
	rig.Run(t, rig.Options{Steps: "wait"}, func(_ *testing.T, cl *rig.Cluster) { // No majority of these clocks agrees.
		cl.Walls = map[string]time.Duration{"c": 24 * time.Hour, "d": 24 * time.Hour}
		cl.Do("found abcd abcd, wait")
		wantVerdict(cl, "a", "the clocks of the members disagree", "")
	})
}

func TestOKToStopWaitsUntilANewVoterHasCopiedTheValues(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait, stop ab, wipe c"}, func(t *testing.T, cl *rig.Cluster) {
		for _, name := range rig.Letters("ab") {
			preload(t, cl.Disk(name), name, 3000, strings.Repeat("v", dmutex.MaxValueBytes))
		}
		cl.SetDelays("c", 100*time.Millisecond, "a", "b")
		cl.Do("run abc abc")
		refusals := 0
		for range 100 {
			c, _ := cl.At("a").Inspect(t.Context())
			if c.OKToStop {
				break
			}
			if strings.HasSuffix(c.WhyNotStop, "c has not caught up yet") {
				refusals++
			}
			time.Sleep(time.Second)
		}
		if stored := inNode(cl.At("c")).View().Core.Values; stored != 3000 || refusals == 0 {
			t.Errorf("c has %d values after %d refusals because of them, want all values and some refusals", stored, refusals)
		}
		wantVerdict(cl, "a", "", "bc")
	})
}

// A client may still dial the previous address of a member that all voters have found again.
func TestOKToStopProtectsTheLocksOfClients(t *testing.T) {
	for kind, lock := range map[string]func(*dmutex.Node) *dmutex.Mutex{
		"mutex":  func(n *dmutex.Node) *dmutex.Mutex { return n.Mutex("leader") },
		"reader": func(n *dmutex.Node) *dmutex.Mutex { return n.Mutex("leader", dmutex.WithShared()) },
		"slot":   func(n *dmutex.Node) *dmutex.Mutex { return n.Mutex("leader", dmutex.WithLimit(2)) },
	} {
		t.Run(kind, func(t *testing.T) {
			rig.Run(t, rig.Options{Steps: "found abc abc, client x abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
				lease := rig.MustLock(t, lock(cl.At("x")))
				cl.Split("x", "c", true)
				cl.Do("kill c, run c abc, wait")
				wantVerdict(cl, "a", "x would lose the lock leader, because it does not reach c", "")
				wantVerdict(cl, "b", "x would lose the lock leader, because it does not reach c", "")
				cl.Split("x", "c", false)
				cl.Do("wait")
				wantVerdict(cl, "a", "", "bc")
				cl.Do("wait")
				if err := context.Cause(lease.Context()); err != nil {
					t.Errorf("the lease has ended: %v", err)
				}
			})
		})
	}
}

// A short lease has the grants of only one quorum, although its holder reaches all members.
func TestOKToStopIgnoresShortLeases(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, client xy abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*cl.TTL)
		defer cancel()
		for _, name := range rig.Letters("xy") {
			go func() {
				for ctx.Err() == nil {
					if lease, err := cl.At(name).Mutex("busy").Lock(ctx); err == nil {
						time.Sleep(cl.TTL / 20)
						_ = lease.Unlock()
					}
				}
			}()
		}
		for ; ctx.Err() == nil; time.Sleep(cl.TTL / 7) {
			for _, name := range rig.Letters("abc") {
				if c, _ := cl.At(name).Inspect(t.Context()); !c.OKToStop {
					t.Errorf("%s must not stop: %s", name, c.WhyNotStop)
				}
			}
		}
		cl.Do("wait")
	})
}

// Six callers arrive through three nodes, in each of many orders.
func TestWaitersAreListedInTheOrderOfTheirService(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, nodes := range []string{"abcabc", "abbcca", "aaabbc", "abbbac", "aabacb"} {
		for limit := range 3 {
			withMembers(t, func(t *testing.T, cl *rig.Cluster) {
				served, release := make(chan string, len(nodes)), make(chan struct{})
				for i, name := range strings.Split(nodes, "") {
					options := []dmutex.Option{dmutex.WithLabel(fmt.Sprint(name, i)), dmutex.WithLimit(limit)}
					go func() {
						lease := rig.MustLock(t, cl.At(name).Mutex("L", options[:min(limit, 1)+1]...))
						served <- fmt.Sprint(name, i)
						<-release
						rig.MustUnlock(t, lease)
					}()
					time.Sleep(4 * time.Second)
				}
				lock := rig.InspectLock(t, cl.At("c"), "L")
				for range lock.Holders {
					<-served
				}
				for _, w := range lock.Waiters {
					release <- struct{}{}
					if next := <-served; next != w.Label {
						t.Errorf("%s with limit %d: %s is served at position %d, where %s is listed", nodes, limit, next, w.Position, w.Label)
					}
					time.Sleep(4 * time.Second)
				}
				if len(lock.Holders)+len(lock.Waiters) != len(nodes) {
					t.Errorf("the lock is %+v", lock)
				}
				close(release)
				time.Sleep(time.Second)
			})
		}
	}
}

// An inspection of all locks is limited to some pages. The other names sort just before or after the prefix.
func TestPrefixCostsOnlyItsOwnLocks(t *testing.T) {
	testsize.LeaveToCI(t)
	synctest.Test(t, func(t *testing.T) {
		cl := rig.New(t, rig.Options{Members: 3})
		cl.StartAll()
		defer cl.Close()
		prefixes := []string{"team/", "team/x", "u ", "é", "x\ue000", "z" + strings.Repeat("é", 127)}
		for _, name := range prefixes {
			defer rig.MustUnlock(t, rig.MustLock(t, cl.Node(2).Mutex(name, dmutex.WithShared())))
		}
		label := dmutex.WithLabel(strings.Repeat("l", dmutex.MaxLabelBytes))
		for i := range 1500 {
			name := fmt.Sprint([]string{"team.", "team0"}[i%2], strings.Repeat("n", 240), i)
			defer rig.MustUnlock(t, rig.MustLock(t, cl.Node(2).Mutex(name, label)))
		}
		if all, err := cl.Node(1).Inspect(t.Context()); !all.Truncated || err != nil {
			t.Fatalf("the test has too few locks: %v", err)
		}
		for i, prefix := range prefixes {
			began := time.Now()
			c, err := proxy.Of(cl.Node(1)).Inspect(t.Context(), "", prefix)
			found := slices.DeleteFunc(c.Locks, func(l status.Lock) bool { return !strings.HasPrefix(l.Name, prefix) || len(l.Holders) != 1 })
			if took := time.Since(began); len(found) != max(1, 2-i) || c.Truncated || c.OKToStop || took > 3*rig.OneWay || err != nil {
				t.Errorf("%q has %d locks after %v; truncated: %v; %s: %v", prefix, len(found), took, c.Truncated, c.WhyNotStop, err)
			}
		}
	})
}
