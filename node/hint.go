package node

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
)

// Hint reports what the transport or gossip has observed about another node, such as a refused
// connection. A hint about an unknown node is ignored.
func (n *Node) Hint(now Instant, h Hint) {
	n.settle(now)
	if h.Kind == HintDisconnected {
		n.handleDisconnect(h.Peer)
	} else if p := n.peer(h.Peer); p != nil && p.id != n.self && !n.stopped {
		n.applyHint(p, h.Kind)
	}
	n.settle(now)
}

// applyHint updates the failure detector with what the transport or gossip has observed about
// another member.
func (n *Node) applyHint(p *peer, kind HintKind) {
	switch kind {
	case HintDisconnected: // Node.Hint has already passed this kind to handleDisconnect.
	case HintRefused:
		p.failed = true
	case HintMismatch:
		n.setMismatch(p, true)
	case HintDead:
		// Gossip can be wrong, so only the member's own reply or silence decides (R21).
		if !n.closed {
			n.heartbeat.sendKeepAlive(p)
		}
	}
	n.updateUp(p)
}
