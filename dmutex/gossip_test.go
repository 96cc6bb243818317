package dmutex

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestMembersDistinguishDownFromUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startEach(func(c *Config) { c.inputs().Gossip = true })
		defer w.close()
		setLink := func(up bool) {
			w.net.SetConnected("n01", "n03", up)
			time.Sleep(time.Minute)
		}
		third := func() status.Member { return w.node(1).Status().Members[2] }

		setLink(false)
		if m := third(); m.State != status.StateUnreachable || !m.DownSince.IsZero() {
			t.Errorf("behind a broken link: %+v, want it unreachable", m)
		}
		setLink(true)
		if m := third(); m.State != status.StateUp {
			t.Errorf("after the link has healed: %+v, want it up", m)
		}

		crashed := time.Now()
		w.hosts.Kill("n03")
		for range 60 {
			time.Sleep(time.Second / 4)
			if m := third(); m.State == status.StateUnreachable {
				t.Fatalf("%v after a crash: %+v, want it down", time.Since(crashed), m)
			}
		}
		if m := third(); m.State != status.StateDown || !m.DownSince.After(crashed) || m.Addr != "n03:1" || m.Version != Version() {
			t.Errorf("after a crash: %+v, want it down, with the time, its address and its version", m)
		}
	})
}
