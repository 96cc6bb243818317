package wire

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// History is the record that an agent keeps of its last hour.
type History struct {
	// Node is the name of the agent's node.
	Node string `json:"node"`
	// Entries are sorted with the most recent one first.
	Entries []HistoryEntry `json:"entries"`
	// Omitted is the number of older entries that a limit left out of Entries.
	Omitted int `json:"omitted,omitempty"`
	// Uptime is the time since the agent started.
	Uptime status.Duration `json:"uptime_ms"`
	// Spans are the periods that the status page draws as a timeline, in no particular order.
	Spans []Span `json:"spans"`
}

// HistoryEntry describes to a person something that happened once or repeatedly.
type HistoryEntry struct {
	// Time is when it last happened, by the agent's wall clock.
	Time time.Time `json:"time"`
	// Age is the time that has passed since then.
	Age status.Duration `json:"age_ms"`
	// Summary omits times and counts. For a warning, it is the message.
	Summary string `json:"summary"`
	// Text is the full description.
	Text string `json:"text"`
	// Count is how often it happened.
	Count int `json:"count"`
	// Warning reports whether it indicates a problem.
	Warning bool `json:"warning,omitempty"`
	// Code is that of a warning in the log. It is empty for other entries, such as a lost lease.
	Code string `json:"code,omitempty"`
}

// SpanKind is the kind of a [Span].
type SpanKind string

// The kinds of a span.
const (
	// SpanLease is a lease of any node that has lasted for at least 2 seconds.
	SpanLease SpanKind = "lease"
	// SpanOutage is a period in which a member did not answer the agent.
	SpanOutage SpanKind = "outage"
	// SpanUnknown is a period of which the agent's record may be incomplete. The agent was not
	// running, was not a voter, had no quorum, or saw more leases than it can record. A lease whose
	// span ends within this period may have ended earlier.
	SpanUnknown SpanKind = "unknown"
)

// SpanUnobserved is the Reason of a lease that the agent lost track of. The lease may have lasted
// longer than its span.
const SpanUnobserved = "unobserved"

// Span is a period in the history of an agent.
type Span struct {
	Kind SpanKind `json:"kind"`
	// Name is the lock of a lease, or the member of an outage.
	Name string `json:"name,omitempty"`
	// Began is the time that has passed since the span began.
	Began status.Duration `json:"began_ms"`
	// Ended is the time that has passed since the span ended. It is zero if Ongoing is set.
	Ended status.Duration `json:"ended_ms"`
	// Ongoing reports that the span has not ended.
	Ongoing bool `json:"ongoing,omitempty"`

	// The following fields are only set for a lease.

	// Host is the host of the holder.
	Host string `json:"host,omitempty"`
	// Label is the text that the holder attached to its call.
	Label string `json:"label,omitempty"`
	// RequestID identifies the holder's request, as in [status.Caller].
	RequestID string `json:"request_id,omitempty"`
	// Shared reports whether the holder is a reader.
	Shared bool `json:"shared,omitempty"`
	// Slot is the slot of a semaphore that the lease holds, or zero.
	Slot int `json:"slot,omitempty"`
	// Reason says why the span ended. It is a status.Reason, [SpanUnobserved], or
	// "unknown" if the lease has ended for a reason that the agent does not know.
	Reason string `json:"reason,omitempty"`
	// Detail is the holder's description of how the lease has ended, such as "exit status 1".
	Detail string `json:"detail,omitempty"`
	// Job is [status.JobSucceeded] or [status.JobFailed] if the holder has reported the result of a
	// job.
	Job status.JobState `json:"job,omitempty"`
}
