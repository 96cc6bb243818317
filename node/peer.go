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

	inc      Incarnation // the highest that is heard
	spoke    Instant     // when it last said anything
	session  uint64      // the highest of that incarnation
	fresh    terms       // until when grants of that incarnation count (R17)
	former   []formerPeer
	tree     terms // until when the member's vote for the tree counts (R14)
	majority terms // its vote for the majority does (R14)
	vote     Vote  // its latest

	noAnswerAt string   // where it asks this node and gets no answer; empty: it does
	asked      Instant  // when its last KeepAlive came
	inVain     Duration // for how long this one has asked it in vain while those came

	heard        Instant // last answer, or when this node began to listen
	sent         Instant // last message that asks for an answer
	awaiting     Instant // first message that was not answered; zero: none
	excused      Instant // until then it may still answer that one; zero: it got no longer
	roundTrip    Duration
	measured     bool
	wall         int64   // its wall clock minus this node's clock; zero: not heard yet
	said         Instant // when it sent its latest KeepAliveAck, on its clock
	saysReplaced bool    // it says that a later process runs under this node's name (R30)

	window window // limits the Requests of held locks (R55)

	failed     bool    // did not answer in time, or refused the connection
	notReady   bool    // said NotReady
	starting   bool    // because it is quarantined
	noFloors   bool    // could not take a token, and has not said since that it can
	differs    bool    // runs with other settings (R29)
	up         bool    // what requests were last told
	changed    Instant // when that last changed
	differedAt Instant
}

type peerTimer struct{ timer }

// formerPeer is what still counts of an incarnation that is over: what it
// granted stays valid until it is stale, not less and not longer (R17). It is part of the format of a Memory.
type formerPeer struct {
	Inc     Incarnation
	Session uint64
	Fresh   terms
}

// maxFormer bounds the former incarnations that are kept of one member. Only
// those older than a quarantine can have granted anything, so one is enough in
// practice.
const maxFormer = 4

// countsUntil returns until when a grant of that incarnation and session counts
// (R17), by answers that named no list outside s; zero when it does not.
func (p *peer) countsUntil(inc Incarnation, session uint64, s listSet) Instant {
	if inc == p.inc {
		if session != p.session {
			return 0
		}
		return p.fresh.until(s)
	}
	for _, f := range p.former {
		if f.Inc == inc && f.Session == session {
			return f.Fresh.until(s)
		}
	}
	return 0
}

// isUp says whether the member can be asked (R21).
func (n *frame) isUp(p *peer) bool {
	return !p.failed && !p.notReady && !p.differs && !n.mute(p)
}

// mute reports whether nothing may be said to the member that renews this node's session there
// (R22): it was not heard for T. It may hear this node without being heard, and would keep for
// it what nobody else gets then.
func (n *frame) mute(p *peer) bool {
	return p.id != n.self && n.now >= p.heard.Add(n.tm.ttl) && !n.mutants.Has(mutant.NoSilence)
}

// answerBy returns when the member's answer to the first unanswered message is
// late (R21).
func (n *frame) answerBy(p *peer) Instant { return p.awaiting.Add(n.patience(p.roundTrip)) }

// patience is how long an answer may take. A long round trip needs a margin, too: an answer
// that takes just as long as the one before must not look like a failure, for each makes this
// node ask for votes for the majority, and votes that change cost holders their locks.
func (n *frame) patience(roundTrip Duration) Duration { return max(roundTrip+roundTrip/4, n.tm.answer) }

// upSet returns the members that count as up.
func (n *frame) upSet() quorum.Set {
	var up quorum.Set
	for i := range n.peers {
		if n.isUp(&n.peers[i]) {
			up = up.With(i)
		}
	}
	return up
}

// farthest returns the longest round trip to any of these members.
func (n *frame) farthest(s quorum.Set) Duration {
	var far Duration
	for i := range s.All() {
		far = max(far, n.peers[i].roundTrip)
	}
	return far
}

