package node

import (
	"fmt"
	"math"
)

// Instant is a moment on one machine's CLOCK_BOOTTIME, in nanoseconds. Instants
// of different machines must never be compared.
type Instant int64

// forever is after every instant that comes.
const forever = Instant(math.MaxInt64)

// Duration is a length of time in nanoseconds, on the clock of whoever
// measures it.
type Duration int64

// Units of Duration.
const (
	Microsecond Duration = 1000
	Millisecond          = 1000 * Microsecond
	Second               = 1000 * Millisecond
)

// Add returns the moment d after t.
func (t Instant) Add(d Duration) Instant { return t + Instant(d) }

// Sub returns the time from u to t.
func (t Instant) Sub(u Instant) Duration { return Duration(t - u) }

// Timestamp is a reading of the hybrid logical clock: nanoseconds close to wall
// time, never behind a timestamp seen. Timestamps order requests and decide
// nothing else.
type Timestamp int64

// Add returns the time d after t.
func (t Timestamp) Add(d Duration) Timestamp { return t + Timestamp(d) }

// MaxTimestamp is the highest timestamp that a message may carry.
const MaxTimestamp Timestamp = 1 << 62

// Incarnation tells apart the processes that run under one node name one after
// the other. The zero Incarnation means "not known yet".
type Incarnation struct {
	Start  int64  // wall-clock nanoseconds when the process started
	Random uint64 // decides between two starts at one reading of the clock
}

// Compare orders incarnations by start, then by the random part.
func (i Incarnation) Compare(j Incarnation) int {
	switch {
	case i.Start < j.Start:
		return -1
	case i.Start > j.Start:
		return 1
	case i.Random < j.Random:
		return -1
	case i.Random > j.Random:
		return 1
	}
	return 0
}

// IsZero reports whether i is unknown.
func (i Incarnation) IsZero() bool { return i == Incarnation{} }

// String prints the incarnation the way log lines show it.
func (i Incarnation) String() string { return fmt.Sprintf("%x-%x", i.Start, i.Random) }

// RequestID numbers the requests of one node. It is never used again.
type RequestID struct {
	Incarnation Incarnation
	Counter     uint64
}

// IsZero reports whether the id names no request.
func (id RequestID) IsZero() bool { return id == RequestID{} }

// Vote is what a member says in every answer: which rule of holding it supports.
type Vote uint8

// The votes.
const (
	VoteNone     Vote = iota // quarantined, or between two votes
	VoteTree                 // rule T
	VoteMajority             // rule M
)

// String names the vote.
func (v Vote) String() string {
	return nameOf(v, []string{VoteNone: "none", VoteTree: "tree", VoteMajority: "majority"})
}

// nameOf returns the name of a constant out of those of its type.
func nameOf[T ~uint8](v T, names []string) string {
	if int(v) < len(names) && names[v] != "" {
		return names[v]
	}
	return fmt.Sprintf("%T(%d)", v, uint8(v))
}

// MessageType is the kind of a message.
type MessageType uint8

// The message types. The direction stands behind each; doc.go has the table.
const (
	MsgRequest       MessageType = iota + 1 // requester to member
	MsgGrant                                // member to requester
	MsgQueued                               // member to requester
	MsgInquire                              // member to requester
	MsgYield                                // requester to member
	MsgRelease                              // requester to member
	MsgValidate                             // member to requester
	MsgValidateReply                        // requester to member
	MsgKeepAlive                            // requester to member
	MsgKeepAliveAck                         // member to requester
	MsgCommit                               // requester to member
	MsgCommitted                            // member to requester
	MsgReadFloors                           // restarted member, as requester, to member
	MsgFloors                               // member to requester
	MsgNotReady                             // member to requester
	MsgGoodbye                              // requester to member
	MsgInspect                              // any node to member; this one and all below stand aside (R36)
	MsgInspection                           // member to who asked
	MsgForce                                // any node to member
	MsgForced                               // member to who asked
	MsgRelay                                // member to the requester that it has granted
	MsgRelayed                              // that requester to the member
	maxMessageType
)

// Valid reports whether t is a type of this protocol version.
func (t MessageType) Valid() bool { return t >= MsgRequest && t < maxMessageType }

