package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// These errors are for use with [errors.Is].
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
	// ErrNoToken means that [Config.TokenFile] has never had a usable API token.
	ErrNoToken = errors.New("cannot read the file of the API token")
	// ErrRotating means that the API token in [Config.TokenFile] or the CAs in [Config.CAFile] have
	// worked before, but fail now. The error is an [*UnreachableError], so calls that retry keep
	// doing so. After five minutes without a success, the error has [CodeUnauthorized] or matches
	// [ErrTLS].
	ErrRotating = errors.New("the credentials no longer work")
	// ErrTLS means that the caller rejects the agent's certificate, or that only one of the two
	// uses TLS. A retry fails in the same way until the configuration of the caller or the agent
	// changes. With several agents, an error matches ErrTLS only if TLS has failed with every
	// agent.
	ErrTLS = errors.New("dmutex: caller and agent disagree about TLS")
	// ErrTooSlow means that the agent has granted the lock, but that its responses arrive too late
	// to keep a lease. That happens if a round trip takes more than a third of the lease TTL. The
	// error is an [*UnreachableError], and the lease has been released or left to expire.
	ErrTooSlow = errors.New("it responds too slowly")
	// ErrUnlocked is the cause of a lease's context after [Lease.Unlock].
	ErrUnlocked = errors.New("dmutex: lock was unlocked")
)

// errUnexpectedResponse means that a response is neither a result nor an [Error].
var errUnexpectedResponse = errors.New("the server is not an agent of this version")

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
	Value *wire.Value `json:"value,omitempty"`
	// Sequence is the number with which a write must be repeated. It is set only with
	// CodeSequenceNeeded.
	Sequence uint64 `json:"sequence,omitempty"`
	// NoQuorum reports that the agent at which a request is still queued cannot reach a quorum.
	NoQuorum bool `json:"no_quorum,omitempty"`

	// Waiting describes the lock, as far as the agent knows it. In an error about the caller's own
	// lease, Since is the time since the members last renewed that lease.
	status.Waiting

	unextended bool // The client has given up a new lease that the members did not extend.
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

// UnreachableError means that no agent responded.
type UnreachableError struct {
	// Addr is the address of the agent. If there are several, it is one of those that failed.
	Addr string
	// Err is the network error. It is nil if the request timed out.
	Err error
	// Timeout is how long the call waited for a response. It is zero if Err is set.
	Timeout time.Duration

	suspended bool // This process was suspended at the timeout, so it may have missed the response.
}

// Error names the address and the likely cause.
func (e *UnreachableError) Error() string {
	if e.Timeout > 0 {
		return fmt.Sprintf("no agent answers at %s within %v: it is stopped, overloaded or partitioned, "+
			"or another program listens there (is it the members' port?)", e.Addr, e.Timeout)
	}
	if errors.Is(e.Err, ErrRotating) || errors.Is(e.Err, ErrTooSlow) {
		return fmt.Sprintf("cannot use the agent at %s: %v", e.Addr, e.Err)
	}
	if errors.Is(e.Err, ErrTLS) {
		return fmt.Sprintf("cannot connect to the agent at %s: %v", e.Addr, e.Err)
	}
	// Windows ends its messages with a period, and callers append their advice.
	return strings.TrimSuffix(fmt.Sprintf("no agent answers at %s: %v", e.Addr, e.Err), ".")
}

// Unwrap returns the network error.
func (e *UnreachableError) Unwrap() error { return e.Err }

// caRemedy is the advice for a caller that lacks the CA of the agent.
const caRemedy = "pass the certificate of the agent's CA with --api-ca-file, or in Remote.CAFile in Go"

// tlsError is an [ErrTLS] with its cause and its remedy.
type tlsError struct {
	err    error
	remedy string
}

func (e *tlsError) Error() string   { return e.err.Error() + ": " + e.remedy }
func (e *tlsError) Unwrap() []error { return []error{ErrTLS, e.err} }

// explainHandshake adds a remedy to the error of a TLS handshake, unless the network has caused it.
func explainHandshake(err error) error {
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return &tlsError{err, caRemedy}
	case errors.As(err, new(x509.HostnameError)):
		return &tlsError{err, "use a host that the agent's certificate lists, or add this host to that certificate"}
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return &tlsError{err, "check the clock of this machine, and replace the agent's api-cert-file if it is invalid"}
	case errors.As(err, new(tls.RecordHeaderError)):
		return &tlsError{
			errors.New("the agent does not use TLS"), "write its address as http://host:port, or set its api-cert-file",
		}
	}
	return err
}

// CodeOf returns the code of the [Error] in err's chain, or "" if there is none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

// reasonOf returns the reason of the [Error] in err's chain, or "" if there is none.
func reasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	return ""
}

// isTemporary reports whether the same call may succeed later, possibly with a restarted agent.
func isTemporary(err error) bool {
	if code := CodeOf(err); code == CodeClosed || code == CodeOverloaded {
		return true
	}
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable && !errors.Is(err, ErrTLS) && !errors.Is(err, ErrTooSlow)
}

// isAgentFault reports whether another agent may succeed with a call that has failed with err.
func isAgentFault(err error) bool {
	code := CodeOf(err)
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable || isTemporary(err) || code == CodeNoQuorum || code == CodeConfigMismatch || code == codeWaiting
}
