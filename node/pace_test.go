package node

import (
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// longTTL is a TTL above MaxPace.
const longTTL = 5 * MaxPace

// startedCluster starts voters with empty directories and the given TTL, and the client x.
func startedCluster(t *testing.T, members int, ttl Duration) *cluster {
	t.Helper()
	c := emptyClusterWith(t, members, func(cfg *Config) { cfg.LeaseTTL = ttl })
	c.start("x")
	return c
}

// timeToAcquire returns how long a call takes to acquire a lock and its token.
func (c *cluster) timeToAcquire(name string, opt CallOptions) Duration {
	c.tb.Helper()
	began := c.now
	call := c.lockWith(name, lockL, opt)
	for c.event(name, EventAcquired, call) == nil && c.now < began.Add(2*longTTL) {
		c.run(c.delay)
	}
	c.mustAcquire(name, call)
	for c.token(name, call, c.delay) == 0 && c.now < began.Add(2*longTTL) {
	}
	c.unlock(name, call)
	return c.now.Sub(began)
}

func TestLongTTLDelaysNoCallAfterTheDeathOfAMember(t *testing.T) {
	for _, members := range testsize.First(1, []int{3, 5}) {
		for _, victim := range letters(members) {
			for _, opt := range []CallOptions{{}, {LongHold: true}, {Token: true}, {Try: true, Limit: 2}} {
				t.Run(fmt.Sprintf("%d %s %+v", members, victim, opt), func(t *testing.T) {
					slowest := make(map[Duration]Duration)
					for _, ttl := range []Duration{MaxPace, longTTL} {
						for phase := range Duration(4) { // The phase of the KeepAlives matters.
							c := startedCluster(t, members, ttl)
							c.run(2*ttl + phase*ttl/17)
							c.crash(victim)
							slowest[ttl] = max(slowest[ttl], c.timeToAcquire("x", opt))
						}
					}
					if slowest[longTTL] > slowest[MaxPace]+4*Millisecond {
						t.Errorf("the slowest calls take %v ns, by TTL", slowest)
					}
				})
			}
		}
	}
}

func TestFirstLockFollowsTheStartupWait(t *testing.T) {
	for _, name := range []string{"a", "x"} {
		for _, before := range []Duration{0, longTTL, longTTL * 11 / 10} {
			c := startedCluster(t, 3, longTTL)
			c.run(before)
			wait := c.nodes["a"].env.timing.startupWait
			if late := before + c.timeToAcquire(name, CallOptions{}) - wait; late > Second/2 {
				t.Errorf("a call of %s after %d ns succeeds %d ns after the startup wait", name, before, late)
			}
		}
	}
}

func TestWaiterLearnsTheRestOfTheStartupWait(t *testing.T) {
	c := startedCluster(t, 3, longTTL)
	c.run(3 * longTTL)
	for _, name := range c.members {
		c.start(name)
		c.run(Second)
	}
	call := c.lock("x", lockL)
	c.run(Second)
	c.nodes["x"].Cancel(c.clock("x"), call)
	c.collect("x")
	want := c.status("b").StartupWaitLeft // Two members are enough.
	if got := c.event("x", EventFailed, call).Wait.StartupWait; got < want || got > want+2*c.delay {
		t.Errorf("the call would wait for %d ns, want %d", got, want)
	}
}

// A queued waiter expects no reply, so only a KeepAlive reveals that one of its members has died.
func TestLongTTLDelaysNoHandoffAfterTheDeathOfAMember(t *testing.T) {
	for _, victim := range []string{"b", "c"} {
		for phase := range Duration(4) {
			c := startedCluster(t, 3, longTTL)
			c.run(2 * longTTL)
			held := c.holdWith("x", lockL, CallOptions{LongHold: true})
			next := c.lock("a", lockL)
			c.run(longTTL + phase*longTTL/32)
			c.crash(victim)
			c.unlock("x", held)
			c.run(MaxPace/8 + MaxPace/24 + 6*c.delay)
			c.mustAcquire("a", next)
		}
	}
}
