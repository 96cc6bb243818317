package node

import "slices"

// These constants limit the admin messages that a member handles (R36).
const (
	inspectsPerSecond = 32 // The rate of Inspects from one node.
	forcesPerSecond   = 16 // The rate of Forces from one node, including retries.
	// The limit for all senders together, as a multiple of the limit for one sender.
	totalRateFactor = 8
	// An Inspect of all locks is charged once more for every locksPerInspect locks.
	locksPerInspect = 4096
	// A sender may use this much time's worth of its rate limit in one burst.
	adminBurst = Second
	// How many forcibly ended leases are remembered, to answer a repeated Force.
	maxForced = 8
)

// admin handles the messages that operators use to inspect locks and to end leases by force.
//
// Admin messages are outside the lock protocol. They do not keep the sender's grants alive, and the
// failure detector ignores them (R36). A Force ends a lease only at its holder, so it cannot break
// mutual exclusion.
//
// A probe is an Inspect with round zero, which tests whether a silent member is reachable again. A
// probe renews no session, so it cannot keep unusable grants alive. The reply to a probe is the
// only admin message that counts as a sign of life (R22).
type admin struct {
	*shared
	node *Node

	totalLimits       adminLimits // The rate limits for all senders together.
	sessionlessLimits adminLimits // The rate limits shared by the senders that have no session.

	forced     [maxForced]forcedLease // A ring buffer of the leases most recently ended by force.
	forcedNext int                    // The number of leases ever written to the ring buffer.
	stopping   bool                   // See Node.AnnounceStop.
}

// adminLimits holds the rate limits for admin messages. Force has a separate limit, so that a busy
// status page cannot prevent an operator from ending a lease.
type adminLimits struct{ inspect, force, watch bucket }

// bucket is a leaky bucket, represented by the time at which it will be empty.
type bucket struct{ emptyAt Instant }

// full reports whether the bucket has no room for another message.
func (b *bucket) full(now Instant) bool { return b.emptyAt > now.Add(adminBurst) }

// add charges the cost of one message.
func (b *bucket) add(now Instant, cost Duration) { b.emptyAt = max(b.emptyAt, now).Add(cost) }

// forcedLease identifies a lease that was ended by force.
type forcedLease struct {
	id    RequestID
	lease CallID
	host  string // The host of the lease's caller.
	first bool   // The lease is the first one of its request.
}

// Inspect queries a member for its [Report], with lock and after as in [Node.Report]. The result is
// [EventInspection] with the same round, which must not be zero. If the named lock is granted to a
// client, a second event with the client's report follows. Either event may be lost.
func (n *Node) Inspect(now Instant, member string, round uint64, lock, after string) {
	n.settle(now)
	defer n.settle(now)
	if p := n.peer(member); p != nil && !n.stopped {
		n.send(&Message{
			Type: MsgInspect, To: member, ToIncarnation: p.inc, Round: round, Lock: lock,
			After: after,
		})
	}
}

// Force asks the node holder to end a lease of its request id. A lease of zero stands for the first
// one (R35). The argument forcedBy names the operator.
//
// The result is [EventForced] with the same round, even if the lease has already ended. The event
// may be lost, and it is safe to call Force again.
func (n *Node) Force(now Instant, round uint64, lock, holder string, id RequestID, lease CallID, forcedBy string) {
	n.settle(now)
	defer n.settle(now)
	if n.admin.defersForce(lock, id) {
		return
	}
	if id.Incarnation == n.inc {
		host, ended := n.admin.endForced(lock, id, lease, forcedBy)
		n.emit(Event{Type: EventForced, Peer: n.cfg.Name, Lock: lock, Round: round, Ended: ended, Host: host})
		return
	}
	if n.stopped {
		return
	}
	for i := range n.peers {
		n.send(&Message{
			Type: MsgForce, To: n.peers[i].name, ToIncarnation: n.peers[i].inc, Round: round,
			Lock: lock, Holder: holder, ID: id, Lease: lease, ForcedBy: forcedBy,
		})
	}
}

