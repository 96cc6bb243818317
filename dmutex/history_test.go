package dmutex

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/history"
)

// record keeps operations with the times between which they took effect.
type record struct {
	mu    sync.Mutex
	epoch time.Time
	ops   []history.Op
}

// add adds an operation that began at call and is over now.
func (r *record) add(op history.Op, call time.Time) {
	back := time.Since(r.epoch)
	r.mu.Lock()
	defer r.mu.Unlock()
	op.Lock, op.Call, op.Return = "x", int64(call.Sub(r.epoch)), int64(back)
	r.ops = append(r.ops, op)
}

// work locks and unlocks a lock, and records it.
func (r *record) work(t *testing.T, client int, n *Node, rounds int) {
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
		if errors.Is(err, ErrLost) {
			continue // without a token nothing was done under it
		}
		if err != nil {
			t.Errorf("%s: token: %v", n.Name(), err)
			return
		}
		r.add(op, call)
		time.Sleep(time.Duration(client+1) * time.Millisecond)
		call = time.Now()
		err = lease.Unlock()
		if errors.Is(err, ErrLost) {
			call = r.epoch // it ended at some time since it was acquired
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

// Under loss, doubles, messages that overtake each other and cuts, what callers see
// is one lock.
func TestHistoryIsThatOfOneLock(t *testing.T) {
	var h record
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5)
		w.net = newFakeNetwork(faults{
			seed: 7, minDelay: time.Millisecond, maxDelay: 30 * time.Millisecond, loss: 0.05, duplicate: 0.1, reorder: true,
		})
		w.startAll()
		defer w.close()
		h.epoch = time.Now()
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() { h.work(t, i, w.node(i%5+1), 15) })
		}
		for i := range 5 {
			time.Sleep(2 * time.Second)
			w.net.Isolate(w.peers[i].Name, true)
			time.Sleep(2 * time.Second)
			w.net.Isolate(w.peers[i].Name, false)
		}
		wg.Wait()
	})
	if len(h.ops) < 200 {
		t.Errorf("%d operations, want at least 200", len(h.ops))
	}
	h.check(t)
}

// The same over real TCP.
func TestHistoryOverTCPIsThatOfOneLock(t *testing.T) {
	nodes := startTCP(t, 3)
	defer closeAll(t, nodes)
	h := record{epoch: time.Now()}
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() { h.work(t, i, nodes[i%3], 30) })
	}
	wg.Wait()
	h.check(t)
}
