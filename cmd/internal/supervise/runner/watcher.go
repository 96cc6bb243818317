package runner

import (
	"context"
	"os"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/transport/x/async"
)

// watcher calls Config.Watch while the command is expected to work.
type watcher struct {
	cfg         *Config
	pausedUntil time.Duration      // Until this time, the command may be handling a request to exit.
	cancel      context.CancelFunc // It cancels the latest call, and is nil before the first one.
	done        chan struct{}      // It is closed when the latest call has returned.
}

// update starts or cancels the call. running is true from the start of the command until it exits
// or its termination begins. update does not block.
func (w *watcher) update(running bool) {
	wanted := running && w.cfg.Watch != nil && leaseclock.Now() >= w.pausedUntil
	active := w.cancel != nil && !async.IsClosed(w.done)
	switch {
	case active && !wanted:
		w.cancel()
	case wanted && !active:
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		w.cancel = cancel
		w.done = done
		go func() {
			defer close(done)
			w.cfg.Watch(ctx)
			<-ctx.Done()
		}()
	}
}

// noteSignal pauses the watch for the stop timeout if sig asks the command to exit. A command that
// ignores the signal is watched again afterward.
func (w *watcher) noteSignal(sig os.Signal) {
	switch sig {
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT:
		w.pausedUntil = leaseclock.Now() + w.cfg.StopTimeout
	}
}

// close cancels the call, and waits until it has returned.
func (w *watcher) close() {
	if w.cancel != nil {
		w.cancel()
		<-w.done
	}
}