// KeepsAlive reports whether messages of this type keep a session, or look whether a member
// answers: they are most of all messages, and tell little.
func (t MessageType) KeepsAlive() bool {
	return t == MsgKeepAlive || t == MsgKeepAliveAck || t == MsgInspect || t == MsgInspection
}

// FromMember reports whether messages of this type are answers: they go from a
// member to a requester, on the connection that the requester opened.
func (t MessageType) FromMember() bool {
	switch t {
	case MsgGrant, MsgQueued, MsgInquire, MsgValidate, MsgKeepAliveAck, MsgCommitted, MsgFloors, MsgNotReady,
		MsgInspection, MsgForced, MsgRelay:
		return true
	case MsgRequest, MsgYield, MsgRelease, MsgValidateReply, MsgKeepAlive, MsgCommit, MsgReadFloors, MsgGoodbye,
		MsgInspect, MsgForce, MsgRelayed, maxMessageType:
		return false
	}
	return false
}

// String names the type as protocol documents do.
func (t MessageType) String() string {
	return nameOf(t, []string{
		MsgRequest: "Request", MsgGrant: "Grant", MsgQueued: "Queued", MsgInquire: "Inquire",
		MsgYield: "Yield", MsgRelease: "Release", MsgValidate: "Validate",
		MsgValidateReply: "ValidateReply", MsgKeepAlive: "KeepAlive", MsgKeepAliveAck: "KeepAliveAck",
		MsgCommit: "Commit", MsgCommitted: "Committed", MsgReadFloors: "ReadFloors",
		MsgFloors: "Floors", MsgNotReady: "NotReady", MsgGoodbye: "Goodbye", MsgInspect: "Inspect",
		MsgInspection: "Inspection", MsgForce: "Force", MsgForced: "Forced", MsgRelay: "Relay",
		MsgRelayed: "Relayed",
	})
}

// RequestState is what a requester says of one of its requests.
type RequestState uint8

// The states that a ValidateReply can carry.
const (
	StateOver    RequestState = iota + 1 // no longer interested
	StateWaiting                         // still waiting
	StateHolding                         // holds the lock
)

// String names the state.
func (s RequestState) String() string {
	return nameOf(s, []string{StateOver: "over", StateWaiting: "waiting", StateHolding: "holding"})
}

// NotReadyReason says why a member refuses.
type NotReadyReason uint8

// The reasons of NotReady.
const (
	ReasonQuarantined     NotReadyReason = iota + 1 // restarted less than T(1+d) ago
	ReasonShuttingDown                              // said goodbye, or about to
	ReasonNotMember                                 // the node is a client; Lists say whom to ask (R44)
	ReasonFingerprint                               // another configuration
	ReasonQueueFull                                 // the lock's queue, or the number of locks, is at its limit
	ReasonTooManySessions                           // the member serves as many nodes as it may
	ReasonLists                                     // the member hears of a list that it cannot name (R39)
	maxNotReadyReason
)

// String says the reason in words.
func (r NotReadyReason) String() string {
	return nameOf(r, []string{
		ReasonQuarantined: "quarantined", ReasonShuttingDown: "shutting down", ReasonNotMember: "not a member",
		ReasonFingerprint: "other fingerprint", ReasonQueueFull: "queue full", ReasonTooManySessions: "too many sessions",
		ReasonLists: "cannot name a list",
	})
}