// updateUp notes whether the member still counts as up; a change makes all
// requests look again at whom they ask.
func (n *frame) updateUp(p *peer) {
	up := n.isUp(p)
	if up == p.up {
		return
	}
	p.up, p.changed = up, n.now
	n.review = true
	if p.id == n.self {
		return
	}
	switch {
	case up:
		n.emit(Event{Type: EventPeerUp, Peer: p.name})
	case p.starting:
		n.emit(Event{Type: EventPeerStarting, Peer: p.name})
	default:
		n.emit(Event{Type: EventPeerDown, Peer: p.name})
	}
}

// toMember sends a message as requester. Every message carries its send time, so any exchange
// renews the session; a member that is mute gets only what ends something there (R22).
func (n *frame) toMember(p *peer, m Message) {
	if n.mute(p) && m.Type != MsgRelease && m.Type != MsgGoodbye {
		n.fired(22)
		return
	}
	m.To, m.Sent = p.name, n.now
	if m.ToIncarnation.IsZero() {
		m.ToIncarnation = p.inc
	}
	if m.Type.opens() || m.Type == MsgCommit {
		p.sent = n.now
		if p.awaiting == 0 {
			n.await(p, n.now)
		}
	}
	n.send(&m)
}

// keepAliveTo renews the session at a member. One that is mute gets a probe instead (R22).
func (n *frame) keepAliveTo(p *peer, needMajority bool) {
	if n.mute(p) && !n.mutants.Has(mutant.NoProbes) {
		n.send(&Message{Type: MsgInspect, To: p.name, ToIncarnation: p.inc, Sent: n.now, Lists: n.spelledFor(0), Quarantine: n.tm.quarantine})
	}
	n.toMember(p, Message{
		Type: MsgKeepAlive, Echo: p.said, NeedMajority: needMajority, Lists: n.spelledFor(p.hash), Quarantine: n.tm.quarantine,
	})
}

// await notes that the member has to answer what was sent then.
func (n *frame) await(p *peer, sent Instant) {
	p.awaiting, p.excused = sent, 0
	n.timers.setEarlier(&n.peerTimer, n.answerBy(p))
}

// outlived reports whether an incarnation of the member is a former one (R11). A lower one may also
// be a new process whose clock was set back: then the higher one says nothing any more.
func (n *frame) outlived(p *peer, inc Incarnation) bool {
	return inc.Compare(p.inc) < 0 && n.now < p.spoke.Add(n.tm.lapse)
}

// heardIncarnation notes the incarnation of a member that sent any message. A
// new one is not mute: it has nothing of the former one's sessions.
func (n *frame) heardIncarnation(p *peer, inc Incarnation) {
	if inc != p.inc && n.outlived(p, inc) {
		return
	}
	p.spoke = n.now
	if inc == p.inc {
		return
	}
	if !p.inc.IsZero() && p.fresh.until(anyLists) > n.now {
		p.former = append(p.former, formerPeer{p.inc, p.session, p.fresh})
		if len(p.former) > maxFormer {
			p.former = p.former[1:]
		}
	}
	p.inc, p.session, p.fresh = inc, 0, nil
	if i := slices.IndexFunc(p.former, func(f formerPeer) bool { return f.Inc == inc }); i >= 0 { // it is not over
		p.session, p.fresh = p.former[i].Session, p.former[i].Fresh
		p.former = slices.Delete(p.former, i, i+1)
	}
	p.heard, p.awaiting, p.said, p.noAnswerAt = n.now, 0, 0, ""
	p.names, p.own, p.hash, p.client, p.settled = 0, 0, 0, false, 0
	p.failed, p.notReady, p.starting = false, false, false
	n.review = true
	n.updateUp(p)
}

// answered takes from an answer what all answers carry. It reports whether the
// message is to be handled further.
func (n *frame) answered(p *peer, m *Message) bool {
	if m.Session != 0 {
		if !n.inSession(p, m.Session) { // R11: of a former session
			n.fired(11)
			return false
		}
		n.echoed(p, m)
	}
	p.heard, p.client = n.now, m.fromClient()
	switch {
	case m.Type == MsgNotReady && m.Reason != ReasonQueueFull:
		p.notReady, p.starting = true, m.Reason == ReasonQuarantined
	case m.Type == MsgGrant || m.Type == MsgQueued || m.Vote != VoteNone:
		// A quarantined member answers KeepAlives too; only a vote or an answer
		// to a request shows that it takes part again.
		p.notReady, p.starting = false, false
	}
	n.updateUp(p)
	return true
}

