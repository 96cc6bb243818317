package stories

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/history"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// record collects operations, together with the intervals in which they took effect.
type record struct {
	mu    sync.Mutex
	epoch time.Time
	ops   []history.Op
}

// add records an operation that was called at call and has just returned.
func (r *record) add(op history.Op, call time.Time) {
	back := time.Since(r.epoch)
	r.mu.Lock()
	defer r.mu.Unlock()
	op.Lock, op.Call, op.Return = "x", int64(call.Sub(r.epoch)), int64(back)
	r.ops = append(r.ops, op)
}

// work repeatedly acquires and releases a lock, and records each operation.
func (r *record) work(t *testing.T, client int, n *dmutex.Node, rounds int) {
	for i := range rounds {
		op := history.Op{Client: client, Hold: uint64(i), Kind: history.Lock}
		call := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		lease, err := n.Mutex("x").Lock(ctx)
		if err != nil {
			t.Errorf("%s: %v", n.Name(), err)
			cancel()
			return
		}
		op.Token, err = lease.Token(ctx)
		cancel()
		if errors.Is(err, dmutex.ErrLost) {
			continue // A lease without a token has protected no work.
		}
		if err != nil {
			t.Errorf("%s: token: %v", n.Name(), err)
			return
		}
		r.add(op, call)
		time.Sleep(time.Duration(client+1) * time.Millisecond)
		call = time.Now()
		err = lease.Unlock()
		if errors.Is(err, dmutex.ErrLost) {
			call = r.epoch // The lease may have ended at any time before.
		} else if err != nil {
			t.Errorf("%s: unlock: %v", n.Name(), err)
		}
		op.Kind = history.Unlock
		r.add(op, call)
	}
}

func (r *record) check(t *testing.T) {
	t.Helper()
	if err := history.Check(r.ops, 20*time.Second); err != nil {
		t.Error(err)
	}
}

// The network drops, duplicates and reorders messages, and partitions each member in turn. There
// must never be two holders, and fencing tokens must rise.
func TestHistoryIsLinearizableUnderFaults(t *testing.T) {
	var h record
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 5, Seed: 7})
		cl.Network().SetAll(testbed.Link{Delay: time.Millisecond, Jitter: 29 * time.Millisecond, Loss: 0.05})
		cl.Network().SetDisorder(testbed.Disorder{Duplicate: 0.1, Reorder: true})
		startMembers(t, cl, nil)
		h.epoch = time.Now()
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() { h.work(t, i, member(cl, i%5+1), 15) })
		}
		for i := range 5 {
			time.Sleep(2 * time.Second)
			cl.Network().SetOffline(cl.Members()[i], true)
			time.Sleep(2 * time.Second)
			cl.Network().SetOffline(cl.Members()[i], false)
		}
		wg.Wait()
	})
	if len(h.ops) < 200 {
		t.Errorf("%d operations, want at least 200", len(h.ops))
	}
	h.check(t)
}

func TestHistoryIsLinearizableOverTCP(t *testing.T) {
	t.Parallel()
	testsize.LeaveToCI(t)
	const ttl = 5 * time.Second // This is longer than any stall of a busy machine.
	cl := lab.New(t, lab.Options{Nodes: 3, Config: withLeaseTTL(ttl)})
	h := record{epoch: time.Now()}
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() { h.work(t, i, member(cl, i%3+1), 30) })
	}
	wg.Wait()
	h.check(t)
}
