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
	runWithTTL(t, 3, ttl, time.Millisecond, func(sim *simulation) {
		sim.agents[0].newLocalCaller("leader").runCommand("leader", client.Options{}, defaultGraceShare, func() {
			before := sim.heapAfterCrashes(starts / 4) // This fills the history of events.
			after := sim.heapAfterCrashes(starts - starts/4)
			t.Logf("the heap has %d KiB after %d starts, and %d KiB after %d", before>>10, starts/4, after>>10, starts)
			if after > before+16*starts { // One name is longer than that.
				sim.foundf("conservation: departed clients use memory", "%d bytes", after-before)
			}
		})
	})
}

// heapAfterCrashes starts clients that crash while they hold, watch and wait for locks.
func (sim *simulation) heapAfterCrashes(starts int) uint64 {
	for range starts {
		p := sim.Net.Machine("c1").Start()
		cfg := sim.clientConfig("", p)
		cfg.OnEvent = nil
		node, err := dmutex.Start(cfg)
		if err != nil {
			sim.t.Fatal(err)
		}
		go node.Mutex("leader").Lock(sim.ctx)
		go node.Mutex("leader").Watch(sim.ctx)(func([]status.Holder, error) bool { return true })
		ctx, cancel := context.WithTimeout(sim.ctx, time.Second)
		if _, err := node.Mutex("shared", dmutex.WithShared()).Lock(ctx); err != nil {
			sim.foundf("liveness: a client in a crash loop gets no lock", "%v", err)
		}
		cancel()
		time.Sleep(20 * time.Millisecond)
		p.Kill()
		<-node.Done()
		sim.latest.Store(time.Now().UnixNano())
	}
	time.Sleep(time.Minute)
	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	runtime.ReadMemStats(&memory)
	return memory.HeapAlloc
}
