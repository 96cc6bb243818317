package api

import (
	"context"
	"sync/atomic"
	"time"
)

// hangTime is how long the node leaves a question without an answer before it hangs for good.
// Its locks are lost by then, as a rule. Nothing that it does waits for a disk, a network or a
// caller, so that only a fault of this program takes so long.
const hangTime = 30 * time.Second

// beat is how often the node is asked.
const beat = time.Second

// pulse tells whether a node still answers.
type liveness struct{ missed atomic.Int64 } // beats without an answer

func (p *liveness) hangs() bool { return time.Duration(p.missed.Load())*beat >= hangTime }

// take asks the node again and again until ctx ends. It counts beats and reads no clock: while
// the machine or this process is paused there are none, and the node is not to blame.
func (p *liveness) take(ctx context.Context, ask func() error) {
	ticker := time.NewTicker(beat)
	defer ticker.Stop()
	asking, answers := false, make(chan struct{}, 1)
	for {
		select {
		case <-ticker.C:
			if asking {
				p.missed.Add(1)
				continue
			}
			asking = true
			go func() {
				_ = ask() // whatever it says
				answers <- struct{}{}
			}()
		case <-answers:
			asking = false
			p.missed.Store(0)
		case <-ctx.Done():
			return
		}
	}
}