// Replaced reports whether a higher incarnation than inc is known for the named node. If so, no
// process is left that could reply to a Force for the leases of inc.
func (n *Node) Replaced(name string, inc Incarnation) bool {
	if p := n.peer(name); p != nil && p.inc.Compare(inc) > 0 {
		return true
	}
	if name == n.cfg.Name && n.inc.Compare(inc) > 0 {
		return true
	}
	return slices.ContainsFunc(n.byName[name], func(s *session) bool { return s.key.inc.Compare(inc) > 0 })
}

// handle handles an admin message (R36).
func (ad *admin) handle(m *Message) {
	if !ad.accepts(m) {
		return
	}
	relayedForce := m.Type == MsgRelay && m.Force
	isForce := m.Type == MsgForce || relayedForce
	if isForce && ad.defersForce(m.Lock, m.ID) {
		return
	}
	switch m.Type {
	case MsgInspect:
		if m.Round == 0 { // Round zero only tests whether this member is reachable (R22).
			ad.send(&Message{Type: MsgInspection, To: m.From, ToIncarnation: m.FromIncarnation})
			return
		}
		ad.send(&Message{
			Type: MsgInspection, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round,
			Report: ad.node.report(m.Lock, m.After),
		})
		if q := ad.grantedClient(m.Lock); q != nil {
			ad.relay(m, q.session, q.requestID(), false)
		}
	case MsgWatch:
		ad.node.watchTable.handleWatch(m)
	case MsgWatchReply:
		ad.node.observer.handleReply(m)
	case MsgForce:
		ad.handleForce(m)
	case MsgRelayed:
		ad.handleRelayed(m)
	case MsgRelay:
		ad.handleRelay(m)
	case MsgForced:
		ad.emit(Event{
			Type: EventForced, Peer: m.Responder, Lock: m.Lock, Round: m.Round, Ended: m.Ended, Host: m.Host,
		})
	case MsgInspection:
		if m.Round == 0 {
			ad.node.heartbeat.handleProbeReply(ad.peer(m.From))
		} else if m.Report != nil {
			ad.emit(Event{Type: EventInspection, Peer: m.From, Round: m.Round, Report: m.Report})
		}
	default: // There are no other admin messages.
	}
}

// accepts reports whether an admin message is meant for this node and within the rate limits (R36).
func (ad *admin) accepts(m *Message) bool {
	if m.Type.FromMember() {
		return ad.peer(m.From) != nil && m.ToIncarnation == ad.inc
	}
	if !ad.grantsTo(m.From) {
		ad.node.refuse(m, ReasonNotMember)
		return false
	}
	if !m.isProbe() && m.Type != MsgWatch && ad.overLimit(m) {
		return false
	}
	return true
}

// overLimit reports whether a message exceeds the limit of its sender or the total limit (R36). If
// it does not, the message is charged to both.
func (ad *admin) overLimit(m *Message) bool {
	one := &ad.sessionlessLimits
	if s := ad.node.sessions[sessionKey{m.From, m.FromIncarnation}]; s != nil {
		one = &s.limits
	}
	sender := &one.inspect
	all := &ad.totalLimits.inspect
	cost := Second / inspectsPerSecond
	switch {
	case m.Type == MsgForce, m.Type == MsgRelayed && m.Report == nil:
		sender = &one.force
		all = &ad.totalLimits.force
		cost = Second / forcesPerSecond
	case m.Type == MsgInspect && m.Lock == "":
		cost *= 1 + Duration((len(ad.node.locks)+len(ad.node.locals))/locksPerInspect)
	}
	if sender.full(ad.now) || all.full(ad.now) {
		return true
	}
	sender.add(ad.now, cost)
	all.add(ad.now, cost/totalRateFactor)
	return false
}

// grantedClient returns the request of the client that has the exclusive grant for a lock. It
// returns nil if the lock is free, shared or granted to a member. Members can be inspected
// directly.
func (ad *admin) grantedClient(lock string) *queuedRequest {
	l := ad.node.locks[lock]
	if l == nil || len(l.grants) == 0 || l.isShared() || ad.peer(l.grants[0].session.key.name) != nil {
		return nil
	}
	return l.grants[0]
}

