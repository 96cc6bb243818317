package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// peer is a member as this node, in its role as requester, sees it.
type peer struct {
	name string
	id   int
	addr string // empty: not known

	names   listSet // what its latest answer named (R37); none: not known, or a client
	own     listSet // the first of these
	hash    uint64  // of these
	unknown uint64  // the last hash that this node did not know, and asked it about
	client  bool    // it says that it is not a member
	settled Instant // it was past its youth then, and this member has its floors of then (R40); zero: not known

	inc          Incarnation // the highest that is heard
	lastMessage  Instant     // when it last said anything
	session      uint64      // the highest of that incarnation
	grants       terms       // until when grants of that incarnation count (R17)
	previous     []previousIncarnation
	treeVote     terms // until when the member's vote for the tree counts (R14)
	majorityVote terms // its vote for the majority does (R14)
	vote         Vote  // its latest

	unreachableAt  string   // where it asks this node and gets no answer; empty: it does
	lastKeepAlive  Instant  // when its last KeepAlive came
	unreachableFor Duration // for how long this one has asked it in vain while those came

	lastReply     Instant // last answer, or when this node began to listen
	lastSent      Instant // last message that asks for an answer
	awaitingSince Instant // first message that was not answered; zero: none
	graceUntil    Instant // until then it may still answer that one; zero: it got no longer
	roundTrip     Duration
	measured      bool
	wallOffset    int64   // its wall clock minus this node's clock; zero: not heard yet
	lastAckSent   Instant // when it sent its latest KeepAliveAck, on its clock
	reportsRival  bool    // it says that a later process runs under this node's name (R30)

	window window // limits the Requests of held locks (R55)

	failed      bool    // did not answer in time, or refused the connection
	notReady    bool    // said NotReady
	starting    bool    // because it is quarantined
	noHighWater bool    // could not take a token, and has not said since that it can
	mismatch    bool    // runs with other settings (R29)
	up          bool    // what requests were last told
	upChangedAt Instant // when that last changed
	mismatchAt  Instant
}

type peerTimer struct{ timer }

// previousIncarnation is what still counts of an incarnation that is over: what it
// granted stays valid until it is stale, not less and not longer (R17). It is part of the format of a Memory.
type previousIncarnation struct {
	Inc     Incarnation
	Session uint64
	Grants  terms
}

// maxPrevious bounds the former incarnations that are kept of one member. Only
// those older than a quarantine can have granted anything, so one is enough in
// practice.
const maxPrevious = 4

// validUntil returns until when a grant of that incarnation and session counts
// (R17), by answers that named no list outside s; zero when it does not.
func (p *peer) validUntil(inc Incarnation, session uint64, s listSet) Instant {
	if inc == p.inc {
		if session != p.session {
			return 0
		}
		return p.grants.until(s)
	}
	for _, f := range p.previous {
		if f.Inc == inc && f.Session == session {
			return f.Grants.until(s)
		}
	}
	return 0
}

// isUp says whether the member can be asked (R21).
func (sh *shared) isUp(p *peer) bool {
	return !p.failed && !p.notReady && !p.mismatch && !sh.suspected(p)
}

// suspected reports whether nothing may be said to the member that renews this node's session there
// (R22): it was not heard for T. It may hear this node without being heard, and would keep for
// it what nobody else gets then.
func (sh *shared) suspected(p *peer) bool {
	if sh.mutants.Has(mutant.NoSilence) {
		return false
	}
	return p.id != sh.self && sh.now >= p.lastReply.Add(sh.timing.ttl)
}

// replyDeadline returns when the member's answer to the first unanswered message is
// late (R21).
func (sh *shared) replyDeadline(p *peer) Instant {
	return p.awaitingSince.Add(sh.timing.replyTimeoutFor(p.roundTrip))
}

// replyTimeoutFor is how long an answer may take. A long round trip needs a margin, too: an answer
// that takes just as long as the one before must not look like a failure, for each makes this
// node ask for votes for the majority, and votes that change cost holders their locks.
func (tm *timing) replyTimeoutFor(roundTrip Duration) Duration {
	return max(roundTrip+roundTrip/4, tm.replyTimeout)
}

// upSet returns the members that count as up.
func (sh *shared) upSet() quorum.Set {
	var up quorum.Set
	for i := range sh.peers {
		if sh.isUp(&sh.peers[i]) {
			up = up.With(i)
		}
	}
	return up
}

// maxRoundTrip returns the longest round trip to any of these members.
func (pt *peerTable) maxRoundTrip(s quorum.Set) Duration {
	var far Duration
	for i := range s.All() {
		far = max(far, pt.peers[i].roundTrip)
	}
	return far
}

// updateUp notes whether the member still counts as up; a change makes all
// requests look again at whom they ask.
func (sh *shared) updateUp(p *peer) {
	up := sh.isUp(p)
	if up == p.up {
		return
	}
	p.up, p.upChangedAt = up, sh.now
	sh.reexamine = true
	if p.id == sh.self {
		return
	}
	switch {
	case up:
		sh.emit(Event{Type: EventPeerUp, Peer: p.name})
	case p.starting:
		sh.emit(Event{Type: EventPeerStarting, Peer: p.name})
	default:
		sh.emit(Event{Type: EventPeerDown, Peer: p.name})
	}
}

