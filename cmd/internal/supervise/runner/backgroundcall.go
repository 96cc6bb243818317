package runner

import (
	"context"
	"os"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/async"
)

// backgroundCall calls Config.WhileRunning while the command is expected to work.
type backgroundCall struct {
	cfg         *Config
	pausedUntil time.Duration      // Until this time, the command may be handling a request to exit.
	cancel      context.CancelFunc // It cancels the latest call, and is nil before the first one.
	done        chan struct{}      // It is closed when the latest call has returned.
}

// update starts or cancels the call. running is true from the start of the command until it exits
// or its termination begins. update does not block.
func (b *backgroundCall) update(running bool) {
	wanted := running && b.cfg.WhileRunning != nil && leaseclock.Now() >= b.pausedUntil
	active := b.cancel != nil && !async.IsClosed(b.done)
	switch {
	case active && !wanted:
		b.cancel()
	case wanted && !active:
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		b.cancel = cancel
		b.done = done
		go func() {
			defer close(done)
			b.cfg.WhileRunning(ctx)
			<-ctx.Done()
		}()
	}
}

// noteSignal pauses the calls for the stop timeout if sig asks the command to exit. If the command
// ignores the signal, the calls resume afterward.
func (b *backgroundCall) noteSignal(sig os.Signal) {
	switch sig {
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT:
		b.pausedUntil = leaseclock.Now() + b.cfg.StopTimeout
	}
}

// close cancels the call, and waits until it has returned.
func (b *backgroundCall) close() {
	if b.cancel != nil {
		b.cancel()
		<-b.done
	}
}
