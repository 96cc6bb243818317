package gossip

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Member is what gossip knows about one member. The knowledge comes from the members that the local
// member can reach, so to an isolated member all others appear to be down.
type Member struct {
	// Metadata is what the member published last. It is retained while the member is down.
	Metadata Metadata
	// Alive reports that the member has been seen and has not been declared dead since.
	Alive bool
	// Relayed reports that the latest probe was answered only by way of another member.
	Relayed bool
	// DownSince is when the local member learned that no member can reach this one. It is zero
	// while the member is alive.
	DownSince time.Time
}

// view is the local member's picture of the cluster. It implements memberlist's delegates.
// memberlist holds its own lock while it calls them, so they must not call back into memberlist.
type view struct {
	self   string
	onDown func(name string)

	mu       sync.Mutex
	members  map[string]*Member // has an entry for every name that may take part
	former   map[string]*Member // removed members that memberlist still considers alive
	metadata []byte             // encoded metadata of the local member
	closed   bool
}

func newView(cfg *Config) *view {
	v := &view{
		self:     cfg.Name,
		onDown:   cfg.OnDown,
		metadata: cfg.Metadata().encode(),
		members:  make(map[string]*Member),
		former:   make(map[string]*Member),
	}
	v.setMembers(cfg.Members)
	return v
}

func (v *view) setMembers(names []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.Copy(v.former, v.members)
	clear(v.members)
	for _, name := range append([]string{v.self}, names...) {
		v.members[name] = cmp.Or(v.members[name], v.former[name], new(Member))
		delete(v.former, name)
	}
	// memberlist does not announce a live node twice, so its entry is needed if it is added again.
	maps.DeleteFunc(v.former, func(_ string, m *Member) bool { return !m.Alive })
}

func (v *view) isMember(name string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.members[name] != nil
}

func (v *view) member(name string) Member {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m := v.members[name]; m != nil {
		return *m
	}
	return Member{}
}

// update applies change to the named member, if it is one.
func (v *view) update(name string, change func(*Member)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m := v.members[name]; m != nil && !v.closed {
		change(m)
	}
}

// close freezes the view. memberlist does not stop its suspicion timers at shutdown, and they must
// not reach the owner's callback afterwards.
func (v *view) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
}

// sampleMissing returns up to n random members that are not known to be alive.
func (v *view) sampleMissing(n int) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var names []string
	for name, m := range v.members {
		if !m.Alive {
			names = append(names, name)
		}
	}
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:min(n, len(names))]
}

// setOwnMetadata records the metadata of the local member and reports whether it has changed.
func (v *view) setOwnMetadata(m Metadata) bool {
	encoded := m.encode()
	v.mu.Lock()
	defer v.mu.Unlock()
	changed := !bytes.Equal(encoded, v.metadata)
	v.metadata = encoded
	return changed
}

func (v *view) setRelayed(name string, relayed bool) {
	v.update(name, func(m *Member) { m.Relayed = relayed && m.Alive })
}

// NotifyAlive implements memberlist.AliveDelegate. It bounds memberlist's state by rejecting names
// that are not members. It also rejects a real address, which memberlist would treat as a conflict
// with the member's own announcements.
func (v *view) NotifyAlive(n *memberlist.Node) error {
	if !v.isMember(n.Name) || n.Address() != placeholderAddress {
		return fmt.Errorf("gossip: %q at %s is not a member", n.Name, n.Address())
	}
	return nil
}

// NotifyJoin implements memberlist.EventDelegate.
func (v *view) NotifyJoin(n *memberlist.Node) {
	v.update(n.Name, func(m *Member) { *m = Member{Metadata: decodeMetadata(n.Meta), Alive: true} })
}

// NotifyUpdate implements memberlist.EventDelegate.
func (v *view) NotifyUpdate(n *memberlist.Node) {
	v.update(n.Name, func(m *Member) { m.Metadata = decodeMetadata(n.Meta) })
}

// NotifyLeave implements memberlist.EventDelegate.
func (v *view) NotifyLeave(n *memberlist.Node) {
	v.update(n.Name, func(m *Member) {
		*m = Member{Metadata: m.Metadata, DownSince: time.Now()}
		v.onDown(n.Name)
	})
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.former, n.Name)
}

// NodeMeta implements memberlist.Delegate.
func (v *view) NodeMeta(int) []byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.metadata
}

// NotifyMsg implements memberlist.Delegate. User messages are not used.
func (*view) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate. User messages are not used.
func (*view) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate. User state is not used.
func (*view) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate. User state is not used.
func (*view) MergeRemoteState([]byte, bool) {}
