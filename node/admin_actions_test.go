package node

import "testing"

// contender is a call that waits for the lock L, or holds it.
type contender struct {
	node, host string
	call       CallID
}

// contenders makes one call on each of the nodes, in order. The first one acquires the lock.
func (c *cluster) contenders(nodes ...string) (all []contender) {
	c.tb.Helper()
	for i, name := range nodes {
		host := string(rune('0' + i))
		all = append(all, contender{name, host, c.lockWith(name, lockL, CallOptions{Host: host, Resumable: true})})
		c.run(10 * Millisecond)
	}
	c.mustAcquire(all[0].node, all[0].call)
	return all
}

// act repeats an action on the node a until it gets a reply, and reports whether it is done.
func (c *cluster) act(a Action) bool {
	c.tb.Helper()
	a.Lock = lockL
	if a.Time == 0 {
		a.Time = c.nodes["a"].Timestamp(c.clock("a"))
	}
	round := uint64(c.now)
	for range 4 {
		c.nodes["a"].Act(c.clock("a"), round, &a)
		c.collect("a")
		c.run(10 * Millisecond)
		if reply := c.actionReply("a", round); reply != nil {
			return reply.Done
		}
	}
	c.tb.Fatalf("no reply to %+v", a)
	return false
}

func (c *cluster) promotion(to contender) Action {
	return Action{Kind: ActionPromote, Node: to.node, ID: c.requestID(to.node), Successor: to.host}
}

func (c *cluster) stepDown(holder contender, successor string) Action {
	return Action{
		Kind: ActionStepDown, Node: holder.node, ID: c.requestID(holder.node), Lease: holder.call, Operator: "ops", Successor: successor,
	}
}

func (c *cluster) mustAct(a Action) {
	c.tb.Helper()
	if !c.act(a) {
		c.tb.Fatalf("%+v is refused", a)
	}
}

// mustPassTo unlocks the holder's lease, and checks who acquires the lock.
func (c *cluster) mustPassTo(holder, next contender) {
	c.tb.Helper()
	c.unlock(holder.node, holder.call)
	c.run(10 * Millisecond)
	c.mustAcquire(next.node, next.call)
}

func clusterWithClients(t *testing.T) *cluster {
	t.Helper()
	c := readyCluster(t, 3, nil)
	c.start("x")
	c.start("y")
	c.run(oneT)
	return c
}

func TestR68_StepDownOnlyNotifiesTheNamedLease(t *testing.T) {
	for _, node := range []string{"a", "b", "x"} {
		c := clusterWithClients(t)
		all := c.contenders(node, node)
		first := c.stepDown(all[0], "")
		c.mustAct(first)
		c.run(3 * oneT)
		if e := c.event(node, EventStepDown, all[0].call); e == nil || e.Operator != "ops" {
			t.Fatalf("%s: want the holder notified, got %+v", node, e)
		}
		c.mustWait(node, all[1].call)
		c.mustPassTo(all[0], all[1])
		if c.act(first) || c.event(node, EventLost, all[0].call) != nil || c.event(node, EventStepDown, all[1].call) != nil {
			t.Errorf("%s: want no lease lost, and the next one left alone", node)
		}
	}
}

// Each list has the nodes of the holder, of the callers that wait ahead, and of the successor.
func TestR69_SuccessorIsNext(t *testing.T) {
	for _, nodes := range [][]string{
		{"a", "b", "c"}, {"b", "c", "a"}, {"x", "a", "y"}, {"b", "b", "c"}, {"b", "c", "b"}, {"b", "c", "c"}, {"b", "b", "c", "b"},
	} {
		for _, restarts := range []string{"", nodes[0], nodes[len(nodes)-1], "c"} {
			c := clusterWithClients(t)
			all := c.contenders(nodes...)
			successor := all[len(all)-1]
			c.mustAct(c.promotion(successor))
			c.mustAct(c.stepDown(all[0], successor.host))
			if restarts != "" {
				c.resume(restarts)
				for _, each := range all {
					if each.node == restarts {
						c.nodes[restarts].Claim(c.clock(restarts), each.call)
						c.collect(restarts)
					}
				}
				c.run(oneT / 8)
			}
			if c.event(all[0].node, EventStepDown, all[0].call) == nil {
				t.Errorf("%v, restart of %q: the holder is not notified", nodes, restarts)
			}
			c.mustPassTo(all[0], successor)
		}
	}
}

