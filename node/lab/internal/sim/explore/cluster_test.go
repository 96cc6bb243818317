package explore

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/deepcopy"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
	"github.com/treequorum/dmutex/node/lab/mutant"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/quorum"
)

const (
	maxNodes = 4
	lockName = "L696" // Its quorum tree is not rotated.

	// ttl is chosen so that all fractions that the core uses are whole numbers.
	ttl   = 2400 * node.Millisecond
	drift = 100_000 // The drift bound in parts per million.

	startOfTime = node.Instant(1000 * node.Second)
	wallStart   = int64(1_700_000_000) * int64(node.Second)
	day         = 24 * 3600 * int64(node.Second)
)

// want is the state of a node's caller.
type want uint8

const (
	idle want = iota
	waiting
	holding
)

// place is a node and its caller.
type place struct {
	core     *node.Core // The core is shared with other clusters until it is modified.
	own      bool
	life     int64                 // The number of starts.
	reloaded bool                  // The node has Next as its peers.
	state    *node.PersistentState // The immutable content of the state directory, or nil.

	want     want
	left     int // The number of calls that the node will still make.
	call     node.CallID
	deadline node.Instant // The lease's deadline when the node last ran.

	sum     uint64 // The cached hash of the core.
	sumAt   node.Instant
	sumLive bool
}

// cluster is one state of the search: the cores, the messages in flight, and the remaining faults.
// Clusters share the parts that they have not changed.
type cluster struct {
	sc     *Scenario
	now    node.Instant
	nodes  int // The number of members and clients.
	names  [maxNodes]string
	places [maxNodes]place
	flight []*node.Message // Messages are immutable once sent.
	left   Scenario        // The faults that may still occur.
	cut    int             // The partitioned node, or -1.
	asleep int             // The node that is paused during the current choice, or -1.
	calls  node.CallID
	times  []node.Timestamp // The sorted timestamps of all requests.
	token  uint64           // The highest committed token.

	over      bool // The faults have ended.
	rush      bool // All messages arrive at once.
	prompt    []*node.Message
	violation *Violation
	copier    *deepcopy.Copier
	log       func(format string, args ...any)
}

// newCopier returns a copier for cores. It shares the values that a core never modifies.
func newCopier() *deepcopy.Copier {
	return deepcopy.New(
		reflect.TypeFor[node.Config](), reflect.TypeFor[node.Event](), reflect.TypeFor[node.Message](),
		reflect.TypeFor[membership.Config](), reflect.TypeFor[*membership.Configuration](),
		reflect.TypeFor[*membership.State](), reflect.TypeFor[*membership.Message](),
		reflect.TypeFor[[]*quorum.Tree](), reflect.TypeFor[*quorum.Tree](), reflect.TypeFor[map[string]string](),
	)
}

// begin returns a cluster whose members have ended their startup wait and reported their votes.
func begin(sc Scenario) *cluster {
	w := &cluster{sc: &sc, copier: newCopier(), nodes: sc.Members + sc.Clients, now: startOfTime, left: sc, cut: -1, asleep: -1}
	for i := range w.nodes {
		w.names[i] = string(rune('a' + i))
	}
	w.rush = true
	for i := range w.nodes {
		p := &w.places[i]
		p.reloaded = i >= sc.Members && slices.Contains(sc.Next, w.names[i])
		if sc.Directories && (i < sc.Members || p.reloaded) {
			p.state = new(node.PersistentState)
		}
		w.start(i)
	}
	w.setFounding(true)
	w.settle()
	for range 3 {
		w.runUntil(w.now.Add(ttl))
		w.keepClientsAwake()
	}
	w.setFounding(false)
	w.rush = false
	for _, i := range sc.Requesters {
		w.places[i].left = sc.Locks
	}
	return w
}

// setFounding turns founding on or off at the members, if they have state directories.
func (w *cluster) setFounding(founding bool) {
	for i := range w.sc.Members {
		if w.sc.Directories {
			w.call(i, func(c *node.Core) { c.SetFounding(w.now, founding) })
		}
	}
}

// keepClientsAwake prevents a rest (R71) for two lease TTLs, by reloading the same peers. Otherwise
// the KeepAlives of the waking clients would use up the depth of the search.
func (w *cluster) keepClientsAwake() {
	for i := w.sc.Members; i < w.nodes; i++ {
		if !w.places[i].reloaded {
			w.call(i, func(c *node.Core) { _ = c.SetPeers(w.now, w.names[:w.sc.Members], nil) })
		}
	}
	w.settle()
}