// sendToMember sends a message as requester. Every message carries its send time, so any exchange
// renews the session; a member that is mute gets only what ends something there (R22).
func (sh *shared) sendToMember(p *peer, m Message) {
	if sh.suspected(p) && m.Type != MsgRelease && m.Type != MsgGoodbye {
		sh.countRule(22)
		return
	}
	m.To, m.Sent = p.name, sh.now
	if m.ToIncarnation.IsZero() {
		m.ToIncarnation = p.inc
	}
	if m.Type.opensSession() || m.Type == MsgCommit {
		p.lastSent = sh.now
		if p.awaitingSince == 0 {
			sh.awaitReply(p, sh.now)
		}
	}
	sh.send(&m)
}

// sendKeepAlive renews the session at a member. One that is mute gets a probe instead (R22).
func (sh *shared) sendKeepAlive(p *peer, needMajority bool) {
	probe := sh.suspected(p)
	sh.mutants.Override(mutant.NoProbes, &probe, false)
	if probe {
		sh.send(&Message{Type: MsgInspect, To: p.name, ToIncarnation: p.inc, Sent: sh.now, Lists: sh.spelledFor(0), Quarantine: sh.timing.quarantine})
	}
	sh.sendToMember(p, Message{
		Type: MsgKeepAlive, Echo: p.lastAckSent, NeedMajority: needMajority, Lists: sh.spelledFor(p.hash), Quarantine: sh.timing.quarantine,
	})
}

// awaitReply notes that the member has to answer what was sent then.
func (sh *shared) awaitReply(p *peer, sent Instant) {
	p.awaitingSince, p.graceUntil = sent, 0
	sh.timers.setEarlier(&sh.peerTimer, sh.replyDeadline(p))
}

// isStaleIncarnation reports whether an incarnation of the member is a former one (R11). A lower one may also
// be a new process whose clock was set back: then the higher one says nothing any more.
func (sh *shared) isStaleIncarnation(p *peer, inc Incarnation) bool {
	return inc.Compare(p.inc) < 0 && sh.now < p.lastMessage.Add(sh.timing.staleAfter)
}

// observeIncarnation notes the incarnation of a member that sent any message. A
// new one is not mute: it has nothing of the former one's sessions.
func (sh *shared) observeIncarnation(p *peer, inc Incarnation) {
	if inc != p.inc && sh.isStaleIncarnation(p, inc) {
		return
	}
	p.lastMessage = sh.now
	if inc == p.inc {
		return
	}
	if !p.inc.IsZero() && p.grants.until(anyLists) > sh.now {
		p.previous = append(p.previous, previousIncarnation{p.inc, p.session, p.grants})
		if len(p.previous) > maxPrevious {
			p.previous = p.previous[1:]
		}
	}
	p.inc, p.session, p.grants = inc, 0, nil
	if i := slices.IndexFunc(p.previous, func(f previousIncarnation) bool { return f.Inc == inc }); i >= 0 { // it is not over
		p.session, p.grants = p.previous[i].Session, p.previous[i].Grants
		p.previous = slices.Delete(p.previous, i, i+1)
	}
	p.lastReply, p.awaitingSince, p.lastAckSent, p.unreachableAt = sh.now, 0, 0, ""
	p.names, p.own, p.hash, p.client, p.settled = 0, 0, 0, false, 0
	p.failed, p.notReady, p.starting = false, false, false
	sh.reexamine = true
	sh.updateUp(p)
}

// acceptReply takes from an answer what all answers carry. It reports whether the
// message is to be handled further.
func (sh *shared) acceptReply(p *peer, m *Message) bool {
	if m.Session != 0 {
		if !sh.acceptSession(p, m.Session) { // R11: of a former session
			sh.countRule(11)
			return false
		}
		sh.handleEcho(p, m)
	}
	p.lastReply, p.client = sh.now, m.fromClient()
	switch {
	case m.Type == MsgNotReady && m.Reason != ReasonQueueFull:
		p.notReady, p.starting = true, m.Reason == ReasonQuarantined
	case m.Type == MsgGrant || m.Type == MsgQueued || m.Vote != VoteNone:
		// A quarantined member answers KeepAlives too; only a vote or an answer
		// to a request shows that it takes part again.
		p.notReady, p.starting = false, false
	}
	sh.updateUp(p)
	return true
}

// acceptSession notes the session of an answer, and reports false for one of a former session.
// A lower number is taken once the higher one is not heard any more: a wrong one must not
// shut the member out for ever.
func (sh *shared) acceptSession(p *peer, session uint64) bool {
	current := session == p.session
	sh.mutants.Override(mutant.NoSessionNumbers, &current, session <= p.session)
	switch {
	case current:
		return true
	case session < p.session:
		if sh.now < p.lastReply.Add(sh.timing.staleAfter) {
			return false
		}
		p.grants = nil // what was heard in a later session says nothing about this one
	}
	sh.reexamine = sh.reexamine || p.session != 0
	p.session = session
	return true
}

