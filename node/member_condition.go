package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/value"
)

// MaxDiskError is the maximum length of [Condition].DiskError and DiskWarning in bytes.
const MaxDiskError = 512

// Condition describes the problems that only a member itself can see. The member reports them in
// each KeepAliveAck, NotReady and membership message. They appear in [Status], and safety does not
// depend on them. The zero value means that the member has no problem.
type Condition struct {
	DiskError      string // Why the state directory cannot be written, or empty if it can.
	DiskWarning    string // Why the next process may not find what is written, or empty.
	StartupOverdue bool   // The startup wait is over, but a write delays the first grant (R45).
	LocksFull      bool   // The member refuses requests for further locks (R32).
	ClientsFull    bool   // The member refuses further clients (R32).
	ValuesFull     bool   // The member refuses values under new names (V10 of package value).
	JobsFull       bool   // The member also refuses jobs under new names.
	ValuesLow      bool   // At most a quarter of the room for values is left.

	StartupWait Duration // The rest of the startup wait (R13).

	RefusesConnections bool // The member has recently had no room for a connection.
	Overloaded         bool // The callers of the member or of a client keep waiting for admission.
}

// Connections describes the inbound connections of a member, for display.
type Connections struct {
	Clients  uint32 // The number of clients that are connected.
	Refused  uint64 // The number of connections for which there was no room.
	Refusing bool   // Refused has risen recently.
}

// SetConnections sets what this member reports about its connections.
func (n *Core) SetConnections(c Connections) { n.member.connections = c }

// reportedCondition is the latest Condition that has arrived from a member.
type reportedCondition struct {
	Condition
	until   Instant // When the report becomes outdated.
	readyAt Instant // When the startup wait of the member ends.
	version uint64  // The version that the member named in that message.
}

// noteCondition records the Condition in a message from a member.
func (env *environment) noteCondition(p *peer, m *Message) {
	p.reported = reportedCondition{
		m.Condition, env.now.Add(env.timing.ttl), env.now.Add(min(m.Condition.StartupWait, maxStartupWait)), m.Version,
	}
}

// IsStoreLow reports whether this node or any member was last known to have [Condition].ValuesLow.
func (n *Core) IsStoreLow() bool {
	return n.member.condition().ValuesLow ||
		slices.ContainsFunc(n.env.peers, func(p peer) bool { return p.reported.ValuesLow })
}

// SetDiskError sets the DiskError of this node's [Condition]. The text must be printable, and must
// have at most [MaxDiskError] bytes.
func (n *Core) SetDiskError(text string) { n.env.disk.errorText = text }

// SetDiskWarning sets the DiskWarning of this node's [Condition], under the rules of SetDiskError.
func (n *Core) SetDiskWarning(text string) { n.env.disk.warningText = text }

// condition returns the current problems of this node.
func (mb *member) condition() Condition {
	values := mb.env.valueMachine.Len()
	limits := &mb.env.cfg.Limits
	return Condition{
		DiskError:      mb.env.disk.errorText,
		DiskWarning:    mb.env.disk.warningText,
		StartupOverdue: mb.starting && mb.env.now >= mb.startup.at,
		LocksFull:      !mb.hasRoom(nil, false),
		ClientsFull:    !mb.sessions.hasRoomForClient(),
		ValuesFull:     mb.env.valueMachine.Full(value.SpaceUser),
		JobsFull:       mb.env.valueMachine.Full(value.SpaceJob),
		ValuesLow:      values >= limits.Values-limits.Values/4,

		StartupWait:        mb.startupWaitLeft(),
		RefusesConnections: mb.connections.Refusing,
		Overloaded:         mb.env.overload.own || mb.env.now < mb.env.overload.clientsUntil,
	}
}
