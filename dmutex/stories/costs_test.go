package stories

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// The tests in this file measure semaphores, shared locks and watches in virtual time, where the
// results do not depend on the machine. Run them with -v to see the figures.

var observers = flag.Int("observers", 50, "the number of nodes that watch the leader")

// roundTrip is the time that a message and its reply take in these tests.
const roundTrip = 2 * time.Millisecond

// withClients runs a test on three members and the given number of clients. They have the default
// configuration.
func withClients(t *testing.T, count int, test func(t *testing.T, c *lab.Cluster, clients []*dmutex.Node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := lab.NewMemory(t, lab.Options{Clients: count, Config: func(string) dmutex.Config { return dmutex.Config{} }})
		c.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
		time.Sleep(5 * time.Second) // The nodes measure their round trips, and vote for the tree.
		var clients []*dmutex.Node
		for _, name := range c.Names()[3:] {
			clients = append(clients, c.Node(name))
		}
		test(t, c, clients)
	})
}

// messagesDuring returns the number of messages that all nodes send while f runs, without
// keep-alives.
func messagesDuring(c *lab.Cluster, f func()) uint64 {
	sent := func() (sum uint64) {
		for _, name := range c.Names() {
			sum += lab.Traffic(c.Node(name)).LockMessages
		}
		return sum
	}
	before := sent()
	f()
	return sent() - before
}

func TestFreeSlotAndFreeShareTakeOneRoundTrip(t *testing.T) {
	withClients(t, 2, func(t *testing.T, c *lab.Cluster, clients []*dmutex.Node) {
		n := clients[0]
		if _, err := clients[1].Mutex("read", dmutex.WithShared()).Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		for name, lock := range map[string]func(context.Context) (*dmutex.Lease, error){
			"one of 3 slots":        n.Mutex("small", dmutex.WithLimit(3)).Lock,
			"one of 50 slots":       n.Mutex("large", dmutex.WithLimit(50)).Lock,
			"a free shared lock":    n.Mutex("free", dmutex.WithShared()).Lock,
			"beside another reader": n.Mutex("read", dmutex.WithShared()).Lock,
		} {
			var took time.Duration
			messages := messagesDuring(c, func() {
				began := time.Now()
				lease, err := lock(t.Context())
				if took = time.Since(began); err != nil || lease.Unlock() != nil {
					t.Fatal(name, err)
				}
				time.Sleep(2 * roundTrip)
			})
			t.Logf("%s: %v and %d messages", name, took, messages)
			if took != roundTrip || messages != 6 {
				t.Errorf("%s: want %v and 6 messages", name, roundTrip)
			}
		}
	})
}

// The time counts from the moment at which the previous leader resigns, so it includes the handoff.
func TestObserversLearnOfANewLeaderWithinTwoRoundTrips(t *testing.T) {
	testsize.LeaveToCI(t)
	const terms = 4
	withClients(t, 2+*observers, func(t *testing.T, _ *lab.Cluster, clients []*dmutex.Node) {
		var mu sync.Mutex
		learned := make(map[string][]time.Time) // when each observer learned of a label
		for _, n := range clients[2:] {
			go func() {
				for holders := range n.Mutex("leader").Watch(t.Context()) {
					mu.Lock()
					for _, h := range holders {
						learned[h.Label] = append(learned[h.Label], time.Now())
					}
					mu.Unlock()
				}
			}()
		}
		leases := make(chan *dmutex.Lease, terms+1)
		campaign := func(term int) {
			lease, _ := clients[term%2].Mutex("leader", dmutex.WithLabel(fmt.Sprint(term)), dmutex.WithLongHold()).Lock(t.Context())
			leases <- lease
		}
		campaign(0)
		for term := 1; term <= terms; term++ {
			go campaign(term)
			time.Sleep(time.Second)
			resigned := time.Now()
			if err := (<-leases).Unlock(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
			mu.Lock()
			times := learned[fmt.Sprint(term)]
			mu.Unlock()
			if len(times) != *observers {
				t.Fatalf("term %d: %d of %d observers have learned of the leader", term, len(times), *observers)
			}
			took := times[len(times)-1].Sub(resigned)
			if t.Logf("term %d: all %d observers know the leader after %v", term, *observers, took); took > 2*roundTrip {
				t.Errorf("term %d: want at most %v", term, 2*roundTrip)
			}
		}
	})
}

func TestUpdatesAndJobsTakeTwoRoundTrips(t *testing.T) {
	testsize.SkipUnlessFull(t)
	withClients(t, 2, func(t *testing.T, _ *lab.Cluster, clients []*dmutex.Node) {
		ctx := t.Context()
		var done time.Time // When the update has ended, or when the job has begun.
		update := func(m *dmutex.Mutex) error {
			defer func() { done = time.Now() }()
			return m.Update(ctx, func(old dmutex.Value) dmutex.Value {
				return dmutex.Value{Data: append(old.Data, 'x'), Expires: time.Now().Add(time.Hour << len(old.Data))}
			})
		}
		job := func(m *dmutex.Mutex) error {
			ran, err := m.DoOnce(ctx, dmutex.Schedule{Period: "ever"}, func(context.Context, *dmutex.Lease) error {
				done = time.Now()
				return nil
			})
			if !ran {
				done = time.Now()
			}
			return err
		}
		for _, idle := range []time.Duration{time.Second, 10 * time.Minute} { // Clients rest after 30 s.
			for i, step := range []struct {
				what       string
				call       func(*dmutex.Mutex) error
				roundTrips time.Duration
			}{
				{"a new value", update, 2},
				{"an existing value", update, 2},
				{"the start of a job", job, 2},
				{"a skipped job", job, 1},
			} {
				time.Sleep(idle)
				began := time.Now()
				err := step.call(clients[i%2].Mutex(idle.String()))
				if took := done.Sub(began); err != nil || took != step.roundTrips*roundTrip {
					t.Errorf("%s after %v: got %v in %v, want %d round trips", step.what, idle, err, took, step.roundTrips)
				}
			}
		}
	})
}
