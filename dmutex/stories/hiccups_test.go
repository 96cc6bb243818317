package stories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// survivedOutage is the outage that a lease survives with the default configuration.
const survivedOutage = 9 * time.Second

// startWithDefaultTTL returns ready members with the default lease TTL.
func startWithDefaultTTL(t *testing.T, members int) *lab.Cluster {
	t.Helper()
	return startCluster(t, lab.Options{Nodes: members, Config: withLeaseTTL(proxy.DefaultLeaseTTL)})
}

// hiccups returns faults that a lease of the given node must survive. Each blocks while it lasts.
// The argument others names the running members except for the holder.
func hiccups(t *testing.T, cl *lab.Cluster, holder *dmutex.Node, others []string) map[string]func() {
	setOffline := func(offline bool, names ...string) {
		for _, name := range names {
			cl.Network().SetOffline(name, offline)
		}
	}
	offline := func(names ...string) {
		setOffline(true, names...)
		time.Sleep(survivedOutage)
		setOffline(false, names...)
	}
	crash := func(gap time.Duration) {
		for _, name := range others {
			cl.Crash(name)
		}
		time.Sleep(gap)
		for _, name := range others {
			startNode(t, cl, name, nil)
		}
	}
	return map[string]func(){
		"the holder is partitioned": func() { offline(holder.Name()) },
		"the network is down":       func() { offline(others...) },
		"the holder is paused":      func() { <-cl.Pause(holder.Name(), survivedOutage) },
		"the others crash":          func() { crash(time.Second) },
		"the others reboot":         func() { crash(survivedOutage) },
		"the others crash, and then restart": func() {
			crash(time.Second)
			time.Sleep(time.Second)
			for _, name := range others {
				_ = cl.Node(name).Close(t.Context()) // An error shows as a lost lease.
				startNode(t, cl, name, nil)
			}
		},
		"the others keep crashing": func() {
			for range 10 {
				crash(time.Second)
				time.Sleep(2 * time.Second)
			}
		},
	}
}

// Enough locks are held that some have no tree quorum while members are down.
func TestLeasesSurviveHiccupsWhileAMajorityIsUp(t *testing.T) {
	for _, size := range testsize.First(1, []struct{ members, down int }{{3, 1}, {3, 0}, {5, 2}}) {
		for _, holder := range []string{"n01", "edge"} {
			for fault := range hiccups(t, nil, nil, nil) {
				t.Run(fmt.Sprintf("%d of %d down, %s holds, %s", size.down, size.members, holder, fault), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						cl := startWithDefaultTTL(t, size.members)
						surviveHiccup(t, cl, size.down, holder, fault)
					})
				})
			}
		}
	}
}

func surviveHiccup(t *testing.T, cl *lab.Cluster, down int, holder, fault string) {
	var others []string
	for i, name := range cl.Members() {
		switch {
		case i >= len(cl.Members())-down:
			cl.Crash(name)
		case name != holder:
			others = append(others, name)
		}
	}
	n := member(cl, 1)
	if holder != n.Name() {
		n = newClient(t, cl, holder)
	}
	var leases []*dmutex.Lease
	for i := range 12 {
		leases = append(leases, mustLockWithin(t, n.Mutex(fmt.Sprint("job", i), dmutex.WithLongHold()), proxy.DefaultLeaseTTL))
	}
	time.Sleep(time.Second)
	hiccups(t, cl, n, others)[fault]()
	time.Sleep(2 * proxy.DefaultLeaseTTL)
	for _, lease := range leases {
		if err := lease.Unlock(); err != nil {
			t.Error(err)
		}
	}
}

