package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node/value"
)

// queuedCalls is the number of calls whose replies take longer than any retry interval to arrive.
// With more calls, the grants would be too old to begin a lease (R73).
const queuedCalls = 28

// callKind is a call of node a that sends one kind of message. It prepares the call for a lock, and
// returns the function that makes it.
type callKind struct {
	sends   MessageType
	prepare func(c *cluster, lock string) (call func())
}

func callKinds() map[string]callKind {
	direct := func(call func(c *cluster, n *Core, lock string)) func(*cluster, string) func() {
		return func(c *cluster, lock string) func() { return func() { call(c, c.nodes["a"], lock) } }
	}
	held := func(call func(c *cluster, n *Core, id CallID)) func(*cluster, string) func() {
		return func(c *cluster, lock string) func() {
			h := c.awaitLease("a", c.lockWith("a", lock, CallOptions{LongHold: true}))
			return func() { call(c, c.nodes["a"], h.call) }
		}
	}
	return map[string]callKind{
		"lock":  {MsgRequest, direct(func(c *cluster, _ *Core, lock string) { c.lockWith("a", lock, CallOptions{LongHold: true}) })},
		"watch": {MsgWatch, direct(func(c *cluster, n *Core, lock string) { n.Watch(c.clock("a"), lock) })},
		"scan":  {MsgValue, direct(func(c *cluster, n *Core, lock string) { n.Values().Scan(c.clock("a"), value.Query{Lock: lock}) })},
		"token": {MsgCommit, held(func(c *cluster, n *Core, id CallID) { _ = n.RequestToken(c.clock("a"), id) })},
		"read":  {MsgValue, held(func(c *cluster, n *Core, id CallID) { n.Values().Read(c.clock("a"), id, value.SpaceUser) })},
	}
}

// copiesOf returns how many messages of a type node a has sent to a member again.
func (c *cluster) copiesOf(which MessageType) (copies int) {
	seen := make(map[string]bool)
	for _, m := range c.sent {
		key := fmt.Sprint(m.To, m.Lock, m.ID, m.Holding, m.Token)
		if m.Value != nil {
			key += fmt.Sprint(m.Value.Round)
		}
		if m.From == "a" && m.Type == which {
			if seen[key] {
				copies++
			}
			seen[key] = true
		}
	}
	return copies
}

// queueReplies makes calls with a pause between them, while each member's link to node a delivers
// only one message in 10 ms. It reports the copies, and the members that count as down.
func (c *cluster) queueReplies(kind callKind, pause Duration) string {
	var calls []func()
	for i := range queuedCalls {
		calls = append(calls, kind.prepare(c, fmt.Sprint("lock", i)))
	}
	c.run(oneT / 8)
	c.reset()
	c.events["a"] = nil
	c.filter = func(m *Message) verdict { return map[bool]verdict{true: hold}[m.To == "a" && m.Type.FromMember()] }
	for _, call := range calls {
		call()
		c.collect("a")
		c.run(pause)
	}
	for range queuedCalls {
		c.run(10 * Millisecond)
		for _, member := range []string{"b", "c"} {
			if i := slices.IndexFunc(c.held, func(m Message) bool { return m.From == member }); i >= 0 {
				c.fly(c.held[i])
				c.held = slices.Delete(c.held, i, i+1)
			}
		}
	}
	isDown := slices.ContainsFunc(c.events["a"], func(e Event) bool { return e.Type == EventPeerDown })
	return fmt.Sprintf("%d copies, a member is down: %t", c.copiesOf(kind.sends), isDown)
}

func TestR16_StoryQueuedMessageIsNotRepeated(t *testing.T) {
	for name, kind := range callKinds() {
		for _, pause := range []Duration{0, Millisecond / 10} { // Without a pause, all messages have one send time.
			t.Run(fmt.Sprint(name, pause), func(t *testing.T) {
				story := func(c *cluster) string { return c.queueReplies(kind, pause) }
				wantStory(t, 3, "0 copies, a member is down: false", story, "QueuedIsLost")
			})
		}
	}
}

