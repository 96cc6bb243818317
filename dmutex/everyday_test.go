package dmutex

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

// A member restarts, and its first grant goes to a waiting client, which dies before it can
// yield. The holder keeps the lock, and gets that grant in the end: it can lose another member.
func TestFirstGrantAfterARestartGoesToTheDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startPlain()
		defer w.close()
		ttl := w.node(1).cfg.LeaseTTL
		held := mustLock(t, w.client("holder").Mutex("x", WithLongHold()))
		waiter := w.client("waiter")
		w.crash("n02")
		w.link("holder", "n02", false) // so that the waiter comes first
		w.start("n02", plain)
		time.Sleep(ttl * 3 / 2)
		granted := make(chan string, 1)
		w.tap.watch(func(m *node.Message) {
			if m.Type == node.MsgGrant && m.From == "n02" && len(granted) == 0 {
				granted <- m.To
			}
		})
		go func() { _, _ = waiter.Mutex("x").Lock(t.Context()) }()
		if first := receive(t, granted); first != "waiter" {
			t.Fatalf("the first grant went to %s", first)
		}
		w.crash("waiter")
		w.link("holder", "n02", true)
		time.Sleep(ttl / 2)
		w.crash("n03")
		time.Sleep(5 * ttl)
		mustUnlock(t, held)
	})
}
