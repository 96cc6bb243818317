package gossip

import (
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"
)

// entry is what is known of one peer.
type entry struct {
	addr   string // empty: it is neither admitted nor sent anything
	listed bool   // false: a former peer, which is kept only while it is alive
	pinged bool   // it has pinged this node over TCP since udpFailed last looked
	alive  bool
	told   bool // what Changed was told last
	queued bool // name is in view.changed
}

// view is the set of members that are up, kept from memberlist's callbacks. It
// takes the place of memberlist's own list, which cannot be read from within
// callbacks and hands out structures that it goes on writing to.
//
// The callbacks come under memberlist's node lock: they only take the view's own
// lock, for moments, and never call out.
type view struct {
	self string
	log  *logWriter

	mu      sync.Mutex // leaf
	entries map[string]*entry
	changed []string // in the order of change; each name at most once
	closed  bool
	wake    chan struct{}
}

var (
	_ memberlist.EventDelegate    = (*view)(nil)
	_ memberlist.AliveDelegate    = (*view)(nil)
	_ memberlist.ConflictDelegate = (*view)(nil)
)

func newView(self string, peers map[string]string, logTo *logWriter) *view {
	v := &view{self: self, log: logTo, entries: make(map[string]*entry, len(peers)), wake: make(chan struct{}, 1)}
	v.setPeers(peers)
	return v
}

// setPeers replaces the list. A former peer keeps its address while it is alive, because
// memberlist goes on probing it, and would tell everybody that it is dead if it could not.
func (v *view) setPeers(peers map[string]string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	taken := make(map[string]bool, len(peers))
	for name, addr := range peers {
		v.entry(name).addr, taken[addr] = addr, true
	}
	former := 0
	for name, e := range v.entries {
		_, e.listed = peers[name]
		if !e.listed && e.alive && e.addr != "" {
			if former++; former > maxPeers || taken[e.addr] {
				e.addr = ""
			}
		}
		v.update(name, e)
	}
}

// entry finds or makes the entry of a name. v.mu is held.
func (v *view) entry(name string) *entry {
	if v.entries[name] == nil {
		v.entries[name] = &entry{}
	}
	return v.entries[name]
}

// addr returns where a name lives, or errNotListed.
func (v *view) addr(name string) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e := v.entries[name]; e != nil && e.addr != "" {
		return e.addr, nil
	}
	return "", fmt.Errorf("%w: %.80q", errNotListed, name)
}

// pingedBy notes a ping over TCP, which a peer sends when its packets bring no answer.
func (v *view) pingedBy(name string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e := v.entries[name]; e != nil {
		e.pinged = true
	}
}

// udpFailed hears that a peer has answered over TCP only. So does one that does not list this
// node, but that one never pings it: it is trouble only when both ends fall back to TCP.
func (v *view) udpFailed(name string) {
	v.mu.Lock()
	e := v.entries[name]
	both := e != nil && e.listed && e.pinged
	if both {
		e.pinged = false
	}
	v.mu.Unlock()
	if both {
		v.log.trouble(TroubleUDP, name)
	}
}

// NotifyAlive refuses names that have no address here.
func (v *view) NotifyAlive(n *memberlist.Node) error {
	_, err := v.addr(n.Name)
	return err
}

// NotifyJoin takes note of a member that is up.
func (v *view) NotifyJoin(n *memberlist.Node) {
	v.set(n.Name, true)
}

// NotifyLeave takes note of a member that left or was given up.
func (v *view) NotifyLeave(n *memberlist.Node) { v.set(n.Name, false) }

// NotifyUpdate has nothing to do: nodes carry no meta data.
func (v *view) NotifyUpdate(*memberlist.Node) {}

// NotifyConflict tells that a name was claimed by a program that advertises an
// address of its own, which none of our nodes does.
func (v *view) NotifyConflict(existing, other *memberlist.Node) {
	v.log.trouble(TroubleName, fmt.Sprintf("%s at %v", existing.Name, other.Addr))
}

func (v *view) set(name string, alive bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return
	}
	e := v.entry(name) // the list may have changed since NotifyAlive admitted it
	e.alive = alive
	v.update(name, e)
}

// update queues what there is to report about a peer, or forgets a former one. v.mu is held.
func (v *view) update(name string, e *entry) {
	if !e.listed {
		e.told, e.queued = false, false
		v.changed = slices.DeleteFunc(v.changed, func(other string) bool { return other == name })
		if !e.alive {
			delete(v.entries, name)
		}
		return
	}
	if name == v.self || e.queued || e.alive == e.told {
		return
	}
	e.queued = true
	v.changed = append(v.changed, name) // queued keeps it as short as the list of peers
	select {
	case v.wake <- struct{}{}:
	default:
	}
}

// next takes the oldest change that has not been told.
func (v *view) next() (name string, alive, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for len(v.changed) > 0 && !v.closed {
		name := v.changed[0]
		v.changed = slices.Delete(v.changed, 0, 1)
		e := v.entries[name]
		e.queued = false
		if e.alive == e.told {
			continue
		}
		e.told = e.alive
		return name, e.alive, true
	}
	return "", false, false
}

// deliver tells every change until done.
func (v *view) deliver(changed func(name string, alive bool), done <-chan struct{}) {
	for {
		select {
		case <-v.wake:
		case <-done:
			return
		}
		for name, alive, ok := v.next(); ok; name, alive, ok = v.next() {
			changed(name, alive)
		}
	}
}

// close ends the delivery of changes.
func (v *view) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
}

// members lists the peers that are in the view, or those that are not, sorted.
func (v *view) members(alive bool) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var names []string
	for name, e := range v.entries {
		if e.listed && e.alive == alive {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (v *view) alive(name string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.entries[name]
	return e != nil && e.alive
}
