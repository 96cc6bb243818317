package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

// These constants determine the counters of Options.Values.
const (
	concurrentCounters = 2
	// counterLifetime is the number of lease TTLs after which the workers move on to new counters.
	// The cost of the check grows quadratically with the operations on one counter.
	counterLifetime = 60
	// operationTimeout is the number of lease TTLs after which a worker gives up an operation.
	operationTimeout = 3
)

// counters increments the values of some locks by compare-and-swap, and records the history. A
// value consists of the count and of a suffix that makes each write unique, such as "17 n2/40".
type counters struct {
	run *run

	mu      sync.Mutex
	history map[string][]operation // By lock name.
}

// work increments and reads counters through one node until ctx is done.
func (c *counters) work(ctx context.Context, node string, random *rand.Rand) {
	ttl := c.run.TTL
	known := make(map[string]string)
	for seq := 1; async.Sleep(ctx, time.Duration(random.Int64N(int64(ttl/4)))); seq++ {
		lock := fmt.Sprintf("counter-%d-%d", 1+c.run.elapsed()/(counterLifetime*ttl), 1+random.IntN(concurrentCounters))
		if random.IntN(4) == 0 {
			if op := c.perform(ctx, node, lock, operation{}); !op.failed {
				known[lock] = op.found
			}
			continue
		}
		// The first attempt usually fails its comparison, and returns the value for the second.
		for attempt := range 2 {
			next := fmt.Sprintf("%d %s/%d.%d", countOf(known[lock])+1, node, seq, attempt)
			op := c.perform(ctx, node, lock, operation{expected: known[lock], next: next})
			if op.failed {
				break
			}
			known[lock] = op.found
			if op.swapped() {
				known[lock] = next
				break
			}
		}
	}
}

// countOf returns the count in a counter's value. It is zero for a counter without a value.
func countOf(value string) int {
	digits, _, _ := strings.Cut(value, " ")
	count, _ := strconv.Atoi(digits)
	return count
}

// perform carries out an operation, records it, and returns it with its outcome.
func (c *counters) perform(ctx context.Context, node, lock string, op operation) operation {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout*c.run.TTL)
	defer cancel()
	var err error
	op.called = c.run.target.Now()
	if op.next == "" {
		op.found, err = c.run.target.ReadValue(ctx, node, lock)
	} else {
		op.found, err = c.run.target.CompareAndSwap(ctx, node, lock, op.expected, op.next)
	}
	op.returned = c.run.target.Now()
	op.failed = err != nil
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history[lock] = append(c.history[lock], op)
	return op
}

// Values describes the counters of a run with Options.Values.
type Values struct {
	Counters int `json:"counters"`
	// The number of swaps that were acknowledged.
	Swaps int `json:"swaps"`
	// The number of operations that returned a value without changing it.
	Reads int `json:"reads"`
	// The number of swaps that ended with an error, and may therefore have happened.
	Unknown int `json:"unknown"`
	// The sum of the counters at the end. It is between Swaps and Swaps plus Unknown.
	Sum int `json:"sum"`
}

// checkRecovery checks that a counter can be read, and that each node increments it at the first
// attempt. It returns the value before those increments.
func (c *counters) checkRecovery(ctx context.Context, lock string, report *Report) string {
	nodes := c.run.plan.Nodes
	read := c.perform(ctx, nodes[0], lock, operation{})
	if read.failed {
		report.fail("%s could not be read after the faults", lock)
		return ""
	}
	value := read.found
	for _, node := range nodes {
		next := fmt.Sprintf("%d %s/last", countOf(value)+1, node)
		switch op := c.perform(ctx, node, lock, operation{expected: value, next: next}); {
		case op.failed:
			report.fail("%s could not increment %s after the faults", node, lock)
		case op.swapped():
			value = next
		default: // A swap that a worker has abandoned may have happened since the read.
			value = op.found
		}
	}
	return read.found
}

// check uses each counter a last time, and checks that its history is linearizable. The workers
// and the faults must have stopped.
func (c *counters) check(ctx context.Context, report *Report) {
	v := &report.Values
	for _, lock := range slices.Sorted(maps.Keys(c.history)) {
		during := len(c.history[lock])
		last := c.checkRecovery(ctx, lock, report)
		if err := checkLinearizable(c.history[lock]); err != nil {
			report.fail("%s: %v", lock, err)
		}
		v.Counters++
		v.Sum += countOf(last)
		for _, op := range c.history[lock][:during] {
			switch {
			case op.swapped():
				v.Swaps++
			case !op.failed:
				v.Reads++
			case op.next != "":
				v.Unknown++
			}
		}
	}
	if v.Swaps == 0 {
		report.fail("there was nothing to check: no counter was incremented")
	}
}