// handleEcho moves on until when grants (R17) and votes (R14) count. The times run
// from when the echoed message was sent, not from when the answer came.
func (sh *shared) handleEcho(p *peer, m *Message) {
	if m.Echo <= 0 || m.Echo > sh.now {
		return
	}
	if !m.Quarantined { // R38: else its first grant would count by lists from before it heard the others
		p.grants.renew(p.names, m.Echo.Add(sh.timing.grantValidity), sh.now)
	}
	if sh.mutants.Has(mutant.FreshFromReceipt) {
		p.grants.renew(p.names, sh.now.Add(sh.timing.grantValidity), sh.now)
	}
	vote, echo := sh.mutateVote(p, m)
	p.vote = vote
	switch vote { // other answers never move these times
	case VoteTree:
		p.treeVote.renew(p.names, echo.Add(sh.timing.voteValidity), sh.now)
	case VoteMajority:
		p.majorityVote.renew(p.names, echo.Add(sh.timing.voteValidity), sh.now)
	case VoteNone:
	}
	if sample := sh.now.Sub(m.Echo); m.Type == MsgKeepAliveAck && sample < sh.timing.grantValidity { // else somebody stood still
		p.observeRoundTrip(sample)
	}
	switch {
	case m.Echo < p.awaitingSince:
		return
	case p.awaitingSince != 0 && p.lastSent > m.Echo:
		sh.awaitReply(p, p.lastSent)
		if sh.now >= sh.replyDeadline(p) { // it stood still, and works through what was sent meanwhile
			p.graceUntil = sh.now.Add(sh.timing.replyTimeoutFor(p.roundTrip))
		}
	default:
		p.awaitingSince = 0
	}
	p.failed = false
}

// observeRoundTrip keeps the round trip: at once when it grows, slowly when it shrinks,
// so that one that varies is not taken for a failure each time; faster when it was far
// longer, because somebody stood still.
func (p *peer) observeRoundTrip(sample Duration) {
	if !p.measured || sample > p.roundTrip {
		p.roundTrip, p.measured = sample, true
		return
	}
	if sample < p.roundTrip/4 {
		p.roundTrip /= 2
		return
	}
	p.roundTrip -= (p.roundTrip - sample) / 8
}

// checkReplyTimeout finds a member that does not answer in time (R21), and returns when to look
// again. When this node is late itself, the answer may have come and not been read yet.
func (sh *shared) checkReplyTimeout(p *peer) Instant {
	by := max(sh.replyDeadline(p), p.graceUntil)
	switch {
	case sh.now < by:
		return by
	case sh.late && p.graceUntil == 0:
		p.graceUntil = sh.now.Add(sh.timing.stallGrace)
		return p.graceUntil
	}
	p.failed = true
	sh.countRule(21)
	return forever
}

// Hint is what somebody else says of a node. It steers whom this node asks, and nothing
// about safety depends on it.
type Hint struct {
	Kind HintKind
	Peer string
}

// HintKind is the kind of a Hint.
type HintKind uint8

// Who says what of the node.
const (
	HintRefused      HintKind = iota // the transport: the connection was refused
	HintDisconnected                 // the transport: all its connections to this node have ended
	HintMismatch                     // the transport: it runs with another configuration (R29)
	HintDead                         // gossip: no member reaches it, so it is probed at once
)

// Hint takes a hint. Those about this node itself, or about nobody it knows, change nothing.
func (n *Node) Hint(now Instant, h Hint) {
	n.settle(now)
	if h.Kind == HintDisconnected {
		n.handleDisconnect(h.Peer)
	} else if p := n.peer(h.Peer); p != nil && p.id != n.self && !n.stopped {
		n.applyHint(p, h.Kind)
	}
	n.settle(now)
}

func (n *Node) applyHint(p *peer, kind HintKind) {
	switch kind {
	case HintDisconnected: // of a requester, not of a member
	case HintRefused:
		p.failed = true
	case HintMismatch:
		n.setMismatch(p, true)
	case HintDead:
		// Gossip can be wrong, so only the member's own answer or silence decides (R21).
		if !n.closed {
			n.sendKeepAlive(p, n.heartbeat.askedMajority)
		}
	}
	n.updateUp(p)
}

// setMismatch notes whether the member runs with other settings (R29).
func (sh *shared) setMismatch(p *peer, differs bool) {
	if differs {
		p.mismatchAt, p.hash = sh.now, 0 // it may have other lists, too
	}
	if differs == p.mismatch {
		return
	}
	p.mismatch, sh.reexamine = differs, true
	if differs {
		sh.emit(Event{Type: EventPeerMismatch, Peer: p.name})
	}
	sh.updateUp(p)
}
