package status_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// The members restart two seconds apart, so locks work after the startup wait of the second one.
func TestInspectionShowsTheRestOfTheStartupWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(string) dmutex.Config { return dmutex.Config{} }})
		for _, name := range c.Names() {
			c.Kill(name)
		}
		for _, name := range c.Names() {
			if _, err := c.Restart(name); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		for _, name := range c.Names() {
			s, _ := proxy.Of(c.Node(name)).Inspect(t.Context(), "x", "")
			if want := "All 3 members have just started; locks can be acquired in 13s"; s.Summary != want {
				t.Errorf("%s: got %q, want %q", name, s.Summary, want)
			}
			if got, want := problem.WhyUnavailable(s.Lock), "cannot be acquired yet: waiting for the startup of n01, n02, n03 (13s left)"; got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
	})
}
