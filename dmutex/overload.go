package dmutex

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/treequorum/dmutex/node"
)

const (
	// idleAfter is how long a client must be without work before it counts as idle. New work makes
	// an idle client dial at once, so this time also limits the rate of such dials. Being idle only
	// slows the dials of the transport. The core decides separately when the client rests (R71).
	idleAfter = time.Second
	// refusalMemory is how long a node warns after it has had no room for a connection or a lock call.
	refusalMemory = time.Minute
)

// hasWork reports whether any caller of this node depends on the members.
func (l *loop) hasWork() bool {
	return len(l.calls)+len(l.leases)+len(l.watches)+len(l.scans) > 0 || l.node.rounds.anyActive()
}

// paceDials reports to the transport whether this node is an idle client. If the node has just
// stopped being idle, paceDials reports to the core which members are being dialed.
func (l *loop) paceDials() {
	if !l.node.cfg.isClient() || l.node.net.tcp == nil {
		return
	}
	if l.lastWork == 0 || l.hasWork() { // A new node also dials without delay.
		l.lastWork = l.now
	}
	for _, name := range l.node.net.tcp.SetIdle(l.since(l.lastWork) >= idleAfter) {
		l.core.Hint(l.now, node.Hint{Kind: node.HintDialing, Peer: name})
	}
}

// redialOthers makes an idle client dial the other members at once if it has no quorum without the
// lost one. In a rolling restart, they have returned since the client last dialed them.
func (l *loop) redialOthers(lost string) {
	net := l.node.net
	if !l.node.cfg.isClient() || net.tcp == nil {
		return
	}
	s := l.status()
	if s.HasQuorum {
		return
	}
	for i := range s.Peers {
		p := &s.Peers[i]
		if p.Name != lost && !p.Up && !p.Busy && net.tcp.Redial(p.Name) {
			net.hint(node.HintDialing, p.Name) // The core then sends a keep-alive.
		}
	}
}

// reportConnections passes the statistics of a member's port to the core.
func (l *loop) reportConnections() {
	if l.node.net.port == nil {
		return
	}
	s := l.node.net.port.Stats()
	l.core.SetConnections(node.Connections{
		Clients:  uint32(s.Clients),
		Refused:  s.TooManyClients + s.TooManyPending,
		Refusing: time.Since(s.LastOverload) < refusalMemory,
	})
}

// noteOverload records that a lock call has failed for lack of room.
func (l *loop) noteOverload() { l.overloadedUntil = l.now.Add(node.Duration(refusalMemory)) }

// overloadProblems returns a problem if a lock call has recently failed for lack of room. A table
// that turns over is full only at some instants, so its present size does not show that.
func (l *loop) overloadProblems() []problem {
	if l.now >= l.overloadedUntil {
		return nil
	}
	name := l.node.cfg.Name
	return []problem{{
		key: "overload",
		text: "on " + name + ", calls have failed as overloaded in the last minute: " +
			"run fewer callers at a time, or follow the advice in their errors",
		resolved: "on " + name + ", calls no longer fail as overloaded",
	}}
}

// busyMembers returns the members that have no room for the node with the given status.
func busyMembers(s *node.Status) (names []string) {
	for i := range s.Peers {
		if s.Peers[i].Busy {
			names = append(names, s.Peers[i].Name)
		}
	}
	return names
}

// overloadError returns the error of a call that needed the answers of busy members. The cause may
// be nil.
func overloadError(busy []string, cause error) error {
	err := fmt.Errorf(`%w: %s busy: try again later, and check the warnings of "dmutex status" on a member`,
		ErrOverloaded, subject(busy, "is", "are"))
	return wrapCause(err, cause)
}

// crowdedOut returns an overloadError if this node lacks a quorum only because members are busy,
// and nil otherwise.
func (n *Node) crowdedOut(cause error) error {
	var core node.Status
	n.step(func(l *loop) { core = l.core.Status(l.now) })
	if !core.CrowdedOut {
		return nil
	}
	return overloadError(busyMembers(&core), cause)
}

// jittered returns a random time from d up to twice d, so that nodes that were refused together do
// not return together.
func (n *Node) jittered(d time.Duration) time.Duration {
	random := rand.New(rand.NewPCG(n.cfg.inputs().Seed, uint64(n.now()))) //nolint:gosec // Jitter is not a secret.
	return d + time.Duration(random.Int64N(int64(d)))
}
