package server

import (
	"context"
	"sync/atomic"
	"time"
)

// hangTime is how long a probe may go unanswered before the node counts as hung. The node never
// waits for a disk, the network or a caller, so only a bug can block it for that long.
const hangTime = 30 * time.Second

// probeInterval is the time between two probes of the node.
const probeInterval = time.Second

// liveness detects a node that has stopped responding.
type liveness struct {
	missed atomic.Int64 // The number of intervals for which the current probe has been pending.
}

func (l *liveness) hangs() bool { return time.Duration(l.missed.Load())*probeInterval >= hangTime }

// run probes the node until ctx is done. It counts ticks instead of reading a clock, so that a
// pause of the machine or of this process is not blamed on the node.
func (l *liveness) run(ctx context.Context, probe func() error) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	pending := false
	returned := make(chan struct{}, 1)
	for {
		select {
		case <-ticker.C:
			if pending {
				l.missed.Add(1)
				continue
			}
			pending = true
			go func() {
				_ = probe() // Any result proves that the node responds.
				returned <- struct{}{}
			}()
		case <-returned:
			pending = false
			l.missed.Store(0)
		case <-ctx.Done():
			return
		}
	}
}
