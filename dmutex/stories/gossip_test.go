package stories

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
)

func TestMembersDistinguishDownFromUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3})
		startMembers(t, cl, func(c *dmutex.Config) { hidden.Pointer(c).Gossip = true })
		setLink := func(up bool) {
			cl.Network().SetConnected("n01", "n03", up)
			time.Sleep(time.Minute)
		}
		third := func() status.Member { return member(cl, 1).Status().Members[2] }

		setLink(false)
		if m := third(); m.State != status.StateUnreachable || !m.DownSince.IsZero() {
			t.Errorf("behind a broken link: %+v, want it unreachable", m)
		}
		setLink(true)
		if m := third(); m.State != status.StateUp {
			t.Errorf("after the link has healed: %+v, want it up", m)
		}

		crashed := time.Now()
		cl.Kill("n03")
		for range 60 {
			time.Sleep(time.Second / 4)
			if m := third(); m.State == status.StateUnreachable {
				t.Fatalf("%v after a crash: %+v, want it down", time.Since(crashed), m)
			}
		}
		if m := third(); m.State != status.StateDown || !m.DownSince.After(crashed) || m.Addr != "n03:1" || m.Version != dmutex.Version() {
			t.Errorf("after a crash: %+v, want it down, with the time, its address and its version", m)
		}
	})
}
