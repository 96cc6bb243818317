package local_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/backend"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node"
)

func TestWatchYieldsEachKindOfHolder(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		f := rig.Follow(t.Context(), cl.At("y"), "l")
		f.Want(t, "")
		leader := rig.MustLock(t, cl.At("x").Mutex("l", dmutex.WithLabel(":80")))
		f.Want(t, "x:80")
		next := rig.Queue(t, cl.At("a").Mutex("l", dmutex.WithLabel(":81")))
		time.Sleep(2 * rig.TestTTL)
		f.Want(t, "no new element")
		rig.MustUnlock(t, leader)
		f.Want(t, "a:81")
		rig.MustUnlock(t, rig.AcquiredLater(t, next))
		f.Want(t, "")
		readers := dmutex.Leases{rig.MustLock(t, cl.At("a").Mutex("l", dmutex.WithShared())), rig.MustLock(t, cl.At("x").Mutex("l", dmutex.WithShared()))}
		f.Want(t, "a(shared) x(shared)")
		_ = readers.Unlock()
		rig.Fill(cl, "l", "xx")
		f.Want(t, "x(1/2) x(2/2)")
	})
}

func TestWatchersOfOneNameShareOneWatch(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		y := cl.At("y")
		rig.MustLock(t, cl.At("x").Mutex("l"))
		sentInOneTTL := func() uint64 {
			before := rig.Snapshot(y).Core.Sent[node.MsgWatch]
			time.Sleep(rig.TestTTL)
			return rig.Snapshot(y).Core.Sent[node.MsgWatch] - before
		}
		firstCtx, endFirst := context.WithCancel(t.Context())
		rig.Follow(firstCtx, y, "l").Want(t, "x")
		alone := sentInOneTTL()
		for holders := range y.Mutex("l").Watch(t.Context()) {
			if since := time.Duration(holders[0].Since); since < rig.TestTTL || since > 2*rig.TestTTL {
				t.Errorf("a later watcher sees a lease that is %v old, want a little over %v", since, rig.TestTTL)
			}
			holders[0].Node = "changed by the caller"
			break
		}
		secondCtx, endSecond := context.WithCancel(t.Context())
		second := rig.Follow(secondCtx, y, "l")
		second.Want(t, "x")
		both := sentInOneTTL()
		endFirst()
		remaining := sentInOneTTL()
		endSecond()
		if text, open := <-second; open {
			t.Errorf("got %q after the context ended, want the end of the loop", text)
		}
		if none := sentInOneTTL(); alone == 0 || both != alone || remaining != alone || none != 0 {
			t.Errorf("1, 2, 1 and 0 watchers sent %d, %d, %d and %d messages", alone, both, remaining, none)
		}
	})
}

func TestSlowWatcherGetsTheLatestStateAndDelaysNobody(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		fast := rig.Follow(t.Context(), cl.At("y"), "l")
		var seen []string
		for holders := range cl.At("y").Mutex("l").Watch(t.Context()) {
			if seen = append(seen, rig.DescribeHolders(holders)); len(seen) == 2 {
				break
			}
			for _, name := range rig.Letters("abc") {
				l := rig.MustLock(t, cl.At(name).Mutex("l"))
				if fast.Want(t, name); name != "c" {
					rig.MustUnlock(t, l)
				}
			}
		}
		if !slices.Equal(seen, []string{"", "c"}) {
			t.Errorf("the slow loop got %q, want nobody and then c", seen)
		}
	})
}

func TestWatchReportsAMissingQuorumOnceAndContinues(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		rig.MustLock(t, cl.At("x").Mutex("l"))
		f := rig.Follow(t.Context(), cl.At("y"), "l")
		f.Want(t, "x")
		cl.Do("cut y, wait")
		if got := testutil.Receive(t, f); !strings.Contains(got, `no quorum for lock "l": no answer from a, b, c`) || len(f) > 0 {
			t.Errorf("got %q and %d more, want one Error", got, len(f))
		}
		for range 2 {
			_, err := proxy.Of(cl.At("y")).AwaitHolders(t.Context(), "l", 0, anyHolders)
			rig.WantError(t, err, dmutex.ErrNoQuorum, "no answer from a, b, c")
			if missing, ok := errors.AsType[*dmutex.Error](err); ok {
				clear(missing.Missing) // Each caller owns its error.
			}
		}
		cl.Do("heal y, wait")
		f.Want(t, "x")
		cl.Stop("y")
		f.Want(t, dmutex.ErrClosed.Error())
		if _, open := <-f; open {
			t.Error("the watch continues after Close")
		}
	})
}

