package agent

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/sirupsen/logrus/hooks/test"
)

// startReporting runs reportTo with a watchdog. The node reports the errors that are sent on
// the returned channel, and hangs in between. The returned function reads the next notification, or
// returns "" after a timeout.
func startReporting(t *testing.T) (readiness chan<- error, next func(timeout time.Duration) string) {
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "2000")
	t.Setenv("WATCHDOG_PID", strconv.Itoa(os.Getpid()))
	results, done := make(chan error), make(chan struct{})
	go func() {
		defer close(done)
		log, _ := test.NewNullLogger()
		n := dialSystemd(log)
		defer n.Close()
		_ = os.Remove(path) // The notifier must not need another socket.
		reportTo(t.Context(), n, func() error { return <-results })
	}()
	t.Cleanup(func() {
		close(results)
		_ = socket.Close()
		<-done
	})
	return results, func(timeout time.Duration) string {
		_ = socket.SetDeadline(time.Now().Add(timeout))
		message := make([]byte, 4096)
		n, _, _ := socket.ReadFrom(message)
		return string(message[:n])
	}
}

func TestSystemdFollowsTheNode(t *testing.T) {
	readiness, next := startReporting(t)
	expect := func(messages ...string) {
		t.Helper()
		for _, want := range messages {
			if got := next(time.Minute); got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	}
	expect("READY=1")
	readiness <- errors.New("no quorum\nat all")
	expect(`STATUS=not ready: no quorum\nat all`, "WATCHDOG=1")
	readiness <- nil
	expect("STATUS=ready to grant and acquire locks", "WATCHDOG=1")
	readiness <- nil
	expect("WATCHDOG=1") // An unchanged status is not repeated.
	if got := next(100 * time.Millisecond); got != "" {
		t.Errorf("got %q while the node hangs, want the watchdog to starve", got)
	}
}

func TestNothingIsReportedWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	log, lines := test.NewNullLogger()
	reportTo(t.Context(), dialSystemd(log), func() error { panic("the node is polled") })
	if entry := lines.LastEntry(); entry != nil {
		t.Errorf("logged %q, want nothing", entry.Message)
	}
}
