package api

import (
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// A brief lease needs the grants of one path of the tree. Other leases collect those of all members.
func TestBriefLeasesCostFewerMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 7})
		cfg := dmutex.DefaultLocalConfig()
		node := NodeOf(c.Node("n01"), &cfg)
		requests := func(opts LockOptions) uint64 {
			before := c.Node("n01").Stats().SentByType["Request"]
			lease, err := node.Lock(t.Context(), "job", opts, nil)
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if err := lease.Unlock(); err != nil {
				t.Error(err)
			}
			return c.Node("n01").Stats().SentByType["Request"] - before
		}
		if brief, long := requests(LockOptions{Brief: true}), requests(LockOptions{}); brief > 3 || long != 6 {
			t.Errorf("%d and %d members were asked, want 3 at most, and all 6 others", brief, long)
		}
	})
}