// inSession notes the session of an answer, and reports false for one of a former session.
// A lower number is taken once the higher one is not heard any more: a wrong one must not
// shut the member out for ever.
func (n *frame) inSession(p *peer, session uint64) bool {
	switch {
	case session == p.session, session < p.session && n.mutants.Has(mutant.NoSessionNumbers):
		return true
	case session < p.session:
		if n.now < p.heard.Add(n.tm.lapse) {
			return false
		}
		p.fresh = nil // what was heard in a later session says nothing about this one
	}
	n.review = n.review || p.session != 0
	p.session = session
	return true
}

// echoed moves on until when grants (R17) and votes (R14) count. The times run
// from when the echoed message was sent, not from when the answer came.
func (n *frame) echoed(p *peer, m *Message) {
	if m.Echo <= 0 || m.Echo > n.now {
		return
	}
	switch {
	case n.mutants.Has(mutant.FreshFromReceipt):
		p.fresh.renew(p.names, n.now.Add(n.tm.fresh), n.now)
	case !m.Quarantined: // R38: else its first grant would count by lists from before it heard the others
		p.fresh.renew(p.names, m.Echo.Add(n.tm.fresh), n.now)
	}
	vote, echo := n.breakVote(p, m)
	p.vote = vote
	switch vote { // other answers never move these times
	case VoteTree:
		p.tree.renew(p.names, echo.Add(n.tm.vote), n.now)
	case VoteMajority:
		p.majority.renew(p.names, echo.Add(n.tm.vote), n.now)
	case VoteNone:
	}
	if sample := n.now.Sub(m.Echo); m.Type == MsgKeepAliveAck && sample < n.tm.fresh { // else somebody stood still
		n.measure(p, sample)
	}
	switch {
	case m.Echo < p.awaiting:
		return
	case p.awaiting != 0 && p.sent > m.Echo:
		n.await(p, p.sent)
		if n.now >= n.answerBy(p) { // it stood still, and works through what was sent meanwhile
			p.excused = n.now.Add(n.patience(p.roundTrip))
		}
	default:
		p.awaiting = 0
	}
	p.failed = false
}

// measure keeps the round trip: at once when it grows, slowly when it shrinks,
// so that one that varies is not taken for a failure each time; faster when it was far
// longer, because somebody stood still.
func (n *frame) measure(p *peer, sample Duration) {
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

// answerDue finds a member that does not answer in time (R21), and returns when to look
// again. When this node is late itself, the answer may have come and not been read yet.
func (n *frame) answerDue(p *peer) Instant {
	by := max(n.answerBy(p), p.excused)
	switch {
	case n.now < by:
		return by
	case n.late && p.excused == 0:
		p.excused = n.now.Add(n.tm.excuse)
		return p.excused
	}
	p.failed = true
	n.fired(21)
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
		n.hintGone(h.Peer)
	} else if p := n.peer(h.Peer); p != nil && p.id != n.self && !n.stopped {
		n.hinted(p, h.Kind)
	}
	n.settle(now)
}

func (n *Node) hinted(p *peer, kind HintKind) {
	switch kind {
	case HintDisconnected: // of a requester, not of a member
	case HintRefused:
		p.failed = true
	case HintMismatch:
		n.setDiffers(p, true)
	case HintDead:
		// Gossip can be wrong, so only the member's own answer or silence decides (R21).
		if !n.closed {
			n.keepAliveTo(p, n.saidNeed)
		}
	}
	n.updateUp(p)
}

// setDiffers notes whether the member runs with other settings (R29).
func (n *frame) setDiffers(p *peer, differs bool) {
	if differs {
		p.differedAt, p.hash = n.now, 0 // it may have other lists, too
	}
	if differs == p.differs {
		return
	}
	p.differs, n.review = differs, true
	if differs {
		n.emit(Event{Type: EventPeerMismatch, Peer: p.name})
	}
	n.updateUp(p)
}
