package node

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/quorum"
)

// Most tests use a lease TTL of 1 s and a drift bound of 10 %.
const (
	testTTL   = Second
	testDrift = 100_000
	oneT      = testTTL
)

// verdict is what the test network does with a message.
type verdict uint8

const (
	pass verdict = iota
	drop
	hold // The message is held back until free is called.
)

// flying is a message in flight.
type flying struct {
	at Instant
	m  Message
}

// cluster is a set of nodes with virtual time and an in-memory network. It starts no goroutine:
// everything happens inside run.
type cluster struct {
	tb      testing.TB
	now     Instant // True time. Each node's clock has its own offset and rate.
	members []string
	nodes   map[string]*Core
	names   []string // The sorted node names.
	offset  map[string]Duration
	rate    map[string]int64 // Clock errors in parts per million. Set them before the first run.
	change  func(*Config)
	delay   Duration
	filter  func(m *Message) verdict
	flight  []flying // Sorted by arrival time, then by send order.
	held    []Message
	sent    []Message // All messages sent since the last reset.
	events  map[string][]Event
	calls   CallID
	starts  int
	walls   map[string]int64 // The error of each wall clock.
	// disks holds the state directory of each node that has one. A write takes no time, unless the
	// disk is in stuck. Writes to a disk in full fail.
	disks       map[string]*PersistentState
	full, stuck map[string]bool
	// logs holds the log of values in each state directory. The outstanding batch of a node in
	// syncing is not finished before finishAppend is called.
	logs     map[string][]*value.Record
	syncing  map[string]bool
	setAside map[string]int // How many batches have asked to set the log aside.
	history  history
	lying    bool // A member lies, so it may grant two requests at once.
}

// letters returns the names a, b, c and so on for n members.
func letters(n int) []string {
	var names []string
	for i := range n {
		names = append(names, string(rune('a'+i)))
	}
	return names
}

// newCluster starts n members simultaneously. If change is not nil, it can alter their
// configuration.
func newCluster(tb testing.TB, n int, change func(*Config)) *cluster {
	tb.Helper()
	c := &cluster{
		tb: tb, now: 1_000_000, members: letters(n), nodes: map[string]*Core{}, offset: map[string]Duration{},
		rate: map[string]int64{}, change: change, delay: Millisecond, events: map[string][]Event{},
		full: map[string]bool{}, stuck: map[string]bool{}, logs: map[string][]*value.Record{},
		syncing: map[string]bool{}, setAside: map[string]int{},
	}
	for _, name := range c.members {
		c.start(name)
	}
	return c
}

// readyCluster returns a cluster whose startup wait is over and whose votes are known. Its
// members have no state directories.
func readyCluster(tb testing.TB, n int, change func(*Config)) *cluster {
	tb.Helper()
	c := newCluster(tb, n, change)
	c.run(3 * oneT)
	c.reset()
	return c
}

// These are the locks L, M and S of the tests, for clusters of up to ten members.
var lockL, lockM, lockS = unrotated("L", 2520), unrotated("M", 2520), unrotated("S", 2520)

// unrotated returns a lock name that starts with prefix, and whose quorum tree is not rotated if
// the number of members divides period. The root is then the member in the middle, by their names.
func unrotated(prefix any, period int) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, "-", i); quorum.Rotation(name, period) == 0 {
			return name
		}
	}
}

func testConfig(name string, members []string) Config {
	return Config{
		Name: name, Members: members, Cluster: "test", LeaseTTL: testTTL, Drift: testDrift,
		Incarnation: Incarnation{Start: 1, Random: 7},
	}
}

// start starts the named node without a checkpoint, and replaces the node if it is running.
func (c *cluster) start(name string) *Core {
	c.tb.Helper()
	c.starts++
	cfg := testConfig(name, c.members)
	cfg.Incarnation.Start = int64(c.now) + int64(c.starts)
	cfg.PersistentState, cfg.Log.Records = c.disks[name], c.logs[name]
	if c.change != nil {
		c.change(&cfg)
	}
	if _, again := c.offset[name]; !again {
		// The clocks of different machines have unrelated readings.
		c.offset[name] = Duration(len(c.offset)+1) * 1000 * Second
		c.names = append(c.names, name)
		slices.Sort(c.names)
	}
	n, err := New(cfg, c.clock(name), int64(c.now)+c.walls[name])
	if err != nil {
		c.tb.Fatal(err)
	}
	c.nodes[name] = n
	c.collect(name)
	return n
}

