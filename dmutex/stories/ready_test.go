package stories

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const isReady = "<nil>"

// hide drops the requests that the given nodes send to a member, but not their replies. The member
// then appears to be behind NAT.
func hide(tap *testbed.Wiretap, member string, from ...string) {
	tap.Set(func(m *node.Message) bool {
		return m.To == member && !m.Type.FromMember() && slices.Contains(from, m.From)
	}, nil)
}

// pollReady polls Ready for span. It returns the sequence of distinct results, and the time of the
// last change.
func pollReady(n *dmutex.Node, span time.Duration) (results []string, changed time.Duration) {
	for began := time.Now(); time.Since(began) < span; time.Sleep(10 * time.Millisecond) {
		err := n.Ready()
		now := cmp.Or(problemOf(err), fmt.Sprint(err))
		if len(results) == 0 || results[len(results)-1] != now {
			results, changed = append(results, now), time.Since(began)
		}
	}
	return results, changed
}

// The error and the log name the address that the other members dial.
func TestUnreachableMemberIsNeverReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := testbed.NewWiretap()
		cl := newCluster(t, lab.Options{Nodes: 5, NoStateDirs: true, Tap: tap})
		hide(tap, "n03", "n01", "n02", "n04", "n05")
		out := startLogged(t, cl, "n03")
		for _, name := range []string{"n01", "n02", "n04", "n05"} {
			startNode(t, cl, name, nil)
		}
		ttl := leaseTTL(member(cl, 3))
		if results, _ := pollReady(member(cl, 3), 20*ttl); !slices.Equal(results, []string{problem.Starting, problem.Unreachable}) {
			t.Errorf("Ready returned %v, want the member never to be ready", results)
		}
		if err := member(cl, 3).Ready(); err == nil || !strings.Contains(err.Error(), "n01, n02, n04, n05 cannot reach this node at n03:1") {
			t.Errorf("Ready: %v", err)
		}
		if err := member(cl, 1).Ready(); err != nil {
			t.Errorf("a member that others reach: %v, want it ready", err)
		}
		if got := out.String(); strings.Count(got, "cannot reach this node") != 1 || !strings.Contains(got, "n03:1") || strings.Count(got, "\n") != 1 {
			t.Errorf("log %q, want one line", got)
		}
		tap.Set(nil, nil)
		if results, after := pollReady(member(cl, 3), 20*ttl); !slices.Equal(results, []string{problem.Unreachable, isReady}) || after > 2*ttl {
			t.Errorf("after the members reached the node again, Ready returned %v, the last after %v", results, after)
		}
		if got := out.String(); strings.Count(got, "reach this node again") != 1 || strings.Count(got, "\n") != 2 {
			t.Errorf("log %q, want one more line", got)
		}
	})
}

func TestMemberIsUnreachableOnlyAfterOneTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := testbed.NewWiretap()
		cl := startCluster(t, lab.Options{Nodes: 3, Tap: tap})
		ttl := leaseTTL(member(cl, 1))
		for range 10 {
			hide(tap, "n03", "n01", "n02")
			time.Sleep(ttl / 2)
			tap.Set(nil, nil)
			if results, _ := pollReady(member(cl, 3), 2*ttl); !slices.Equal(results, []string{isReady}) {
				t.Fatalf("unreachable for half a lease TTL: Ready returned %v", results)
			}
		}
		hide(tap, "n03", "n01", "n02")
		// The member misses the others' keep-alives a moment before they report the reason.
		want := []string{isReady, problem.Connecting, problem.Unreachable}
		if results, after := pollReady(member(cl, 3), 9*ttl); !slices.Equal(results, want) || after < ttl/2 || after > ttl+5*oneWay {
			t.Errorf("Ready returned %v, the last after %v; want the change after one lease TTL", results, after)
		}
	})
}

func TestMemberIsReadyWhileAMajorityReachesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := testbed.NewWiretap()
		cl := startCluster(t, lab.Options{Nodes: 3, Tap: tap})
		ttl := leaseTTL(member(cl, 1))
		hide(tap, "n03", "n01")
		if results, _ := pollReady(member(cl, 3), 5*ttl); !slices.Equal(results, []string{isReady}) {
			t.Errorf("with all up, Ready returned %v", results)
		}
		if m := member(cl, 3).Status().Members; m[0].NoAnswerAt != "n03:1" || m[1].NoAnswerAt != "" || m[2].NoAnswerAt != "" {
			t.Errorf("Members: %+v, want n01 to get no answer at n03:1, and nobody else", m)
		}
		if err := member(cl, 2).Close(t.Context()); err != nil {
			t.Error(err)
		}
		if results, _ := pollReady(member(cl, 3), 5*ttl); !slices.Equal(results, []string{isReady, problem.Unreachable}) {
			t.Errorf("with n02 gone, no other voter reaches n03, but Ready returned %v", results)
		}
	})
}

// A lost packet delays the replies behind it until TCP has retransmitted it.
func TestReadyToleratesLateRepliesButReportsAPartition(t *testing.T) {
	testsize.LeaveToCI(t)
	const ttl = proxy.DefaultLeaseTTL
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3, Config: withLeaseTTL(ttl)})
		for _, name := range cl.Members() {
			startNode(t, cl, name, nil)
		}
		time.Sleep(ttl * 9 / 2)
		for phase := range 16 {
			time.Sleep(4*ttl + time.Duration(phase)*ttl/64)
			cl.Links().Isolate("n01")
			results, after := pollReady(member(cl, 1), 7*time.Second)
			if len(results) != 2 || results[0] != isReady || after < 1500*time.Millisecond || after > 6*time.Second {
				t.Errorf("Ready returned %v, the last after %v; want one change after 1.5 to 6 s", results, after)
			}
			cl.Network().SetAll(testbed.Link{Delay: oneWay})
		}
	})
}

// Only a voter stays ready while replies are late.
func TestPartitionedClientIsNotReadyOnceAnInspectionFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3, Clients: 1})
		for _, name := range cl.Names() {
			startNode(t, cl, name, nil)
		}
		time.Sleep(testTTL * 9 / 2)
		client := cl.Node("c01")
		_, _ = client.Inspect(t.Context()) // This wakes the client.
		cl.Links().Isolate("c01")
		if got, _ := client.Inspect(t.Context()); got.Available || got.Ready {
			t.Errorf("locks are available: %t, and the client is ready: %t", got.Available, got.Ready)
		}
	})
}

// problemOf returns the code of the problem that has caused an error.
func problemOf(err error) string {
	if e, ok := errors.AsType[*dmutex.Error](err); ok {
		return e.Problem
	}
	return ""
}
