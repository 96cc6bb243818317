package wire

import (
	"errors"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// An [Error] matches these errors in [errors.Is].
var (
	// ErrBusy means that another caller holds the lock or is ahead in its queue.
	ErrBusy = errors.New("dmutex: lock is busy")
	// ErrLost means that a lease ended before it was unlocked.
	ErrLost = errors.New("dmutex: lock was lost")
	// ErrMismatch means that a compare-and-swap found other data than it expected.
	ErrMismatch = errors.New("dmutex: value is not the expected one")
	// ErrNoAttemptsLeft means that a job was not run, because all attempts of the period have been
	// made without a recorded success.
	ErrNoAttemptsLeft = errors.New("dmutex: the job has no attempts left in this period")
)

// Code classifies an [Error]. Later versions of the agent may add codes.
type Code string

// These are the codes that an agent returns.
const (
	CodeBusy           Code = "busy"             // Another caller holds the lock or is ahead in its queue.
	CodeNotHeld        Code = "not_held"         // The lease has ended, or nobody holds the lock.
	CodeMismatch       Code = "value_mismatch"   // A compare-and-swap found other data.
	CodeOutOfOrder     Code = "out_of_order"     // A write arrived twice, or after a later call.
	CodeSequenceNeeded Code = "sequence_needed"  // A delegated write must be repeated with a new number.
	CodeNoAttemptsLeft Code = "no_attempts_left" // The attempts of a job's period are used up.
	CodeNoStorage      Code = "no_storage"       // Too few members have a working state directory.
	CodeStoreFull      Code = "store_full"       // The members have no room for a further name.
	CodeClockSkew      Code = "clock_skew"       // The wall clocks of the caller or the members disagree.
	CodeNoQuorum       Code = "no_quorum"        // Too few members respond.
	CodeConfigMismatch Code = "config_mismatch"  // The members have incompatible settings.
	CodeOverloaded     Code = "overloaded"       // The agent has reached a limit.
	CodeClosed         Code = "closed"           // The agent is stopping or restarting.
	CodeHolderSilent   Code = "holder_silent"    // The holder's node did not confirm an operator's request.
	CodeNoSuccessor    Code = "no_successor"     // The chosen host has no waiter that can take the lock.
	CodeBadRequest     Code = "bad_request"      // The request is malformed, or a name in it is invalid.
	CodeUnauthorized   Code = "unauthorized"     // The API token is missing or wrong.
	// The API token lacks the role or the prefix, or the call needs a member.
	CodePermissionDenied Code = "permission_denied"
	CodeForbidden        Code = "forbidden" // The request may have come from a web page.
	CodeInternal         Code = "internal"  // The agent has a bug.
)

// Reason explains why a lease has ended. An agent also passes on the loss reasons of package
// dmutex, so this list is not exhaustive.
type Reason string

// These are the reasons that a program is most likely to handle.
const (
	ReasonReleased Reason = "released" // The caller released the lease.
	ReasonTTL      Reason = "ttl"      // The caller did not renew the lease in time.
	ReasonExited   Reason = "exited"   // The caller and its command have exited.
	ReasonExpired  Reason = "expired"  // The deadline of the lease has passed.
	ReasonForced   Reason = "forced"   // An operator ended the lease.
	ReasonUnknown  Reason = "unknown"  // The agent has no record of the lease.
)

// Error is an error that an agent has reported. It is also the JSON body of an error response.
type Error struct {
	// Code classifies the error for programs.
	Code Code `json:"code"`
	// Message describes the error for people.
	Message string `json:"message"`
	// Reason explains why the lease has ended. It is set only with CodeNotHeld.
	Reason Reason `json:"reason,omitempty"`
	// By identifies the operator who ended the lease. It is set only with ReasonForced.
	By string `json:"by,omitempty"`
	// Value is the present value of the lock. It is set only with CodeMismatch.
	Value *Value `json:"value,omitempty"`
	// Sequence is the number with which a write must be repeated. It is set only with
	// CodeSequenceNeeded.
	Sequence uint64 `json:"sequence,omitempty"`
	// NoQuorum reports that the agent at which a request is still queued cannot reach a quorum.
	NoQuorum bool `json:"no_quorum,omitempty"`

	// Waiting describes the lock, as far as the agent knows it. In an error about the caller's own
	// lease, Since is the time since the members last renewed that lease.
	status.Waiting
}

// Error returns the message.
func (e *Error) Error() string { return strings.TrimPrefix(e.Message, "dmutex: ") }

// Is reports whether e matches [ErrBusy], [ErrLost], [ErrMismatch] or [ErrNoAttemptsLeft].
func (e *Error) Is(target error) bool {
	switch target {
	case ErrBusy:
		return e.Code == CodeBusy
	case ErrLost:
		return e.Reason != ""
	case ErrMismatch:
		return e.Code == CodeMismatch
	case ErrNoAttemptsLeft:
		return e.Code == CodeNoAttemptsLeft
	}
	return false
}

// CodeOf returns the code of the [Error] in err's chain, or "" if there is none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}
