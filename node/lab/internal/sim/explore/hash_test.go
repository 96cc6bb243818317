package explore

import (
	"fmt"
	"math"
	"math/bits"
	"reflect"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// hasher hashes a cluster so that two clusters with the same possible futures get the same hash.
type hasher struct {
	plans   map[reflect.Type]visit
	rules   map[string]visit
	used    map[string]bool
	core    visit
	message visit

	// These fields describe the cluster that is being hashed.
	sum   uint64
	now   node.Instant
	times []node.Timestamp
	live  bool // Some node will still make a request, so the logical clocks matter.
}

// visit adds a value to the hash.
type visit func(h *hasher, v reflect.Value)

func newHasher() *hasher {
	h := &hasher{plans: map[reflect.Type]visit{}, rules: hashRules(), used: map[string]bool{}}
	h.core = h.plan(reflect.TypeFor[node.Core]())
	h.message = h.plan(reflect.TypeFor[node.Message]())
	return h
}

// cluster returns the hash of a cluster.
func (h *hasher) cluster(w *cluster) uint64 {
	h.now, h.times, h.live = w.now, w.times, false
	for i := range w.places {
		h.live = h.live || w.places[i].left > 0
	}
	var flight uint64 // A sum ignores the order of the messages.
	for _, m := range w.flight {
		h.sum = 1
		h.message(h, reflect.ValueOf(m).Elem())
		flight += h.sum
	}
	var cores [maxNodes]uint64
	for i := range w.nodes {
		p := &w.places[i]
		if p.sumAt != w.now || p.sumLive != h.live {
			h.sum = 2
			h.core(h, reflect.ValueOf(p.core).Elem())
			p.sum, p.sumAt, p.sumLive = h.sum, w.now, h.live
		}
		cores[i] = p.sum
	}
	h.sum = 3
	h.add(flight)
	for i := range w.nodes {
		p := &w.places[i]
		h.add(cores[i])
		h.add(uint64(p.want))
		h.add(uint64(p.left))
		if p.want != idle {
			h.add(uint64(p.call))
		}
	}
	for _, n := range [...]int{
		w.cut, w.left.Wakes, w.left.Sleeps, w.left.Lost, w.left.Doubled, w.left.Restarts, w.left.Cuts, w.left.Cancels, w.left.Reloads,
	} {
		h.add(uint64(n))
	}
	if h.live {
		h.add(uint64(w.calls))
	}
	h.add(w.token)
	return h.sum
}

func (h *hasher) add(x uint64) {
	hi, lo := bits.Mul64(h.sum^0x9e3779b97f4a7c15, x^0xd6e8feb86659fd93)
	h.sum = bits.RotateLeft64(h.sum, 23) + (hi ^ lo)
}

func (h *hasher) text(s string) {
	h.add(uint64(len(s)))
	for i := range len(s) {
		h.add(uint64(s[i]))
	}
}

// plan builds and caches the visit function of a type. It follows pointers, so cyclic pointers need
// a rule. It panics on a kind of value that it does not support.
func (h *hasher) plan(t reflect.Type) visit {
	if v, ok := h.plans[t]; ok {
		return v
	}
	var made visit
	// This placeholder supports recursive types.
	h.plans[t] = func(h *hasher, v reflect.Value) { made(h, v) }
	made = h.make(t)
	h.plans[t] = made
	return made
}

func (h *hasher) make(t reflect.Type) visit {
	switch t {
	case reflect.TypeFor[node.Instant]():
		return instant
	case reflect.TypeFor[node.Timestamp]():
		return order
	}
	switch t.Kind() {
	case reflect.Bool:
		return func(h *hasher, v reflect.Value) {
			if v.Bool() {
				h.add(1)
			} else {
				h.add(0)
			}
		}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return func(h *hasher, v reflect.Value) { h.add(uint64(v.Int())) }
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return func(h *hasher, v reflect.Value) { h.add(v.Uint()) }
	case reflect.String:
		return func(h *hasher, v reflect.Value) { h.text(v.String()) }
	case reflect.Struct:
		return h.makeStruct(t)
	case reflect.Array, reflect.Slice:
		element := h.plan(t.Elem())
		return func(h *hasher, v reflect.Value) {
			h.add(uint64(v.Len()))
			for i := range v.Len() {
				element(h, v.Index(i))
			}
		}
	case reflect.Map:
		return h.makeMap(t)
	case reflect.Pointer:
		to := h.plan(t.Elem())
		return func(h *hasher, v reflect.Value) {
			if v.IsNil() {
				h.add(0)
				return
			}
			h.add(1)
			to(h, v.Elem())
		}
	default:
		panic(fmt.Sprintf("explore: no rule says how to hash a %v", t))
	}
}

func (h *hasher) makeStruct(t reflect.Type) visit {
	type field struct {
		at    int
		visit visit
	}
	var fields []field
	for i := range t.NumField() {
		name := t.Name() + "." + t.Field(i).Name
		if rule, ok := h.rules[name]; ok {
			h.used[name] = true
			if rule != nil {
				fields = append(fields, field{i, rule})
			}
			continue
		}
		fields = append(fields, field{i, h.plan(t.Field(i).Type)})
	}
	return func(h *hasher, v reflect.Value) {
		for _, f := range fields {
			f.visit(h, v.Field(f.at))
		}
	}
}

func (h *hasher) makeMap(t reflect.Type) visit {
	key, value := h.plan(t.Key()), h.plan(t.Elem())
	return func(h *hasher, v reflect.Value) {
		h.add(uint64(v.Len()))
		if v.Len() == 0 {
			return
		}
		before, all := h.sum, uint64(0)
		for it := v.MapRange(); it.Next(); {
			h.sum = 4
			key(h, it.Key())
			value(h, it.Value())
			all += h.sum
		}
		h.sum = before
		h.add(all)
	}
}

// instant hashes an instant relative to the present. Zero and "forever" are hashed as they are.
func instant(h *hasher, v reflect.Value) {
	switch at := v.Int(); at {
	case 0, math.MaxInt64:
		h.add(uint64(at))
	default:
		h.add(uint64(at-int64(h.now)) ^ 1<<63)
	}
}

// order hashes the timestamp of a request. Once no more requests will be made, only the relative
// order of timestamps matters.
func order(h *hasher, v reflect.Value) {
	if h.live || v.Int() == 0 {
		instant(h, v)
		return
	}
	i, known := slices.BinarySearch(h.times, node.Timestamp(v.Int()))
	h.add(uint64(2 * i))
	if known {
		h.add(1)
	}
}

// clock hashes a value that affects only the timestamps of future requests. It is ignored if there
// will be none.
func clock(h *hasher, v reflect.Value) {
	if h.live {
		instant(h, v)
	}
}

// ahead hashes an instant that is irrelevant once it is more than 4T in the past.
func ahead(h *hasher, v reflect.Value) { h.add(uint64(max(v.Int()-int64(h.now), -4*int64(ttl)))) }

// days hashes a wall clock by its day.
func days(h *hasher, v reflect.Value) { h.add(uint64(v.Int() / day)) }

// hashRules returns the fields that are left out (nil) or hashed in a special way. The keys have
// the form "type.field".
func hashRules() map[string]visit {
	rules := map[string]visit{
		"hybridClock.highest": clock,
		"Message.Timestamp":   clock,
		// Only restarted members have wall clocks that are behind, by a day.
		"Message.Wall":              days,
		"peer.wallOffset":           days,
		"hybridClock.wallOffset":    days,
		"hybridClock.agreedOffset":  days,
		"hybridClock.horizonOffset": days,
		"timers.heap":               timersOf,
		"request.local":             nameOf,
		"lockState.grants":          requestsOf,
		"lockState.queue":           requestsOf,
		"environment.learnedAt":     ahead,
		"informed.until":            ahead,
		// Packages membership and value keep their instants as plain numbers.
		"Machine.greetedAt": ahead, "Machine.foundAfter": ahead, "Machine.retryAfter": ahead, "proposer.next": ahead,
		"contact.since": ahead, "contact.at": ahead, "removal.at": ahead, "round.began": ahead,
		"Machine.cfg": peersOf,
	}
	skip := func(fields ...string) {
		for _, field := range fields {
			rules[field] = nil
		}
	}
	// These fields matter only in situations that no cluster has: two processes with one name, wrong
	// send times, or different lease TTLs.
	skip("peer.lastAckSent", "session.sentAt", "session.openedAt", "session.echoed")
	// This field matters only for the expiry of values, and no cluster has a value.
	skip("peer.wallAt")
	// These fields only time the repetitions of the rounds of values.
	skip("Machine.beginnings", "round.repeated")
	// These fields matter only for semaphores and watches, and no cluster has either.
	skip("requester.semaphores", "caller.semaphore", "member.watchTable", "Core.observer")
	// These fields matter only for requests with their own TTLs, and no cluster has one.
	skip("requestTable.short", "ownTTL.timing")
	// These fields point to state that is hashed elsewhere.
	skip("sessionTable.byName", "callTable.byID", "caller.local", "localLock.req", "queuedRequest.session")
	skip("lockState.inline", "member.freeLocks", "member.freeRequests")
	skip("member.env", "sessionTable.env", "highWater.env", "admin.env", "admin.node")
	skip("Machine.host")
	skip("requester.env", "requestTable.env", "lockCache.env", "lockCache.table")
	skip("heartbeat.env", "heartbeat.table", "heartbeat.validity")
	skip("callTable.env", "callTable.table", "callTable.validity", "requester.tokens")
	// These fields are only displayed, and decide nothing.
	skip("queuedRequest.queuedAt", "caller.calledAt", "environment.stats")
	skip("peer.unreachableAt", "peer.lastKeepAlive", "peer.unreachableFor", "Message.UnreachableAt")
	skip("peer.reported", "Message.Condition")
	skip("member.holderLog", "queuedRequest.leaseBegan", "queuedRequest.older", "queuedRequest.newer")
	// These fields are scratch space, or are empty between steps.
	skip("requestTable.free", "requestTable.scheduled", "requester.validity")
	skip("peerTable.nearest", "peerTable.weights", "outbox.out", "outbox.tracer")
	// These fields are constant, or follow from other fields.
	skip("environment.cfg", "environment.timing", "environment.pacedTiming", "environment.fingerprint", "environment.published", "Machine.placeholder")
	skip("requestTable.deadlines", "tableEntry.deadline", "requestTable.standbys", "peer.requests", "tableEntry.tally")
	skip("peerTable.index", "peerTable.self", "layout.trees", "layout.peers")
	// Timers are hashed through the heap, where only their order matters.
	skip("timers.seq", "peerTimer.timer", "startupTimer.timer")
	skip("request.timer", "session.timer", "lockState.timer", "pacer.timer", "settlingTimer.timer")
	return rules
}

func nameOf(h *hasher, v reflect.Value) { h.text(v.Elem().FieldByName("name").String()) }

// peersOf hashes the only setting of the membership machine that changes during a search. The
// settings of the value machine, whose type has the same name, never change.
func peersOf(h *hasher, v reflect.Value) {
	peers := v.FieldByName("Peers")
	if !peers.IsValid() {
		return
	}
	for i := range peers.Len() {
		h.text(peers.Index(i).String())
	}
}

// requestsOf hashes the identities of requests at a member. The content of a request is hashed with
// its session.
func requestsOf(h *hasher, v reflect.Value) {
	h.add(uint64(v.Len()))
	for i := range v.Len() {
		q := v.Index(i).Elem()
		h.add(q.FieldByName("session").Elem().FieldByName("number").Uint())
		h.add(q.FieldByName("id").Uint())
	}
}

// timersOf hashes the pending timers in the order in which they fire.
func timersOf(h *hasher, v reflect.Value) {
	type due struct {
		at    int64
		seq   uint64
		owner reflect.Value
	}
	dues := make([]due, 0, 16)
	for i := range v.Len() {
		t := v.Index(i).Field(2).Elem()
		dues = append(dues, due{t.Field(0).Int(), t.Field(1).Uint(), t.Field(3).Elem().Elem()})
	}
	slices.SortFunc(dues, func(a, b due) int {
		if a.at != b.at {
			return int(a.at - b.at)
		}
		return int(a.seq) - int(b.seq)
	})
	for _, d := range dues {
		h.add(uint64(d.at - int64(h.now)))
		h.owner(d.owner)
	}
}

func (h *hasher) owner(v reflect.Value) {
	h.text(v.Type().Name())
	switch v.Type().Name() {
	case "session":
		h.add(v.FieldByName("number").Uint())
	case "request":
		h.add(v.FieldByName("id").FieldByName("Counter").Uint())
	case "lockState":
		h.text(v.FieldByName("name").String())
	}
}
