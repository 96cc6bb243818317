package node

import (
	"slices"
	"testing"
)

// story lists the events that all nodes emitted about one request, ordered by node name.
func (c *cluster) story(id RequestID) []string {
	names := map[EventType]string{
		EventRequested: "asked", EventWithdrawn: "withdrawn", EventGranted: "granted", EventQueued: "queued",
		EventAcquired: "acquired", EventLost: "lost", EventFailed: "failed",
	}
	ends := map[EndReason]string{
		EndReleased: "released", EndStale: "over", EndYielded: "yielded", EndSuperseded: "superseded", EndExpired: "silent",
		EndShutdown: "goodbye",
	}
	var story []string
	for _, name := range sortedKeys(c.nodes) {
		for _, e := range c.events[name] {
			if e.ID != id {
				continue
			}
			what := names[e.Type]
			if e.Type == EventEnded {
				what = ends[e.End]
				if e.WasGranted {
					what += " its grant"
				}
			}
			story = append(story, name+" "+what)
		}
	}
	return story
}

func (c *cluster) observe() *cluster {
	for _, name := range sortedKeys(c.nodes) {
		c.nodes[name].SetVerbose(true)
	}
	return c
}

// All nodes report a request under the same ID, from its first Request to its Release.
func TestObserveFollowsARequestByItsID(t *testing.T) {
	c := readyCluster(t, 3, nil).observe()
	first := c.lock("a", lockL)
	c.run(10 * Millisecond)
	firstID := c.requestID("a")
	second := c.lock("b", lockL)
	c.run(10 * Millisecond)
	secondID := c.requestID("b")
	c.unlock("a", first)
	c.run(10 * Millisecond)
	c.mustAcquire("b", second)
	c.unlock("b", second)
	c.run(10 * Millisecond)
	for id, want := range map[RequestID][]string{
		firstID:  {"a asked", "a granted", "a acquired", "a released its grant", "b granted", "b released its grant"},
		secondID: {"a queued", "a granted", "a released its grant", "b asked", "b queued", "b granted", "b acquired", "b released its grant"},
	} {
		if got := c.story(id); !slices.Equal(got, want) {
			t.Errorf("want %q, got %q", want, got)
		}
	}
}

// A handoff begins with the first grant from a member that had queued the request. Acquiring a free
// lock is not a handoff.
func TestAcquiredReportsTheHandoff(t *testing.T) {
	c := readyCluster(t, 3, nil)
	first := c.lock("a", lockL)
	c.run(10 * Millisecond)
	second := c.lock("b", lockL)
	c.run(10 * Millisecond)
	if e := c.event("a", EventAcquired, first); e == nil || e.HandedOff || e.Grants < 2 {
		t.Errorf("a free lock: %+v", e)
	}
	c.unlock("a", first)
	c.run(10 * Millisecond)
	e := c.event("b", EventAcquired, second)
	if e == nil || !e.HandedOff || e.HandoffTime < 0 || e.HandoffTime > 2*c.delay || e.Grants < 2 {
		t.Errorf("a lock that was handed over: %+v, delay %v", e, c.delay)
	}
}

func TestObserveIsOffByDefault(t *testing.T) {
	c := readyCluster(t, 3, nil)
	call := c.lock("a", lockL)
	c.run(10 * Millisecond)
	c.unlock("a", call)
	c.run(10 * Millisecond)
	for name, events := range c.events {
		for _, e := range events {
			if e.Type >= EventRequested {
				t.Errorf("%s tells %+v, which nobody asked for", name, e)
			}
		}
	}
}

// Each member reports why a request ended: its node fell silent, shut down, or lost its majority.
func TestObserveEndsOfRequests(t *testing.T) {
	c := readyCluster(t, 3, nil).observe()
	c.start("x")
	c.start("y")
	c.observe()
	c.run(oneT)
	vanishes := c.lock("x", lockL)
	c.run(10 * Millisecond)
	c.mustAcquire("x", vanishes)
	vanished := c.requestID("x")
	c.crash("x")
	c.run(2 * oneT)
	leaves := c.lock("y", lockL)
	c.run(10 * Millisecond)
	c.mustAcquire("y", leaves)
	left := c.requestID("y")
	c.nodes["y"].Shutdown(c.clock("y"))
	c.collect("y")
	c.run(10 * Millisecond)
	for id, want := range map[RequestID]string{vanished: "silent its grant", left: "released its grant"} {
		var ended int
		for _, line := range c.story(id) {
			if line[2:] == want {
				ended++
			}
		}
		if ended < 2 {
			t.Errorf("want two members that tell the end of %v (%s), got %q", id, want, c.story(id))
		}
	}
}

func TestObserveLinksAReissuedRequestToItsPredecessor(t *testing.T) {
	c := readyCluster(t, 3, nil).observe()
	c.filter = func(*Message) verdict { return drop }
	c.run(2 * oneT) // All nodes are partitioned from each other.
	c.lock("a", lockL)
	first := c.requestID("a")
	c.run(oneT)
	c.filter = nil
	c.run(2 * oneT)
	second := c.requestID("a")
	asked := slices.ContainsFunc(c.events["a"], func(e Event) bool { return e.Type == EventRequested && e.ID == second && e.Previous == first })
	if first == second || !asked || !slices.Contains(c.story(first), "a withdrawn") || !slices.Contains(c.story(second), "a acquired") {
		t.Errorf("first %q, second %q, made anew from the first: %v", c.story(first), c.story(second), asked)
	}
}