func (c *cluster) crash(name string) { delete(c.nodes, name) }

// clock returns the reading of a node's clock now.
func (c *cluster) clock(name string) Instant { return c.reading(name, c.now) }

func (c *cluster) reading(name string, at Instant) Instant {
	return at.Add(c.offset[name] + Duration(int64(at)*c.rate[name]/million))
}

// when returns the first true time at which a node's clock shows the reading.
func (c *cluster) when(name string, reading Instant) Instant {
	since := int64(reading.Add(-c.offset[name]))
	at := Instant(since - since*c.rate[name]/(million+c.rate[name]) - 2)
	for c.reading(name, at) < reading {
		at++
	}
	return at
}

// reset clears the record of sent messages.
func (c *cluster) reset() { c.sent = nil }

// collect takes a node's output and checks the invariants.
func (c *cluster) collect(name string) {
	c.tb.Helper()
	n := c.nodes[name]
	out := n.TakeOutput()
	c.events[name] = append(c.events[name], slices.Clone(out.Events)...)
	for i := range out.Messages {
		c.post(out.Messages[i])
	}
	if err := errors.Join(checkInvariants(n), c.history.check(n, out.Messages)); err != nil {
		c.tb.Fatalf("at %d, node %s: %v", c.now, name, err)
	}
	c.checkHolders()
	if out.Write != nil && !c.stuck[name] {
		c.finishWrite(name)
	}
	if out.Append != nil && out.Append.SetAside {
		c.setAside[name]++
	}
	if out.Append != nil && !c.syncing[name] {
		c.finishAppend(name)
	}
}

// finishAppend completes the outstanding batch of a node.
func (c *cluster) finishAppend(name string) {
	c.tb.Helper()
	values := c.nodes[name].Values()
	if !c.full[name] {
		c.logs[name] = values.Records()
	}
	values.Appended(c.clock(name), !c.full[name])
	c.collect(name)
}

// finishWrite completes the outstanding write of a node.
func (c *cluster) finishWrite(name string) {
	c.tb.Helper()
	n := c.nodes[name]
	if !c.full[name] && c.disks != nil {
		c.disks[name] = n.env.disk.writing
	}
	n.Written(c.clock(name), !c.full[name])
	c.collect(name)
}

func (c *cluster) post(m Message) {
	c.sent = append(c.sent, m)
	verdict := pass
	if c.filter != nil {
		verdict = c.filter(&m)
	}
	switch verdict {
	case pass:
		c.fly(m)
	case hold:
		c.held = append(c.held, m)
	case drop:
	}
}

func (c *cluster) fly(m Message) {
	at := c.now.Add(c.delay)
	later := sort.Search(len(c.flight), func(i int) bool { return c.flight[i].at > at })
	c.flight = slices.Insert(c.flight, later, flying{at, m})
}

// free delivers the selected held-back messages in reverse order.
func (c *cluster) free(which func(*Message) bool) {
	var left []Message
	for i := len(c.held) - 1; i >= 0; i-- {
		if which(&c.held[i]) {
			c.fly(c.held[i])
		} else {
			left = append(left, c.held[i])
		}
	}
	slices.Reverse(left)
	c.held = left
}

// run advances the time by d.
func (c *cluster) run(d Duration) {
	c.tb.Helper()
	for end := c.now.Add(d); ; {
		at, name := c.next()
		if at > end {
			c.now = end
			return
		}
		c.now = max(c.now, at)
		if name == "" {
			m := c.flight[0].m
			c.flight = slices.Delete(c.flight, 0, 1)
			if n := c.nodes[m.To]; n != nil {
				n.Step(c.clock(m.To), m)
				c.collect(m.To)
			}
			continue
		}
		c.nodes[name].Tick(c.clock(name))
		c.collect(name)
	}
}

// next returns the time of the next event and the node that is due. The name is empty if the event
// is a message delivery.
func (c *cluster) next() (at Instant, name string) {
	at = Instant(1 << 62)
	if len(c.flight) > 0 {
		at = c.flight[0].at
	}
	for _, other := range c.names {
		if n := c.nodes[other]; n != nil {
			if wake := c.when(other, n.NextTick()); wake < at {
				at, name = wake, other
			}
		}
	}
	return at, name
}

