//go:build unix

package runner

import (
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A machine that starts hundreds of commands at once can delay a guard for minutes.
func TestStartTimeoutExcludesSupervisorPauses(t *testing.T) {
	for _, test := range []struct {
		tick, pause, delay time.Duration // The supervisor's pause precedes the guard's delay.
		signaled, ready    bool
	}{
		{tick: 100 * time.Millisecond, pause: time.Hour, delay: 9 * time.Minute, ready: true},
		{tick: 100 * time.Millisecond, delay: 11 * time.Minute},
		{tick: time.Hour, delay: 9 * time.Minute, ready: true},
		{tick: time.Hour, delay: 9 * time.Second, signaled: true, ready: true},
		{tick: time.Hour, delay: 11 * time.Second, signaled: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &guardHandle{reports: make(chan message, 1), gone: make(chan struct{})}
			g.group.Guard = os.Getpid()
			g.files.Control = -1
			close(g.gone) // The handle must not kill this process.
			time.AfterFunc(test.pause+test.delay, func() { g.reports <- message{Kind: messageArmed} })
			cfg := &Config{Tick: test.tick, Signals: make(chan os.Signal, 1)}
			if test.signaled {
				cfg.Signals <- os.Interrupt
			}
			_, err := g.await(messageArmed, cfg, sync.OnceFunc(func() { time.Sleep(test.pause) }))
			if (err == nil) != test.ready {
				t.Errorf("%+v: got the error %v", test, err)
			}
		})
	}
}