// A quorum has served the lease by the time that a slower member grants it.
func TestR8_StoryQueuedReleaseIsNotRepeated(t *testing.T) {
	wantStory(t, 3, "0 copies, and 1 after a loss", func(c *cluster) string {
		var copies []any
		for _, release := range []verdict{pass, drop} {
			c.reset()
			c.filter = func(m *Message) verdict {
				if m.To == "c" && m.Type == MsgRelease {
					return release
				}
				return map[bool]verdict{true: hold}[m.From == "c" && m.Type == MsgGrant]
			}
			h := c.awaitLease("a", c.lockWith("a", lockL, CallOptions{LongHold: true}))
			c.run(Millisecond)
			c.unlock("a", h.call)
			c.filter = nil
			c.free(func(*Message) bool { return true })
			c.run(oneT)
			copies = append(copies, c.copiesOf(MsgRelease))
		}
		return fmt.Sprintf("%d copies, and %d after a loss", copies...)
	}, "CrossedReleaseRepeated")
}

// The answers to later messages must not postpone the repetition of a lost one.
func TestR16_StoryLostMessageIsRepeatedBesideAnswers(t *testing.T) {
	for name, kind := range callKinds() {
		t.Run(name, func(t *testing.T) {
			wantStory(t, 3, "repeated", func(c *cluster) string {
				call := kind.prepare(c, lockL)
				c.run(oneT / 8)
				c.filter = func(m *Message) verdict { return map[bool]verdict{true: drop}[m.From == "a"] }
				call()
				c.collect("a")
				c.filter = nil
				c.reset()
				for i := range 30 {
					c.run(10 * Millisecond)
					c.nodes["a"].Values().Scan(c.clock("a"), value.Query{Lock: fmt.Sprint("other", i)})
					c.collect("a")
				}
				isRepeated := slices.ContainsFunc(c.sent, func(m Message) bool {
					return m.Type == kind.sends && (m.Lock == lockL || m.Value != nil && m.Value.Key.Lock == lockL)
				})
				return map[bool]string{true: "repeated"}[isRepeated]
			}, "AnswersHideLoss")
		})
	}
}

// Answers keep arriving for half a round trip after a member has died.
func TestR21_StoryPunctualAnswersDoNotDelayASubstitution(t *testing.T) {
	wantStory(t, 3, "down", func(c *cluster) string {
		c.delay = 50 * Millisecond
		c.run(4 * oneT)
		c.events["a"] = nil
		for i := range 60 {
			c.lockWith("a", fmt.Sprint("lock", i), CallOptions{LongHold: true})
			c.run(Millisecond)
		}
		c.crash("b") // The last request has been sent, and the replies to the first ten are in flight.
		c.run(c.nodes["a"].env.timing.replyTimeoutFor(2 * c.delay))
		isDown := slices.ContainsFunc(c.events["a"], func(e Event) bool { return e.Type == EventPeerDown && e.Peer == "b" })
		return map[bool]string{true: "down"}[isDown]
	}, "PunctualAnswersPostpone")
}

// A member that no longer receives anything may still send messages about a queued request.
func TestR21_UnsolicitedMessagesDoNotDelayASubstitution(t *testing.T) {
	for _, unsolicited := range []MessageType{MsgValidate, MsgInquire, MsgQueued} {
		s := newSolo(t, "client", 3, nil)
		s.ack("a", "b", "c")
		s.lock(1, CallOptions{LongHold: true})
		reply := Message{Type: MsgQueued, Lock: lockL, ID: s.id(), Echo: s.now}
		s.answer("a", reply)
		s.wait(Millisecond)
		s.n.Lock(s.now, 2, "other", CallOptions{LongHold: true})
		reply.Type = unsolicited
		for range 5 {
			s.wait(s.n.env.timing.replyTimeout / 4)
			s.answer("a", reply)
		}
		if !s.n.env.peer("a").failed {
			t.Errorf("%v: the member has not missed its reply deadline", unsolicited)
		}
	}
}

// A member outside the fastest majority answers only rounds that have ended.
func TestR21_RepliesToLaterRoundsDoNotDelayASubstitution(t *testing.T) {
	c := valueCluster(t, 3)
	c.events["a"] = nil
	c.filter = func(m *Message) verdict { return map[bool]verdict{true: drop}[m.To == "c" && m.Type != MsgValue] }
	c.lockWith("a", lockL, CallOptions{LongHold: true})
	for range 5 {
		c.run(c.nodes["a"].env.timing.replyTimeout / 4)
		c.nodes["a"].Values().Scan(c.clock("a"), value.Query{Lock: lockL})
		c.collect("a")
	}
	if !c.nodes["a"].env.peer("c").failed {
		t.Error("the member has not missed its reply deadline")
	}
}