func (c *cluster) lock(name, lock string) CallID {
	c.tb.Helper()
	return c.lockWith(name, lock, CallOptions{})
}

func (c *cluster) lockWith(name, lock string, opt CallOptions) CallID {
	c.tb.Helper()
	c.calls++
	c.nodes[name].Lock(c.clock(name), c.calls, lock, opt)
	c.collect(name)
	return c.calls
}

func (c *cluster) unlock(name string, call CallID) bool {
	c.tb.Helper()
	ok := c.nodes[name].Unlock(c.clock(name), call)
	c.collect(name)
	return ok
}

// token asks for the fencing token of a lease, waits up to d, and returns it.
func (c *cluster) token(name string, call CallID, d Duration) uint64 {
	c.tb.Helper()
	if err := c.nodes[name].RequestToken(c.clock(name), call); err != nil {
		c.tb.Fatal(err)
	}
	c.collect(name)
	c.run(d)
	e := c.event(name, EventToken, call)
	if e == nil {
		return 0
	}
	return e.Token
}

// event returns the latest event of that type for a call, or nil.
func (c *cluster) event(name string, which EventType, call CallID) *Event {
	return findEvent(c.events[name], which, call)
}

func findEvent(events []Event, which EventType, call CallID) *Event {
	for i := len(events) - 1; i >= 0; i-- {
		if e := &events[i]; e.Type == which && e.Call == call {
			return e
		}
	}
	return nil
}

func (c *cluster) mustAcquire(name string, call CallID) {
	c.tb.Helper()
	if c.event(name, EventAcquired, call) == nil {
		c.tb.Fatalf("node %s has not got the lock of call %d; its events: %+v", name, call, c.events[name])
	}
}

// count counts the messages sent since the last reset, except for heartbeats.
func (c *cluster) count() (total int, byType map[MessageType]int) {
	byType = map[MessageType]int{}
	catchUps := map[uint64]bool{}
	for i := range c.sent {
		if v := c.sent[i].Value; v != nil && (v.CatchUp || catchUps[v.Round]) {
			catchUps[v.Round] = true
		} else if t := c.sent[i].Type; t != MsgKeepAlive && t != MsgKeepAliveAck {
			total++
			byType[t]++
		}
	}
	return total, byType
}

// checkHolders checks I1 at this instant.
func (c *cluster) checkHolders() {
	c.tb.Helper()
	if c.lying {
		return
	}
	type holder struct{ node, name string }
	holders := map[string][]holder{} // The keys are users' names.
	for _, name := range c.names {
		n := c.nodes[name]
		if n == nil {
			continue
		}
		for lock := range n.requester.table.locals {
			if !holds(n, lock, c.clock(name)) {
				continue
			}
			part := parseName(lock)
			for _, other := range holders[part.Lock] {
				if conflict(lock, other.name) {
					c.tb.Fatalf("I1: at %d %s holds %q and %s holds %q", c.now, other.node, other.name, name, lock)
				}
			}
			holders[part.Lock] = append(holders[part.Lock], holder{name, lock})
		}
	}
}

// conflict reports whether two internal names of one lock exclude each other.
func conflict(a, b string) bool {
	if a == b {
		return !strings.Contains(a, separator+"share")
	}
	exclusive := !strings.Contains(a, separator) || !strings.Contains(b, separator)
	return exclusive && !strings.Contains(a+b, separator+"queue")
}

// holds reports whether the node holds the lock at that reading of its clock.
func holds(n *Core, lock string, now Instant) bool {
	l := n.requester.table.locals[lock]
	if l == nil || l.lease == nil || l.req == nil {
		return false
	}
	saved := n.env.now
	n.env.now = max(now, saved)
	until := max(n.requester.validity.deadlines(l.req).until, l.req.promised)
	n.env.now = saved
	return until > now
}

// show formats a message for a failure report.
func show(m *Message) string {
	return fmt.Sprintf("%v %s->%s %q id %d number %d", m.Type, m.From, m.To, m.Lock, m.ID.Counter, m.Number)
}
