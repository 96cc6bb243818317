//go:build slow

package stories

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
)

func TestWaitersForSlotsSendFewMessages(t *testing.T) {
	const slots, waiters, seconds = 50, 200, 6
	withClients(t, slots+waiters, func(t *testing.T, c *lab.Cluster, clients []*dmutex.Node) {
		for _, n := range clients {
			go func() { _, _ = n.Mutex("db", dmutex.WithLimit(slots)).Lock(t.Context()) }()
		}
		time.Sleep(3 * time.Second)
		rate := messagesDuring(c, func() { time.Sleep(seconds * time.Second) }) / seconds
		lock, err := clients[0].Mutex("db").Inspect(t.Context())
		t.Logf("%d callers wait for %d slots at %d messages a second", lock.Waiting, len(lock.Holders), rate)
		if err != nil || len(lock.Holders) != slots || lock.Waiting != waiters || rate >= 1000 {
			t.Errorf("got %v, want %d waiters for %d slots at under 1,000 messages a second", err, waiters, slots)
		}
	})
}