// A promotion lasts however the holder's lease ends.
func TestR69_SuccessorFollowsAnyEnd(t *testing.T) {
	for _, nodes := range [][]string{{"a", "b", "c"}, {"b", "c", "b"}, {"x", "x", "a", "x"}} {
		for _, kind := range []ActionKind{0, ActionStepDown, ActionForce} {
			c := clusterWithClients(t)
			all := c.contenders(nodes...)
			c.run(oneT)
			c.mustAct(c.promotion(all[len(all)-1]))
			if end := c.stepDown(all[0], ""); kind != 0 {
				end.Kind = kind
				c.mustAct(end)
			}
			c.mustPassTo(all[0], all[len(all)-1])
		}
	}
}

func TestR69_OtherCallersKeepTheirPlaces(t *testing.T) {
	for _, nodes := range [][]string{{"a", "b", "c", "c"}, {"a", "c", "b", "c"}} {
		c := clusterWithClients(t)
		all := c.contenders(nodes...)
		c.mustAct(c.promotion(all[3]))
		c.nodes["c"].Cancel(c.clock("c"), all[3].call)
		c.collect("c")
		c.run(10 * Millisecond)
		c.mustPassTo(all[0], all[1])
	}
}

func TestR69_LaterPromotionWins(t *testing.T) {
	for _, nodes := range [][]string{{"a", "b", "c", "x"}, {"a", "b", "c", "c"}, {"a", "b", "a", "a"}} {
		c := clusterWithClients(t)
		all := c.contenders(nodes...)
		earlier := c.promotion(all[3])
		earlier.Time = c.nodes["a"].Timestamp(c.clock("a"))
		c.mustAct(earlier)
		c.mustAct(c.promotion(all[2]))
		earlier.Lock = lockL
		c.nodes["a"].Act(c.clock("a"), 1, &earlier) // A late duplicate.
		c.collect("a")
		c.run(10 * Millisecond)
		c.mustPassTo(all[0], all[2])
	}
}

func TestR69_UsualOrderAppliesWithoutTheSuccessor(t *testing.T) {
	c := clusterWithClients(t)
	all := c.contenders("a", "b", "x")
	if c.act(c.promotion(contender{node: "x", host: "other"})) {
		t.Error("a host without a caller was promoted")
	}
	c.mustAct(c.promotion(all[2]))
	c.crash("x")
	c.unlock("a", all[0].call)
	c.run(oneT * 5 / 4)
	c.mustAcquire("b", all[1].call)
}

// The promotion is confirmed only after the members have it.
func TestR69_ConfirmationNeedsTheMembers(t *testing.T) {
	c := clusterWithClients(t)
	all := c.contenders("a", "b", "x")
	c.filter = func(m *Message) verdict { return when(m.Type == MsgRequest && m.To == "c", hold) }
	a := c.promotion(all[2])
	a.Lock = lockL
	a.Time = c.nodes["a"].Timestamp(c.clock("a"))
	for range 4 {
		c.nodes["a"].Act(c.clock("a"), 1, &a)
		c.collect("a")
		c.run(10 * Millisecond)
	}
	if reply := c.actionReply("a", 1); reply != nil {
		t.Errorf("got %+v before c had the request", reply)
	}
	c.filter = nil
	c.mustAct(a)
}

// The successor's TTL makes a KeepAlive due at the handoff. That KeepAlive must not make the
// holder's own member ask for a Release, which would let the other waiter pass.
func TestR69_SuccessorWithAShortTTLIsNextOnTheHoldersNode(t *testing.T) {
	for _, holder := range []string{"a", "b", "c", "x"} {
		for _, other := range []string{"a", "b", "c"} {
			c := clusterWithClients(t)
			first := contender{node: holder, call: c.holdWith(holder, lockL, CallOptions{})}
			c.lockWith(other, lockL, CallOptions{LongHold: true})
			successor := contender{node: holder, host: "successor"}
			successor.call = c.lockWith(holder, lockL, CallOptions{Host: successor.host, TTL: shortTTL})
			c.run(oneT / 32)
			c.mustAct(c.promotion(successor))
			c.mustPassTo(first, successor)
		}
	}
}
