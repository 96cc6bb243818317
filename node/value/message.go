package value

import (
	"fmt"

	"github.com/treequorum/dmutex/node/membership"
)

// Kind is the kind of a [Message]. The package documentation describes each kind. The values are
// part of the wire format, so new kinds must be added at the end.
type Kind uint8

// The kinds of messages. Each request but Forget is followed by its reply.
const (
	Read Kind = iota + 1
	ReadReply
	Store
	StoreReply
	Scan
	ScanReply
	Seal
	SealReply
	Forget
)

// IsReply reports whether messages of this kind travel on the connection that the receiver opened.
func (k Kind) IsReply() bool { return k%2 == 0 }

// reply returns the kind of the reply to a request of kind k.
func (k Kind) reply() Kind { return k + 1 }

// String returns the name that the package documentation uses for the kind.
func (k Kind) String() string {
	names := [...]string{"Read", "ReadReply", "Store", "StoreReply", "Scan", "ScanReply", "Seal", "SealReply", "Forget"}
	if k < Read || k > Forget {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return names[k-Read]
}

// Failure explains why a member refuses a request, or why an operation has failed. Zero means
// success. The values are part of the wire format, so new ones must be added at the end.
type Failure uint8

// The failures.
const (
	// Superseded means that a ballot is too low. The writer takes a new ballot, so no operation
	// ends with this failure.
	Superseded     Failure = iota + 1
	NoDirectory            // Members have no state directory.
	DiskFailed             // Members cannot write their logs.
	Full                   // Members have no room for another key.
	NoQuorum               // No majority has replied to a scan, has reported its clocks, or has the value (V5).
	ClocksDisagree         // The wall clocks of the voters are too far apart to decide on an expiry.
	Conflict               // Another holder has written the value, so the lease is lost.
	Invalid                // The operation is invalid, or members refuse it for an unknown reason.
	// Postponed means that a member cannot promise a ballot yet. The writer repeats its Read, so no
	// operation ends with this failure.
	Postponed
)

// String describes the failure.
func (f Failure) String() string {
	names := [...]string{
		"none", "superseded", "no state directory", "disk failed", "full", "no quorum", "clocks disagree",
		"conflict", "invalid", "postponed",
	}
	if f > Postponed {
		return fmt.Sprintf("Failure(%d)", uint8(f))
	}
	return names[f]
}

// PageBytes bounds the total size of the records in one message, so that the message fits into a
// frame. Each record counts with its lock name, its data and 64 bytes for its other fields.
const PageBytes = 40 << 10

// A range in a Scan counts against PageBytes with its two lock names and rangeBytes. A hash in
// Known counts with knownBytes.
const (
	rangeBytes = 32
	knownBytes = 10
)

// MaxRanges and MaxKnown are the most ranges and known hashes that fit into one Scan.
const (
	MaxRanges = PageBytes / rangeBytes
	MaxKnown  = PageBytes / knownBytes
)

// pageSize returns how many of the PageBytes a record uses.
func (r *Record) pageSize() int { return len(r.Lock) + len(r.Data) + 64 }

// Message is a message of the value protocol. It is immutable once it has been sent.
type Message struct {
	Kind Kind
	// Round matches a reply to its request. No two requests have the same Round.
	Round uint64
	// Key is the key to read in a Read, and in a Scan without ranges.
	Key Key
	// Repeated is set in a Read whose writer has already read the key under an earlier ballot (V5).
	Repeated bool
	// CatchUp is set in a Scan that asks only for the records that its sender may have missed (V13).
	CatchUp bool
	// Ranges are the ranges of which a Scan asks for a page, in the order of their keys.
	Ranges []Range
	// Known holds the hashes of records that the sender of a catch-up Scan has.
	Known []uint64
	// Equal reports for each range of a Scan whether the sender of the ScanReply has the same hash.
	Equal []bool
	// Ballot is the proposed ballot in a Read or a Seal. In a refusal with Superseded, it is the
	// sender's mark. In a ScanReply with a page, it is the highest token that the sender knows.
	Ballot uint64
	// Records has one element in a Store, at most one for each space in a ReadReply, and a page in
	// the other kinds. The records are sorted by key.
	Records []*Record
	// More reports that the sender of a ScanReply has further records after this page.
	More bool
	// Refusal is the reason why the sender of a reply refuses the request, or zero.
	Refusal Failure
}

// Valid reports whether all values of m are in range. A [Machine] ignores an unknown kind, so that
// later versions can add kinds.
func (m *Message) Valid() bool {
	for i, r := range m.Records {
		if !r.Valid() {
			return false
		}
		if i > 0 && r.Compare(m.Records[i-1].Key) <= 0 {
			return false
		}
	}
	emptyPage := m.More && len(m.Records) == 0
	malformedStore := m.Kind == Store && len(m.Records) != 1
	return m.Ballot <= membership.MaxToken && !emptyPage && !malformedStore && areOrdered(m.Ranges)
}

// answers reports whether m is a possible reply to a request.
func (m *Message) answers(request *Message) bool {
	switch {
	case m.Round != request.Round || m.Kind != request.Kind.reply():
		return false
	case len(m.Records) == 0, m.Kind == SealReply:
		return true
	case len(request.Ranges) > 0:
		return m.Records[0].Compare(request.Ranges[0].After) > 0
	}
	r := m.Records[0]
	ballotFits := request.Kind == Scan || r.Ballot < request.Ballot
	return len(m.Records) == 1 && !m.More && r.Key == request.Key && ballotFits
}

// String summarizes the message for traces.
func (m *Message) String() string {
	text := fmt.Sprintf("%v #%03x", m.Kind, m.Round%0x1000)
	switch {
	case m.Refusal != 0:
		return fmt.Sprintf("%s refused: %v", text, m.Refusal)
	case m.Kind == Read:
		return fmt.Sprintf("%s %s ballot %d", text, m.Key.Lock, m.Ballot)
	case len(m.Records) == 1:
		return fmt.Sprintf("%s %s %v", text, m.Records[0].Lock, m.Records[0])
	case len(m.Records) > 1:
		return fmt.Sprintf("%s %d records", text, len(m.Records))
	}
	return text
}
