//go:build unix

package runner

import (
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartTimeoutExcludesSupervisorPauses(t *testing.T) {
	for _, test := range []struct {
		tick, pause, delay time.Duration // The supervisor's pause precedes the guard's delay.
		ready              bool
	}{
		{tick: 10 * time.Millisecond, pause: time.Minute, delay: 9 * time.Second, ready: true},
		{tick: 10 * time.Millisecond, delay: 11 * time.Second},
		{tick: time.Hour, delay: 9 * time.Second, ready: true},
		{tick: time.Hour, delay: 11 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &guardHandle{reports: make(chan message, 1), gone: make(chan struct{})}
			g.group.Guard = os.Getpid()
			g.files.Control = -1
			close(g.gone) // The handle must not kill this process.
			time.AfterFunc(test.pause+test.delay, func() { g.reports <- message{Kind: messageArmed} })
			_, err := g.await(messageArmed, test.tick, sync.OnceFunc(func() { time.Sleep(test.pause) }))
			if (err == nil) != test.ready {
				t.Errorf("%+v: got the error %v", test, err)
			}
		})
	}
}