func (w *cluster) start(i int) {
	p := &w.places[i]
	p.life++
	wall, start := wallStart+int64(w.now), 100+p.life
	if p.life > 1 && w.sc.WallBack {
		wall, start = wall-day, 100-p.life
	}
	members := w.names[:w.sc.Members]
	if p.reloaded {
		members = w.sc.Next
	}
	cfg := node.Config{
		Name: w.names[i], Members: members, PersistentState: p.state,
		Cluster: "explore", LeaseTTL: ttl, Drift: drift,
		Incarnation: node.Incarnation{Start: start, Random: uint64(i + 1)},
	}
	if w.sc.Eager {
		cfg.Limits = node.Limits{CacheAfter: 1, CacheTime: cmp.Or(w.sc.CacheTime, ttl/4)}
	}
	mutant.Enable(&cfg, w.sc.Mutant)
	core, err := node.New(cfg, w.now, wall)
	if err != nil {
		w.fail(Panic, "%s does not start: %v", w.names[i], err)
		return
	}
	p.core, p.own, p.sumAt = core, true, 0
	p.want, p.deadline = idle, 0
	w.collect(i)
}

// reload gives a member Next as its peers.
func (w *cluster) reload(i int) {
	w.places[i].reloaded = true
	w.call(i, func(c *node.Core) {
		if err := c.SetPeers(w.now, w.sc.Next, nil); err != nil {
			w.fail(Panic, "%s does not reload: %v", w.names[i], err)
		}
	})
}

// fork returns a copy that shares the cores until they are called.
func (w *cluster) fork() *cluster {
	v := new(cluster)
	*v = *w
	v.flight, v.times = slices.Clone(w.flight), slices.Clone(w.times)
	for i := range v.places {
		w.places[i].own, v.places[i].own = false, false
	}
	return v
}

// call calls a core and collects its output.
func (w *cluster) call(i int, f func(c *node.Core)) {
	if w.violation != nil {
		return
	}
	defer func() {
		if r := recover(); r != nil {
			w.fail(Panic, "%s: %v", w.names[i], r)
		}
	}()
	p := &w.places[i]
	if !p.own {
		p.core, p.own = deepcopy.Copy(w.copier, p.core), true
	}
	p.sumAt = 0
	f(p.core)
	w.collect(i)
	w.check()
}

func (w *cluster) collect(i int) {
	p := &w.places[i]
	for again := true; again; {
		again = false
		if p.want == holding {
			w.renew(p, w.names[i])
		}
		out := p.core.TakeOutput()
		for j := range out.Messages {
			m := out.Messages[j]
			w.post(&m)
		}
		for _, e := range slices.Clone(out.Events) {
			again = w.handleEvent(p, w.names[i], &e) || again
		}
		if out.Write != nil {
			state := *out.Write
			p.state, again = &state, true
			p.core.Written(w.now, true)
		}
		if out.Append != nil { // The search uses no values, but a change of the members syncs the log.
			again = true
			p.core.Values().Appended(w.now, true)
		}
	}
}

// renew updates the deadline of a lease. A lease whose deadline has passed must stay lost, even if
// its holder was paused.
func (w *cluster) renew(p *place, name string) {
	until, _ := p.core.Deadline(w.now, p.call)
	if p.deadline <= w.now && until > w.now {
		w.fail(Revived, "the deadline of %s, %v, had passed at %v, and is now %v",
			name, moment(p.deadline), moment(w.now), moment(until))
	}
	p.deadline = until
}

// handleEvent handles an event, and reports whether it called the core.
func (w *cluster) handleEvent(p *place, name string, e *node.Event) bool {
	switch e.Type {
	case node.EventAcquired:
		w.tell("    %s HOLDS until %v", name, moment(e.Deadline))
		p.want, p.deadline = holding, e.Deadline
		if w.sc.Tokens {
			if err := p.core.RequestToken(w.now, p.call); err != nil {
				w.fail(Tokens, "%s gets no token: %v", name, err)
			}
		}
		return true // The deadline may have moved since the event.
	case node.EventLost, node.EventFailed:
		w.tell("    %s has LOST the lock, or failed", name)
		p.want = idle
	case node.EventToken:
		w.tell("    %s has token %d", name, e.Token)
		if e.Token <= w.token {
			w.fail(Tokens, "%s has token %d, and %d came before", name, e.Token, w.token)
		}
		w.token = e.Token
	default:
	}
	return false
}