// Message is one message of the protocol. It is a flat struct, so that it can be
// copied, compared and encoded without reflection. Each type uses the common
// header, Sent or what all answers carry, and the fields whose comment names it;
// Lock and ID belong to all types but KeepAlive, KeepAliveAck, ReadFloors, Floors,
// Goodbye, Inspect (Lock only) and Inspection. All other fields are zero.
type Message struct {
	Type            MessageType
	Young           bool        // the sender got its own list less than T(1+d) ago
	From            string      // the sender's name
	To              string      // the receiver's name
	FromIncarnation Incarnation // the sender's incarnation
	ToIncarnation   Incarnation // the receiver's, as the sender knows it; zero: not known yet
	Fingerprint     uint64      // hash of the settings that must be equal in a cluster
	List            uint64      // hash of the lists that the sender names (R37)
	Lists           *Lists      // KeepAlive, its answer, probes and refusals: the same in full, its own first, when the receiver may not know the hash
	Timestamp       Timestamp   // the sender's hybrid logical clock

	Sent Instant // to members, and KeepAliveAck: send time on the sender's clock

	Echo        Instant // answers: the latest send time received in this session; KeepAlive: that of the member
	Session     uint64  // answers: session number; 0 when there is none
	Vote        Vote    // answers: the member's vote
	Quarantined bool    // answers: the member is quarantined, so this one renews nothing (R38)

	Lock         string         // the lock's name
	ID           RequestID      // the request that this message is about
	RequestTime  Timestamp      // Request, ValidateReply: its place in the order; Queued, Inquire: that of the owner's request
	Holding      bool           // Request: from a holder that repairs its quorum
	Label        string         // Request, ValidateReply: the caller's, for people; Queued, Inquire: that of Owner's caller; Force, Relay: who wants it
	Number       uint64         // Grant, Inquire, Yield, Validate, ValidateReply: grant number; Force, Relay: the lease, or 0
	Token        uint64         // Commit, Committed: the proposed fencing token
	Floor        uint64         // Grant, Committed: highest token taken; Floors, KeepAliveAck: the highest of all
	OK           bool           // Committed: taken; Floors, KeepAliveAck: the sender knows its floors; Forced, Relayed: ended; Relay: end the hold
	Ahead        uint32         // Queued: requests before this one, the granted one counted
	Owner        string         // Queued: whom the member has granted; Inquire: who is to have the grant; Force: who holds; Relay, Relayed: who asks; Forced: who answers
	OwnerHolds   bool           // Queued: Validate said that the owner holds
	OwnerGone    bool           // Queued: the owner has lost its connection, and may be dead
	Since        Duration       // Request, ValidateReply: for how long the caller has held; Queued: the same of Owner's, or for how long it has had the grant; Inquire: has waited
	State        RequestState   // ValidateReply
	NeedMajority bool           // KeepAlive: the sender asks for rule M
	Other        Incarnation    // KeepAliveAck: another process that runs under the receiver's name; Relay, Relayed: of Owner
	NoAnswerAt   string         // KeepAliveAck: where the sender asks the receiver, and gets no answer; empty: it does
	Wall         Timestamp      // KeepAliveAck: the member's wall clock
	Round        uint64         // ReadFloors, Floors: tells apart the attempts to read; those aside: the asks
	Reason       NotReadyReason // NotReady
	Quarantine   Duration       // KeepAlive, Inspect, NotReady: the sender's T(1+d) (R45)
	After        string         // Inspect: the list goes on after this lock
	Report       *Report        // Inspection, Relayed; never written any more
}

// fromClient reports whether the message is the answer of a client that was taken for a member.
func (m *Message) fromClient() bool { return m.Type == MsgNotReady && m.Reason == ReasonNotMember }

// String shows what matters of a message of its type, for people.
func (m *Message) String() string {
	text := m.Type.String()
	if m.Lock != "" {
		text += fmt.Sprintf(" %s #%d", m.Lock, m.ID.Counter)
	}
	if m.Number != 0 {
		text += fmt.Sprintf(" n%d", m.Number)
	}
	return text + m.details()
}

// details are what only messages of this type say.
func (m *Message) details() string {
	switch {
	case m.Type == MsgRequest && m.Holding:
		return ", holding"
	case m.Type == MsgQueued && m.OwnerHolds:
		return fmt.Sprintf(" behind %d, %s holds", m.Ahead, m.Owner)
	case m.Type == MsgQueued:
		return fmt.Sprintf(" behind %d, %s granted", m.Ahead, m.Owner)
	case m.Type == MsgValidateReply:
		return " " + m.State.String()
	case m.Type == MsgKeepAlive && m.NeedMajority:
		return ", needs majority"
	case m.Type == MsgCommit:
		return fmt.Sprintf(" token %d", m.Token)
	case m.Type == MsgCommitted && m.OK:
		return fmt.Sprintf(" token %d taken", m.Token)
	case m.Type == MsgCommitted:
		return fmt.Sprintf(" token %d refused, floor %d", m.Token, m.Floor)
	case m.Type == MsgFloors && m.OK:
		return fmt.Sprintf(" highest %d", m.Floor)
	case m.Type == MsgFloors:
		return " not known"
	case m.Type == MsgNotReady:
		return ": " + m.Reason.String()
	}
	return ""
}
