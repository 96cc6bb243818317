package node

import (
	"slices"
	"testing"
)

// withTTLs gives the named nodes other lease TTLs. Later changes of the map affect later starts.
func withTTLs(ttls map[string]Duration) func(*Config) {
	return func(cfg *Config) {
		if ttl, ok := ttls[cfg.Name]; ok {
			cfg.LeaseTTL = ttl
		}
	}
}

// clusterWithClient returns a ready cluster with the client x, which has no TTL in its settings.
func clusterWithClient(t *testing.T, members int) *cluster {
	t.Helper()
	c := readyCluster(t, members, withTTLs(map[string]Duration{"x": 0}))
	c.start("x")
	return c
}

func (c *cluster) wantTTL(name string, want Duration) {
	c.tb.Helper()
	if got := c.status(name).LeaseTTL; got != want {
		c.tb.Errorf("%s has the TTL %d, want %d", name, got, want)
	}
}

func TestR29_ClientUsesTheTTLOfTheMembers(t *testing.T) {
	for _, configured := range []Duration{0, oneT / 10, 10 * oneT} {
		c := readyCluster(t, 3, withTTLs(map[string]Duration{"x": configured}))
		c.start("x")
		c.wantTTL("x", 0)
		call := c.lock("x", lockL)
		c.run(4 * c.delay)
		c.mustAcquire("x", call)
		c.wantTTL("x", oneT)
		if left := c.validityOf("x", call); left > oneT*9/10 || left < oneT/2 {
			t.Errorf("with the setting %d, the lease has %d ns left", configured, left)
		}
		c.run(10 * oneT)
		if !c.unlock("x", call) {
			t.Error("the lease was lost")
		}
	}
}

func TestR29_MemberWithAnotherTTLGetsNoSession(t *testing.T) {
	c := readyCluster(t, 3, withTTLs(map[string]Duration{"c": oneT / 10}))
	c.run(oneT)
	if slices.ContainsFunc(c.sent, func(m Message) bool { return m.From != "c" && m.To == "c" && m.Session != 0 }) {
		t.Error("a member has opened a session for a member with another TTL")
	}
}

func TestR29_ClientIgnoresOneMemberWithAnotherTTL(t *testing.T) {
	for _, odd := range letters(3) {
		for _, ttl := range []Duration{oneT / 10, 2 * oneT} {
			c := readyCluster(t, 3, withTTLs(map[string]Duration{"x": 0, odd: ttl}))
			c.start("x")
			c.acquire("x", lockL)
			c.wantTTL("x", oneT)
		}
	}
}

func TestR29_ClientFollowsAChangeOfTheMembersTTL(t *testing.T) {
	for _, next := range []Duration{oneT / 4, 2 * oneT} {
		ttls := map[string]Duration{"x": 0}
		c := readyCluster(t, 3, withTTLs(ttls))
		c.start("x")
		c.run(oneT)
		for _, name := range c.members {
			ttls[name] = next
			c.restart(name)
		}
		c.run(3 * oneT)
		h := c.acquire("x", lockL)
		c.run(4 * oneT)
		if !c.unlock("x", h.call) {
			t.Errorf("with the TTL %d, the lease was lost", next)
		}
		c.wantTTL("x", next)
	}
}

func TestR29_ClientResumesWithTheTTLOfTheMembers(t *testing.T) {
	c := clusterWithClient(t, 3)
	c.run(oneT)
	cfg := testConfig("x", c.members)
	cfg.LeaseTTL = 7 * oneT
	n, err := Resume(cfg, suspend(c.nodes["x"], c.clock("x")), c.clock("x"), int64(c.now))
	if err != nil || n.LeaseTTL() != oneT {
		t.Errorf("the client has forgotten the members' TTL, or has the error %v", err)
	}
}