// timedCalls returns one call for each way in which a node uses the members. The lock "held" is
// held by another node.
func timedCalls() map[string]func(context.Context, *dmutex.Node) error {
	token := func(ctx context.Context, lease *dmutex.Lease) error {
		return second(lease.Token(ctx))
	}
	return map[string]func(context.Context, *dmutex.Node) error{
		"Do": func(ctx context.Context, n *dmutex.Node) error { return n.Mutex("x").Do(ctx, nothing) },
		"long hold": func(ctx context.Context, n *dmutex.Node) error {
			return n.Mutex("x", dmutex.WithLongHold()).Do(ctx, nothing)
		},
		"reader": func(ctx context.Context, n *dmutex.Node) error {
			return n.Mutex("x", dmutex.WithShared()).Do(ctx, nothing)
		},
		"Token": func(ctx context.Context, n *dmutex.Node) error { return n.Mutex("x").Do(ctx, token) },
		"WithToken": func(ctx context.Context, n *dmutex.Node) error {
			return n.Mutex("x", dmutex.WithToken()).Do(ctx, token)
		},
		"Semaphore": func(ctx context.Context, n *dmutex.Node) error {
			lease, err := n.Mutex("x", dmutex.WithLimit(3)).Lock(ctx)
			if err != nil {
				return err
			}
			return lease.Unlock()
		},
		"TryDo": func(ctx context.Context, n *dmutex.Node) error {
			if err := n.Mutex("held").TryDo(ctx, nothing); !errors.Is(err, dmutex.ErrBusy) && !errors.Is(err, dmutex.ErrNoQuorum) {
				return fmt.Errorf("the lock is not busy: %w", err)
			}
			return nil
		},
		"Update": func(ctx context.Context, n *dmutex.Node) error {
			return n.Mutex("x").Update(ctx, func(dmutex.Value) dmutex.Value {
				return dmutex.Value{Data: []byte("v"), Expires: time.Now().Add(time.Hour)}
			})
		},
		"PeekValue": func(ctx context.Context, n *dmutex.Node) error { return second(n.Mutex("x").Peek(ctx)) },
		"Jobs":      func(ctx context.Context, n *dmutex.Node) error { return second(collect(n.Jobs(ctx, ""))) },
		"Inspect":   func(ctx context.Context, n *dmutex.Node) error { return second(proxy.Of(n).Inspect(ctx, "held", "")) },
		"Watch": func(ctx context.Context, n *dmutex.Node) error {
			for _, err := range n.Mutex("held").Watch(ctx) {
				return err
			}
			return nil
		},
	}
}

// slowestCalls returns the longest time of each call, whichever of two members has just died.
func slowestCalls(t *testing.T, ttl time.Duration, caller string, dies bool) map[string]time.Duration {
	slowest := make(map[string]time.Duration)
	synctest.Test(t, func(t *testing.T) {
		cl := startCluster(t, lab.Options{Nodes: 3, Config: withLeaseTTL(ttl)})
		defer mustUnlock(t, mustLock(t, newClient(t, cl, "holder").Mutex("held", dmutex.WithLongHold())))
		n := member(cl, 1)
		if caller != n.Name() {
			n = newClient(t, cl, caller)
		}
		for _, victim := range []string{"n02", "n03"} {
			for _, name := range slices.Sorted(maps.Keys(timedCalls())) {
				time.Sleep(3 * ttl) // A client rests by then.
				cl.Network().SetOffline(victim, dies)
				began := time.Now()
				if err := timedCalls()[name](t.Context(), n); err != nil {
					t.Errorf("%s at a TTL of %v: %v", name, ttl, err)
				}
				slowest[name] = max(slowest[name], time.Since(began))
				cl.Network().SetOffline(victim, false)
			}
		}
	})
	return slowest
}

func TestDefaultTTLSlowsDownNoCall(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, caller := range []string{"n01", "edge"} {
		for _, dies := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, a member dies: %v", caller, dies), func(t *testing.T) {
				reference := slowestCalls(t, 3*time.Second, caller, dies)
				for name, took := range slowestCalls(t, proxy.DefaultLeaseTTL, caller, dies) {
					if took > reference[name]+2*oneWay {
						t.Errorf("%s takes %v, but %v at a TTL of 3s", name, took, reference[name])
					}
				}
			})
		}
	}
}