// relay forwards an Inspect or a Force to a node that requests locks from this member. The original
// sender may have no direct path to that node: a client can be reached only on the connections that
// it opened, and a partition may separate two members. The forwarded message names the original
// sender, so this member keeps no state for it.
func (ad *admin) relay(m *Message, s *session, id RequestID, force bool) {
	ad.send(&Message{
		Type: MsgRelay, To: s.key.name, ToIncarnation: s.key.inc, Round: m.Round, Lock: m.Lock,
		ID: id, Lease: m.Lease, ForcedBy: m.ForcedBy, Force: force, Origin: m.From,
		OriginIncarnation: m.FromIncarnation,
	})
}

// handleForce ends the lease if it belongs to this node, and otherwise relays the Force to the
// holder. The member never revokes its grant, because the holder would go on relying on it (R35).
func (ad *admin) handleForce(m *Message) {
	if m.ID.Incarnation == ad.inc {
		host, ended := ad.endForced(m.Lock, m.ID, m.Lease, m.ForcedBy)
		ad.send(&Message{
			Type: MsgForced, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round,
			Lock: m.Lock, ID: m.ID, Ended: ended, Host: host, Responder: ad.cfg.Name,
		})
		return
	}
	s := ad.node.sessions[sessionKey{m.Holder, m.ID.Incarnation}]
	if s == nil || s.goodbye {
		return
	}
	ad.relay(m, s, m.ID, true)
}

// handleRelay replies to a relayed query, through the member that relayed it.
func (ad *admin) handleRelay(m *Message) {
	reply := Message{
		Type: MsgRelayed, To: m.From, ToIncarnation: m.FromIncarnation, Round: m.Round,
		Lock: m.Lock, ID: m.ID, Origin: m.Origin, OriginIncarnation: m.OriginIncarnation,
	}
	if m.Force {
		reply.Host, reply.Ended = ad.endForced(m.Lock, m.ID, m.Lease, m.ForcedBy)
	} else {
		reply.Report = ad.node.report(m.Lock, "")
	}
	ad.send(&reply)
}

// handleRelayed forwards the reply to a relayed query to the node that sent the query.
func (ad *admin) handleRelayed(m *Message) {
	reply := Message{
		Type: MsgForced, To: m.Origin, ToIncarnation: m.OriginIncarnation, Round: m.Round,
		Lock: m.Lock, ID: m.ID, Ended: m.Ended, Host: m.Host, Responder: m.From,
	}
	if m.Report != nil {
		// A member forwards only a client's report about itself, so that a client cannot pose as
		// another node.
		if m.Report.Member || m.Report.Node != m.From {
			return
		}
		reply = Message{
			Type: MsgInspection, To: m.Origin, ToIncarnation: m.OriginIncarnation, Round: m.Round,
			Report: m.Report,
		}
	}
	ad.send(&reply)
}

// defersForce reports whether a Force must be left unanswered because the lease was restored after
// a restart and its owner has not reconnected, so the owner cannot be notified of a loss (R49). The
// sender of the Force retries. A negative reply would wrongly suggest that the lease has ended.
func (ad *admin) defersForce(lock string, id RequestID) bool {
	l := ad.node.withRequest(lock, id)
	return l != nil && l.lease != nil && l.lease.unclaimed()
}

// endForced ends the specified lease of this node as lost (R35), and leaves any other lease alone.
// It returns the host of the lease's caller. It also succeeds if the lease was recently ended by
// force, because the first reply may have been lost.
func (ad *admin) endForced(lock string, id RequestID, lease CallID, forcedBy string) (host string, ended bool) {
	isNamed := func(f forcedLease) bool {
		byRequest := lease == 0 && f.first
		matches := byRequest || f.lease == lease
		return f.id == id && matches
	}
	if i := slices.IndexFunc(ad.forced[:], isNamed); i >= 0 && !id.IsZero() {
		return ad.forced[i].host, true
	}
	l := ad.node.withRequest(lock, id)
	if l == nil || l.lease == nil {
		return "", false
	}
	current := forcedLease{id: l.req.id, lease: l.lease.id, first: !l.req.unlocked, host: l.lease.info.host}
	if !isNamed(current) {
		return "", false
	}
	ad.forced[ad.forcedNext%maxForced] = current
	ad.forcedNext++
	ad.node.callers.endLease(l, LossForced, forcedBy)
	ad.node.endRequest(l.req)
	return current.host, true
}
