package membership

import "fmt"

// Kind is the kind of a [Message]. The package documentation describes each kind. The values are
// part of the wire format, so new kinds must be added at the end.
type Kind uint8

// The kinds of messages.
const (
	Hello Kind = iota + 1
	HelloReply
	Prepare
	Promise
	Accept
	Accepted
	Reject
)

// IsReply reports whether messages of this kind travel on the connection that the receiver opened.
func (k Kind) IsReply() bool { return k != Hello && k != Prepare && k != Accept }

// String returns the name that the package documentation uses for the kind.
func (k Kind) String() string {
	names := [...]string{"Hello", "HelloReply", "Prepare", "Promise", "Accept", "Accepted", "Reject"}
	if k < Hello || k > Reject {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return names[k-Hello]
}

// Message is a message of the membership protocol. It is immutable once it has been sent.
type Message struct {
	Kind Kind

	// These fields belong to Hello and HelloReply.

	// Peers are the sender's peers, sorted.
	Peers []string
	// Addrs maps the names of the voters and of the sender to their addresses, as far as known.
	Addrs map[string]string
	// Ready reports that the sender's startup wait is over and that its latest write succeeded.
	Ready bool

	// Configuration is the sender's written configuration in Hello and HelloReply, the proposed
	// value in Accept, and the value accepted so far in Promise. It is nil if there is none.
	Configuration *Configuration

	// These fields belong to Paxos.

	// Ballot is the ballot that the message concerns. In Reject it is the promised ballot.
	Ballot Ballot
	// Accepted is the ballot in which the sender of a Promise accepted Configuration.
	Accepted Ballot
	// HighWater is the highest fencing token that the sender of a Promise knows.
	HighWater uint64
}

// Header identifies the sender of a message, and the configuration that the sender uses.
type Header struct {
	Voter
	Cluster, Version uint64
}

// Valid reports whether all values of m are in range. A [Machine] ignores an unknown kind, so that
// later versions can add kinds.
func (m *Message) Valid() bool {
	if m.Configuration != nil && !m.Configuration.Valid() {
		return false
	}
	return validNames(m.Peers) && m.Ballot.Round <= MaxVersion && m.HighWater <= MaxToken
}

// String summarizes the message for traces.
func (m *Message) String() string {
	text := m.Kind.String()
	if m.Ballot.Round != 0 {
		text += fmt.Sprintf(" ballot %d.%02x", m.Ballot.Round, uint8(m.Ballot.Proposer))
	}
	if m.Configuration != nil {
		text += " " + m.Configuration.String()
	}
	if m.Peers != nil {
		text += fmt.Sprintf(" peers %v", m.Peers)
	}
	return text
}
