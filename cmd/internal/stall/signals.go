package stall

import (
	"os"
	"os/signal"
	"syscall"
)

// CatchIgnored is for TestMain: programs that the tests start get HUP and INT, also when whoever
// started the tests had them ignore these, as nohup does. Other signals the runtime catches
// itself, and what is caught is not ignored by those who are started.
func CatchIgnored() {
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(sig) {
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
}
