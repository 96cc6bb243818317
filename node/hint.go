package node

import "github.com/treequorum/dmutex/quorum"

// Hint is information about another node that comes from outside the protocol. Hints speed up
// failure detection. Safety does not depend on them.
type Hint struct {
	Kind HintKind
	Peer string
}

// HintKind is the kind of a Hint.
type HintKind uint8

// The observations about a peer that a Hint can report.
const (
	HintRefused      HintKind = iota // The peer refused a connection.
	HintDisconnected                 // All connections from the peer to this node have ended.
	HintMismatch                     // The handshake revealed incompatible settings (R29).
	HintDead                         // Gossip considers the peer dead, so it is probed at once.
	HintBusy                         // The peer has no room for a connection of this node.
	HintDialing                      // This node has no connection to the peer, and dials it after a pause.
)

// Hint reports what the transport or gossip has observed about another node, such as a refused
// connection. A hint about an unknown node is ignored.
func (n *Core) Hint(now Instant, h Hint) {
	n.runUntilIdle(now)
	if h.Kind == HintDisconnected {
		n.member.handleDisconnect(h.Peer)
	} else if p := n.env.peer(h.Peer); p != nil && p.id != n.env.self && !n.env.stopped {
		n.applyHint(p, h.Kind)
	}
	n.runUntilIdle(now)
}

// applyHint updates the failure detector with what the transport or gossip has observed about
// another member.
func (n *Core) applyHint(p *peer, kind HintKind) {
	switch kind {
	case HintDisconnected: // Core.Hint has already passed this kind to handleDisconnect.
	case HintRefused:
		p.failed = true
		p.busyUntil = 0
		n.env.endDialing(p)
	case HintBusy:
		p.failed = true
		p.busyUntil = forever // The next dial may be far off, and its result ends this state.
		n.env.endDialing(p)
	case HintDialing:
		p.dialingUntil = n.env.now.Add(n.env.timing.retry + dialRoundTrips*p.distance.trip)
		n.env.reexamine = true
		if !n.env.closed {
			n.requester.heartbeat.sendKeepAlive(p)
		}
	case HintMismatch:
		n.env.setMismatch(p, true)
	case HintDead:
		// Gossip can be wrong, so only the member's own reply or silence decides (R21).
		if !n.env.closed {
			n.requester.heartbeat.sendKeepAlive(p)
		}
	}
	n.env.updateUp(p)
}

// dialRoundTrips is the number of round trips until a member that is dialed has acknowledged a
// KeepAlive. After the connection, a probe and the KeepAlive take one each.
const dialRoundTrips = connectRoundTrips + 2

// endDialing records that the dial of a member has a result.
func (env *environment) endDialing(p *peer) {
	env.reexamine = env.reexamine || p.dialingUntil != 0
	p.dialingUntil = 0
}

// awaitsDials reports whether this node needs a member that it is still dialing. It does not know
// yet whether it has a quorum.
func (env *environment) awaitsDials() bool {
	dialing := env.peersWhere(func(p *peer) bool { return env.now < p.dialingUntil })
	return !dialing.Empty() && !env.hasQuorum(env.upSet().Minus(dialing))
}

// busySet returns the members that have no room for a connection or a session of this node (R32).
func (env *environment) busySet() quorum.Set {
	return env.peersWhere(func(p *peer) bool { return env.now < p.busyUntil })
}

// crowdedOut reports whether this node lacks a quorum only because members are busy (R36).
func (env *environment) crowdedOut() bool {
	up := env.upSet()
	return !env.hasQuorum(up) && env.hasQuorum(up.Union(env.busySet()))
}