func TestNewWatcherLearnsThePresentCauseOfAMissingQuorum(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		f := rig.Follow(t.Context(), cl.At("a"), "l")
		f.Want(t, "")
		cl.Do("kill bc, wait")
		testutil.Receive(t, f)
		for _, phase := range []struct{ steps, want string }{
			{"run b abc", "the startup of b"},
			{"kill b, wait", "no answer from b, c"},
		} {
			cl.Do(phase.steps)
			_, err := proxy.Of(cl.At("a")).AwaitHolders(t.Context(), "l", 0, anyHolders)
			rig.WantError(t, err, dmutex.ErrNoQuorum, phase.want)
		}
		if len(f) > 0 {
			t.Errorf("the first watcher got a second error: %q", <-f)
		}
	})
}

func TestWatchEndsWithAnErrorThatLasts(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found a a, wait"}, func(t *testing.T, cl *rig.Cluster) {
		a := cl.At("a")
		errorsOf := func(name string) (all []error) {
			ctx, cancel := context.WithTimeout(t.Context(), rig.Quiet)
			defer cancel()
			for _, err := range a.Mutex(name).Watch(ctx) {
				all = append(all, err)
			}
			return all
		}
		for i := range node.MaxWatches {
			rig.Follow(t.Context(), a, strconv.Itoa(i))
		}
		time.Sleep(rig.Quiet)
		for name, want := range map[string]error{"": dmutex.ErrInvalid, "one more": dmutex.ErrOverloaded, "0": nil} {
			if got := errorsOf(name); len(got) != 1 || !errors.Is(got[0], want) {
				t.Errorf("%q: got %v, want only %v", name, got, want)
			}
		}
		cl.Stop("a")
		rig.WantError(t, errors.Join(errorsOf("0")...), dmutex.ErrClosed)
	})
}

// holdersNow describes the first element of a new watch.
func holdersNow(t *testing.T, n *dmutex.Node, name string) string {
	t.Helper()
	for holders, err := range n.Mutex(name).Watch(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		return rig.DescribeHolders(holders)
	}
	return "no element"
}

// The members still report each of these leases when its node already knows that it is over. See
// TestElectionWait in etcd.
func TestNodeNeverShowsItsOwnEndedLease(t *testing.T) {
	const maxHold = 2 * rig.TestTTL
	endings := map[string]func(cl *rig.Cluster, name string, lease *dmutex.Lease){
		"unlocked": func(_ *rig.Cluster, _ string, lease *dmutex.Lease) { _ = lease.Unlock() },
		"overdue":  func(_ *rig.Cluster, _ string, lease *dmutex.Lease) { <-lease.Context().Done() },
		"forced": func(cl *rig.Cluster, _ string, lease *dmutex.Lease) {
			go func() {
				_ = cl.At("b").Mutex("l").ForceUnlock(cl.T.Context(), dmutex.UnlockRequest{LeaseID: lease.ID(), By: "operator"})
			}()
			<-lease.Context().Done()
		},
		"restarted": func(cl *rig.Cluster, name string, _ *dmutex.Lease) {
			verb := map[string]string{"a": "run", "x": "client"}[name]
			_ = errors.Join(cl.Step("kill", name, ""), cl.Step(verb, name, "abc"))
		},
	}
	kinds := map[string]dmutex.Option{"exclusive": dmutex.WithLabel(""), "reader": dmutex.WithShared(), "slot": func(o *backend.Options) { o.Limit = 2 }}
	for ending, end := range endings {
		for kind, option := range kinds {
			for _, name := range rig.Letters("ax") {
				t.Run(ending+"/"+kind+"/"+name, func(t *testing.T) {
					rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
						lease := rig.MustLock(t, cl.At(name).Mutex("l", option, dmutex.WithMaxHold(maxHold)))
						f := rig.Follow(t.Context(), cl.At(name), "l")
						time.Sleep(rig.Quiet)
						if got := holdersNow(t, cl.At(name), "l"); !strings.HasPrefix(got, name) {
							t.Fatalf("the watch yields %q while %s holds the lock", got, name)
						}
						end(cl, name, lease)
						if got := holdersNow(t, cl.At(name), "l"); got != "" {
							t.Errorf("a new watch yields %q", got)
						}
						if ending != "restarted" {
							f.Want(t, "")
						}
					})
				})
			}
		}
	}
}

// Callers on one node share a request, so the members do not learn of such a handoff at once.
func TestWatchShowsTheNextCallerOfTheSameNodeAtOnce(t *testing.T) {
	rig.Run(t, rig.Options{Steps: rig.ThreeAndTwo}, func(t *testing.T, cl *rig.Cluster) {
		x := cl.At("x")
		first := rig.MustLock(t, x.Mutex("l", dmutex.WithLabel(":80")))
		next := rig.Queue(t, x.Mutex("l", dmutex.WithLabel(":81")))
		f := rig.Follow(t.Context(), x, "l")
		f.Want(t, "x:80")
		rig.MustUnlock(t, first)
		if got := holdersNow(t, x, "l"); got == "x:80" {
			t.Errorf("the watch yields %q after that caller has unlocked", got)
		}
		rig.AcquiredLater(t, next)
		f.Want(t, "x:81")
	})
}
