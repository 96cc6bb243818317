package chaos

import (
	"context"
	"fmt"

	"github.com/treequorum/dmutex/transport/x/async"
)

// Leaks compares the resources of the longest-running node before and after a restart.
type Leaks struct {
	Node    string  `json:"node"`
	Seconds float64 `json:"seconds"` // The node had been running for at least this long.
	Old     Usage   `json:"old"`
	Fresh   Usage   `json:"fresh"`
}

// checkLeaks fails the report if the node that has run through the second half of the plan
// (Plan.Veteran) uses far more resources than it does after a restart. The workers must have
// stopped.
func (r *run) checkLeaks(ctx context.Context, report *Report) {
	report.Leaks = Leaks{Node: r.plan.Veteran, Seconds: (r.For / 2).Seconds()}
	r.logf("Measuring the resources of %s before and after a restart.", r.plan.Veteran)
	if err := r.measureLeaks(ctx, &report.Leaks); err != nil {
		report.fail("cannot check %s for leaks: %v", r.plan.Veteran, err)
		return
	}
	report.compareUsage()
}

func (r *run) measureLeaks(ctx context.Context, l *Leaks) (err error) {
	if l.Old, err = r.idleUsage(ctx, l.Node); err != nil {
		return err
	}
	if err := r.target.Shutdown(ctx, l.Node); err != nil {
		return fmt.Errorf("shut down: %w", err)
	}
	if err := r.target.Start(ctx, l.Node); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	l.Fresh, err = r.idleUsage(ctx, l.Node)
	return err
}

// idleUsage measures a node after its sessions and timers have had time to expire.
func (r *run) idleUsage(ctx context.Context, node string) (Usage, error) {
	if !async.Sleep(ctx, 2*r.TTL) {
		return Usage{}, ctx.Err()
	}
	return r.target.Usage(ctx, node)
}

// compareUsage fails the report if the long-running process seems to leak. It allows that process
// 1.5 times the goroutines and descriptors of the restarted one and twice its memory, each plus a
// constant.
func (r *Report) compareUsage() {
	const goroutines, descriptors, memory = 20, 20, 32 << 20
	old := r.Leaks.Old
	fresh := r.Leaks.Fresh
	if old.Goroutines > fresh.Goroutines*3/2+goroutines {
		r.fail("%s had %d goroutines, but only %d after a restart", r.Leaks.Node, old.Goroutines, fresh.Goroutines)
	}
	if old.Descriptors > fresh.Descriptors*3/2+descriptors {
		r.fail("%s had %d open descriptors, but only %d after a restart",
			r.Leaks.Node, old.Descriptors, fresh.Descriptors)
	}
	if old.Bytes > 2*fresh.Bytes+memory {
		r.fail("%s used %d MiB of memory, but only %d MiB after a restart",
			r.Leaks.Node, old.Bytes>>20, fresh.Bytes>>20)
	}
}
