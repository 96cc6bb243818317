package node

import (
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// loseReleases loses all Releases that f causes within a few round trips.
func (c *cluster) loseReleases(f func()) {
	c.filter = func(m *Message) verdict {
		if m.Type == MsgRelease {
			return drop
		}
		return pass
	}
	f()
	c.run(4 * c.delay)
	c.filter = nil
}

// end cancels a call or unlocks its lease.
func (c *cluster) end(name string, call CallID) {
	if n := c.nodes[name]; !n.Cancel(c.clock(name), call) {
		n.Unlock(c.clock(name), call)
	}
	c.collect(name)
}

// leftovers counts the requests that have ended at their node, but which a member still has.
func (c *cluster) leftovers() (count int) {
	for _, member := range c.nodes {
		for key, s := range member.member.sessions.byKey {
			for _, q := range s.requests {
				if c.nodes[key.name].requester.table.current(&Message{Lock: q.name, ID: q.requestID()}) == nil {
					count++
				}
			}
		}
	}
	return count
}

// holdMany makes a node hold n locks with grants from all members.
func (c *cluster) holdMany(name string, n int) (calls []CallID) {
	for i := range n {
		calls = append(calls, c.lockWith(name, fmt.Sprint("order/", i), CallOptions{LongHold: true}))
		if i%50 == 49 {
			c.run(4 * c.delay)
		}
	}
	c.run(oneT)
	return calls
}

// No request outlives its call for long, although nobody requests its lock again.
func TestR8_LostReleasesAreFound(t *testing.T) {
	calls := map[string]struct {
		opt    CallOptions
		rivals int // The number of calls of the same kind that hold the lock first.
	}{
		"holder":               {},
		"waiter":               {rivals: 1},
		"reader":               {opt: CallOptions{Shared: true}},
		"reader among readers": {opt: CallOptions{Shared: true}, rivals: 2},
		"slot":                 {opt: CallOptions{Limit: 2}},
		"waiter for a slot":    {opt: CallOptions{Limit: 2}, rivals: 2},
	}
	endings := map[string]func(c *cluster, name string, call CallID){
		"plain": (*cluster).end,
		"restored": func(c *cluster, name string, call CallID) {
			c.filter = nil
			c.resume(name).Claim(c.clock(name), call)
			c.collect(name)
			c.run(oneT)
			c.loseReleases(func() { c.end(name, call) })
		},
		"node restarts": func(c *cluster, name string, call CallID) {
			c.end(name, call)
			c.resume(name)
		},
	}
	for kind, tt := range calls {
		for ending, end := range endings {
			for _, name := range []string{"b", "client"} {
				t.Run(kind+"/"+ending+"/"+name, func(t *testing.T) {
					c := readyCluster(t, 3, nil)
					c.start("client")
					for range tt.rivals {
						c.lockWith("c", lockL, tt.opt)
					}
					c.run(oneT)
					opt := tt.opt
					opt.Resumable = true
					call := c.lockWith(name, lockL, opt)
					c.run(oneT)
					c.loseReleases(func() { end(c, name, call) })
					c.run(oneT / 2)
					if left := c.leftovers(); left > 0 {
						t.Errorf("the members still have %d requests that have ended", left)
					}
				})
			}
		}
	}
}

// A Release is also lost if it arrives while its member restarts.
func TestR8_ResumedMemberFindsALostRelease(t *testing.T) {
	c := readyCluster(t, 3, nil)
	call := c.holdMany("b", 1)[0]
	c.loseReleases(func() {
		c.end("b", call)
		c.resume("a")
	})
	if c.run(oneT / 2); c.leftovers() > 0 {
		t.Error("a member still has the grant")
	}
}

// A request that a member lacks must not make up for one that it has too many.
func TestR8_WaiterElsewhereHidesNoLostRelease(t *testing.T) {
	for name, forget := range map[string]func(c *cluster){
		"its Request is lost": func(c *cluster) {
			c.filter = func(m *Message) verdict {
				if m.From == "client" && m.To == "a" {
					return drop
				}
				return pass
			}
			c.lock("client", lockL)
			c.run(oneT / 4)
			c.filter = nil
		},
		"the member restarts": func(c *cluster) {
			c.lock("client", lockL)
			c.run(oneT)
			c.crash("a")
			c.run(oneT)
			c.start("a")
		},
		"the member is not asked": func(c *cluster) { c.lock("client", lockL) },
	} {
		c := readyCluster(t, 3, nil)
		c.start("client")
		c.lock("b", lockL)
		c.run(oneT)
		forget(c)
		c.run(4 * oneT)
		call := c.holdMany("client", 1)[0]
		c.loseReleases(func() { c.end("client", call) })
		if c.run(oneT / 2); c.leftovers() > 0 {
			t.Errorf("%s: a member still has the grant", name)
		}
	}
}

// The search among many held locks is paced, and it stops when the lost Release has been found.
func TestR8_CostOfALostRelease(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const locks = maxRepeated + 50
	c := readyCluster(t, 3, nil)
	c.lying = true // Checking all holders after each step would take many seconds.
	calls := c.holdMany("a", locks)
	c.run(LongLeaseAge + oneT)
	for _, tt := range []struct{ release, repeated int }{{locks - 1, maxRepeated}, {0, locks - 1}} {
		c.loseReleases(func() { c.end("a", calls[tt.release]) })
		c.reset()
		c.run(2 * oneT)
		if total, by := c.count(); by[MsgGrant] != 2*tt.repeated || total != by[MsgGrant]+2 || c.leftovers() > 0 {
			t.Errorf("lock %d: got %v, want %d Grants and a Release for each of two members", tt.release, by, tt.repeated)
		}
	}
}

func TestR32_LostReleasesFailNoCall(t *testing.T) {
	c := readyCluster(t, 3, func(c *Config) { c.Limits.Calls = 2 })
	calls := c.holdMany("b", 2)
	c.loseReleases(func() {
		c.end("b", calls[0])
		c.end("b", calls[1])
	})
	call := c.lock("b", lockL)
	c.run(oneT / 2)
	c.mustAcquire("b", call)
}

// The refused requests are as many as the ended ones, and must not make up for them.
func TestR8_RefusedRequestsHideNoLostRelease(t *testing.T) {
	for _, name := range []string{"b", "client"} {
		c := readyCluster(t, 3, func(c *Config) { c.Limits.Calls = 2 })
		c.start("client")
		c.run(oneT)
		calls := c.holdMany(name, 2)
		c.loseReleases(func() {
			c.end(name, calls[0])
			c.end(name, calls[1])
		})
		first := c.lockWith(name, lockL, CallOptions{LongHold: true})
		second := c.lockWith(name, lockM, CallOptions{LongHold: true})
		c.run(10 * oneT)
		c.mustAcquire(name, first)
		c.mustAcquire(name, second)
	}
}

// The slots of a semaphore let a node have more requests than calls.
func TestR32_TooManyRequestsFailACall(t *testing.T) {
	c := readyCluster(t, 3, func(c *Config) { c.Limits.Calls = 2 })
	for _, name := range []string{"a", "a", "c"} {
		c.lockWith(name, lockL, CallOptions{Limit: 3})
		c.run(oneT)
	}
	call := c.lockWith("b", lockL, CallOptions{Limit: 3})
	c.run(oneT)
	if e := c.event("b", EventFailed, call); e == nil || e.Failure != FailOverloaded {
		t.Errorf("got %+v, want FailOverloaded", e)
	}
}
