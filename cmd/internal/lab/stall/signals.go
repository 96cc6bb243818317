package stall

import (
	"os"
	"os/signal"
	"syscall"
)

// CatchIgnored makes child processes receive SIGHUP and SIGINT even if the tests were started with
// those signals ignored, as under nohup. Call it from TestMain.
//
// A child inherits an ignored signal, but not a caught one. The Go runtime already catches the
// other signals.
func CatchIgnored() {
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(sig) {
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
}
