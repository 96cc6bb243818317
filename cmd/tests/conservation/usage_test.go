//go:build linux && !race

package conservation

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

const (
	// maxBytes is the growth for each repetition that counts as a leak.
	maxBytes = 140
	// smallObject is the size up to which objects are counted in bytes. Larger ones are counted by
	// their number.
	smallObject = 512
	// largeArray is the size above which no connection keeps a buffer.
	largeArray = 16 << 10
	// profileRate makes the heap profile contain practically every large array.
	profileRate = largeArray / 4
	// heapSlack is more than all buffers and maps together grow by chance.
	heapSlack = 1 << 20
	// maxHandles is the number of further goroutines or descriptors that counts as a leak.
	maxHandles = 5
)

// usage is what the test's process and the simulated machines use.
//
// The size of the live heap varies by far more than a small leak adds, because buffers follow the
// latest bursts, and a map of a constant size may double at any time. Those are few objects. A leak
// consists of many objects, or of an array that keeps growing, so these are also measured alone.
type usage struct {
	heap        int            // The bytes of all live objects.
	small       map[int]int    // The number of the small ones, by their size.
	others      int            // The number of the other ones.
	arrays      map[string]int // The bytes of the large arrays, by the function that allocates them.
	goroutines  int
	descriptors int
}

// leaksSince describes each growth that is too much for a number of repetitions.
func (u usage) leaksSince(before usage, count int) (leaks []string) {
	check := func(growth, limit int, unit string) {
		if growth >= limit {
			leaks = append(leaks, fmt.Sprint(growth, " ", unit))
		}
	}
	check(u.heap-before.heap, count*maxBytes+heapSlack, "bytes of heap")
	check(u.smallGrowth(before), count*maxBytes, "bytes in small objects")
	check(u.others-before.others, count/2, "large objects")
	check(u.goroutines-before.goroutines, maxHandles, "goroutines")
	check(u.descriptors-before.descriptors, maxHandles, "descriptors")
	return leaks
}

// smallGrowth returns the bytes of the further small objects. Objects of one size that were freed
// must not hide a leak of another size, so it ignores the sizes that have become rarer.
func (u usage) smallGrowth(before usage) (bytes int) {
	for size, objects := range u.small {
		bytes += size * max(0, objects-before.small[size])
	}
	return bytes
}

// grownArrays returns the functions whose arrays have grown too much for a number of repetitions.
// The limit is lower than for other objects, because an array may have had room for some of them.
func (u usage) grownArrays(before usage, count int) (functions []string) {
	for function, bytes := range u.arrays {
		if bytes-before.arrays[function] >= count*maxBytes/2 {
			functions = append(functions, function)
		}
	}
	return functions
}

// measure sets w.used. It first lets everything expire that is kept for a time, and displaces
// everything that is kept up to a number.
func (p *participants) measure() {
	p.runWave(filler(), fillers)
	synctest.Sleep(settleTime)
	files, _ := os.ReadDir("/proc/self/fd")
	u := usage{small: make(map[int]int), goroutines: runtime.NumGoroutine(), descriptors: len(files)}
	for _, h := range p.hosts {
		u.descriptors += h.Sockets()
	}
	for range 3 { // Pools, objects with cleanups and the heap profile lag behind a collection.
		runtime.GC()
		runtime.Gosched()
	}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	u.heap = int(stats.HeapAlloc)
	u.others = int(stats.HeapObjects)
	for _, class := range stats.BySize {
		if live := int(class.Mallocs - class.Frees); class.Size <= smallObject {
			u.small[int(class.Size)] = live
			u.others -= live
		}
	}
	u.arrays = largeArrays()
	p.used = u
	p.writeProfile()
}

// largeArrays returns the bytes of the live large objects, by the function that has allocated them.
func largeArrays() map[string]int {
	count, _ := runtime.MemProfile(nil, false)
	records := make([]runtime.MemProfileRecord, 2*count)
	count, _ = runtime.MemProfile(records, false)
	arrays := make(map[string]int)
	for _, r := range records[:count] {
		if r.InUseBytes() <= r.InUseObjects()*largeArray {
			continue
		}
		if function := allocator(r.Stack()); !growsByChance(function) {
			arrays[function] += int(r.InUseBytes())
		}
	}
	return arrays
}

// growsByChance reports whether a function allocates the table of a map or of the timers, whose
// entries count as small objects, or a buffer that is as large as the largest burst so far.
func growsByChance(function string) bool {
	const core = "github.com/treequorum/dmutex/node."
	return hasPrefix(function, "internal/runtime/maps.", "runtime.map", "runtime.(*timers).", "crypto/tls.", core+"(*outbox).", core+"(*environment).send")
}

// allocator returns the innermost function of a stack that does not just allocate for its caller.
func allocator(stack []uintptr) string {
	for frames := runtime.CallersFrames(stack); ; {
		frame, more := frames.Next()
		if !more || !hasPrefix(frame.Function, "runtime.", "bytes.", "slices.") || growsByChance(frame.Function) {
			return frame.Function
		}
	}
}

func hasPrefix(text string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// writeProfile writes a heap profile if the flag -profiles asks for it, and keeps the previous one.
func (p *participants) writeProfile() {
	if *profiles == "" {
		return
	}
	after := filepath.Join(*profiles, "after.pprof")
	_ = os.Rename(after, filepath.Join(*profiles, "before.pprof")) // There is none at first.
	file, err := os.Create(after)
	p.check(err)
	defer file.Close()
	p.check(pprof.WriteHeapProfile(file))
}

// After a rename, a buffer of the core would fail TestConservation whenever its largest burst grows.
func TestCoreHasTheBuffersThatGrowByChance(t *testing.T) {
	source, err := os.ReadFile("../../../node/environment.go")
	for _, method := range []string{"*environment) send(", "*outbox) "} {
		if !strings.Contains(string(source), method) {
			t.Errorf("node/environment.go lacks %q (%v): correct growsByChance", method, err)
		}
	}
}
