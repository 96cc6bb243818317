package node

import (
	"maps"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// messagesPerTTL runs the cluster, and returns how many messages of each type each member has sent
// and received in an average lease TTL. It leaves out the messages of package value.
func (c *cluster) messagesPerTTL(ttl Duration) map[string]map[MessageType]float64 {
	const ttls = 8
	c.reset()
	c.run(ttls * ttl)
	counts := make(map[string]map[MessageType]float64)
	for _, name := range c.members {
		counts[name] = make(map[MessageType]float64)
		for i := range c.sent {
			if m := &c.sent[i]; m.Value == nil && (m.From == name || m.To == name) {
				counts[name][m.Type] += 1.0 / ttls
			}
		}
	}
	return counts
}

func checkTraffic(t *testing.T, role string, counts map[MessageType]float64, limit float64) {
	t.Helper()
	var total float64
	for count := range maps.Values(counts) {
		total += count
	}
	t.Logf("%s: %.0f messages per TTL: %v", role, total, counts)
	if total > limit {
		t.Errorf("%s sends and receives %.0f messages per TTL, want at most %.0f", role, total, limit)
	}
}

// Five members elect a leader, and each of them watches the lock. The numbers of messages per lease
// TTL must not grow with the TTL, so that a longer TTL saves traffic in proportion.
func TestCost_TrafficOfAnElection(t *testing.T) {
	for _, ttl := range testsize.First(1, []Duration{longTTL, 10 * Second, 60 * Second}) {
		c := emptyClusterWith(t, 5, func(cfg *Config) { cfg.LeaseTTL = ttl })
		c.run(4 * ttl)
		checkTraffic(t, "an idle member", c.messagesPerTTL(ttl)["a"], 64)
		for _, name := range c.members {
			c.watch(name, lockL)
			c.lockWith(name, lockL, CallOptions{Token: true, LongHold: true})
			c.run(ttl / 7)
		}
		c.run(2 * ttl)
		counts := c.messagesPerTTL(ttl)
		checkTraffic(t, "the leader", counts["a"], 210)
		for _, name := range c.members[1:] {
			checkTraffic(t, "the standby "+name, counts[name], 150) // The period may include one more retry.
		}
	}
}
