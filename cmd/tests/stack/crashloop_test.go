//go:build slow && linux

package stack

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// Each start of a client without a state directory has a new name. The test measures the heap, so
// it must not run in parallel with others.
func TestCrashLoopLeavesMemoryFlat(t *testing.T) {
	const starts = 20_000
	runWithTTL(t, 3, ttl, time.Millisecond, func(w *world) {
		w.agents[0].newLocalCaller("leader").runCommand("leader", client.Options{}, defaultGraceShare, func() {
			before := w.heapAfterCrashes(starts / 4) // This fills the history of events.
			after := w.heapAfterCrashes(starts - starts/4)
			t.Logf("the heap has %d KiB after %d starts, and %d KiB after %d", before>>10, starts/4, after>>10, starts)
			if after > before+16*starts { // One name is longer than that.
				w.foundf("conservation: departed clients use memory", "%d bytes", after-before)
			}
		})
	})
}

// heapAfterCrashes starts clients that crash while they hold, watch and wait for locks.
func (w *world) heapAfterCrashes(starts int) uint64 {
	for range starts {
		p := w.net.Machine("c1").Start()
		cfg := w.clientConfig("", p)
		cfg.OnEvent = nil
		node, err := dmutex.Start(cfg)
		if err != nil {
			w.t.Fatal(err)
		}
		go node.Mutex("leader").Lock(w.ctx)
		go node.Mutex("leader").Watch(w.ctx)(func([]status.Holder, error) bool { return true })
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		if _, err := node.Mutex("shared", dmutex.WithShared()).Lock(ctx); err != nil {
			w.foundf("liveness: a client in a crash loop gets no lock", "%v", err)
		}
		cancel()
		time.Sleep(20 * time.Millisecond)
		p.Kill()
		<-node.Done()
		w.latest.Store(time.Now().UnixNano())
	}
	time.Sleep(time.Minute)
	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	runtime.ReadMemStats(&memory)
	return memory.HeapAlloc
}