// post puts a message in flight, or schedules it for immediate delivery.
func (w *cluster) post(m *node.Message) {
	// The transfer of values copies nothing here, so the order of its messages is of no interest.
	keeps := sim.IsHeartbeat(m.Type) || m.Value != nil || m.Membership != nil && m.Membership.Kind <= membership.HelloReply
	from, to := w.index(m.From), w.index(m.To)
	if w.cut >= 0 && (w.cut == to || w.cut == from) || keeps && to == w.asleep ||
		!w.over && slices.Contains(w.sc.Always, m.Type) {
		w.traceMessage("    lost: ", m)
		return
	}
	if w.rush && to != w.asleep || keeps && !w.sc.KeepAlives {
		w.prompt = append(w.prompt, m)
		return
	}
	w.traceMessage("    sent: ", m)
	w.flight = append(w.flight, m)
}

func (w *cluster) index(name string) int { return int(name[0] - 'a') }

// settle delivers the messages that arrive at once.
func (w *cluster) settle() {
	for len(w.prompt) > 0 && w.violation == nil {
		m := w.prompt[0]
		w.prompt = w.prompt[1:]
		w.deliver(m)
	}
	w.prompt = nil
}

func (w *cluster) deliver(m *node.Message) {
	w.traceMessage("  ", m)
	w.call(w.index(m.To), func(c *node.Core) { c.Step(w.now, *m) })
}

func (w *cluster) fail(kind Kind, format string, args ...any) {
	if w.violation == nil && kind != w.sc.Skip {
		w.violation = &Violation{kind, fmt.Sprintf(format, args...)}
	}
}

func (w *cluster) tell(format string, args ...any) {
	if w.log != nil {
		w.log(format, args...)
	}
}

// traceMessage traces a message, unless it is a heartbeat that arrives at once.
func (w *cluster) traceMessage(what string, m *node.Message) {
	if w.log != nil && (w.sc.KeepAlives || !sim.IsHeartbeat(m.Type)) {
		w.log("%s%s", what, describe(m))
	}
}

// check checks the invariants. A paused node still holds its lease and counts its grants until they
// expire on its own clock.
func (w *cluster) check() {
	for i := range w.nodes {
		for j := range i {
			if w.conflict(i, j) {
				w.judgePair(j, i)
			}
		}
	}
}

func (w *cluster) reads(i int) bool { return slices.Contains(w.sc.Readers, i) }

// limit returns the limit of a node's calls, which is zero unless they want a slot.
func (w *cluster) limit(i int) int {
	if slices.Contains(w.sc.Pooled, i) {
		return 1
	}
	return 0
}

// conflict reports whether the requests of two nodes exclude each other.
func (w *cluster) conflict(i, j int) bool {
	writes := func(i int) bool { return !w.reads(i) && w.limit(i) == 0 }
	return writes(i) || writes(j) || w.limit(i) > 0 && w.limit(j) > 0
}

// requestName returns the internal name under which a node requests the lock.
func (w *cluster) requestName(i int) string {
	if w.reads(i) {
		return node.LockName{Lock: lockName, Role: node.RoleShare, Number: 1}.Encode()
	}
	if w.limit(i) > 0 {
		return node.LockName{Lock: lockName, Role: node.RoleSlot, Number: 1}.Encode()
	}
	return lockName
}

func (w *cluster) judgePair(i, j int) {
	p, q, first, second := &w.places[i], &w.places[j], w.names[i], w.names[j]
	if p.core == nil || q.core == nil {
		return // The cluster is still being started.
	}
	if p.want == holding && q.want == holding && p.deadline > w.now && q.deadline > w.now {
		w.fail(TwoHolders, "%s holds until %v and %s until %v", first, moment(p.deadline), second, moment(q.deadline))
	}
	if w.sc.Next != nil { // Nodes with different configurations number the members differently.
		return
	}
	a := p.core.Request(w.now, w.requestName(i)).Grants
	b := q.core.Request(w.now, w.requestName(j)).Grants
	if both := a.Minus(a.Minus(b)); !both.Empty() {
		w.fail(TwoGrants, "%s counts grants of the members %v, and so does %s, of %v", first, a, second, b)
	}
}

// moment is an instant that prints as the time since the start.
type moment node.Instant

func (m moment) String() string {
	return fmt.Sprintf("%.4fT", float64(node.Instant(m)-startOfTime)/float64(ttl))
}
