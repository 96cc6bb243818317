//go:build linux

package stack

import (
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// maxTraceLines limits the memory of a run in which something loops.
const maxTraceLines = 20_000

// trace records what happens in one run, and what the checkers find.
type trace struct {
	test     string // The name of the test.
	seed     uint64
	features []string // The enabled features, or nil if the seed chooses them.

	limit time.Duration // It replaces virtualTimeLimit, unless it is zero.

	latest atomic.Int64 // The virtual time of the latest note.

	mu       sync.Mutex
	began    time.Time
	lines    []string
	findings map[string]string // The first finding of each kind.
}

func (tr *trace) notef(format string, args ...any) {
	tr.latest.Store(time.Now().UnixNano())
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if len(tr.lines) < maxTraceLines {
		tr.lines = append(tr.lines, fmt.Sprintf("%10.6f ", time.Since(tr.began).Seconds())+fmt.Sprintf(format, args...))
	}
}

// foundf records a broken promise. The kind is the same for all seeds.
func (tr *trace) foundf(kind, format string, args ...any) {
	detail := fmt.Sprintf(format, args...)
	tr.notef("FOUND %s: %s", kind, detail)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.findings == nil {
		tr.findings = make(map[string]string)
	}
	if tr.findings[kind] == "" {
		tr.findings[kind] = fmt.Sprintf("at %.6f: %s", time.Since(tr.began).Seconds(), detail)
	}
}

func (tr *trace) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return "trace:\n" + strings.Join(tr.lines, "\n")
}

// summary lists the findings. It is empty if there are none.
func (tr *trace) summary() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if len(tr.findings) == 0 {
		return ""
	}
	var b strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(tr.findings)) {
		fmt.Fprintf(&b, "seed %d found [%s] %s\n", tr.seed, kind, tr.findings[kind])
	}
	return b.String() + tr.replay()
}

func (tr *trace) replay() string {
	if tr.features != nil {
		return fmt.Sprintf("repeat it with: go test -tags slow ./cmd/tests/stack -run %q -count 20 -cpu 2,8", tr.test)
	}
	return fmt.Sprintf("repeat it with: TEST_SEED=%d go test %s./cmd/tests/stack -run '%s$' -seeds 1 -count 20",
		tr.seed, testsize.Of("", "-tags slow "), path.Dir(tr.test))
}

// random is the random source of one actor, whose choices thus do not depend on other goroutines.
type random struct{ *rand.Rand }

func (tr *trace) random(actor ...any) random {
	h := fnv.New64a()
	_, _ = io.WriteString(h, fmt.Sprintln(actor...))
	return random{rand.New(rand.NewPCG(tr.seed, h.Sum64()))}
}

// enables reports whether the seed enables a fault, a workload or a variant of the setup.
func (tr *trace) enables(feature string) bool {
	if tr.features != nil {
		return slices.Contains(tr.features, feature)
	}
	return tr.random("enables", feature).oneIn(2) && !slices.Contains(strings.Split(*omit, ","), feature)
}

// between returns a duration whose logarithm is uniformly distributed.
func (d random) between(low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), d.Float64()))
}

func (d random) oneIn(n int) bool { return d.IntN(n) == 0 }

// fork returns a source for another goroutine.
func (d random) fork() random { return random{rand.New(rand.NewPCG(d.Uint64(), d.Uint64()))} }

func pick[T any](d random, list ...T) T { return list[d.IntN(len(list))] }
