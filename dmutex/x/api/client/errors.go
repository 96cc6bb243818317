package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// These errors are for use with [errors.Is].
var (
	// ErrNoToken means that [Config.TokenFile] has never had a usable API token.
	ErrNoToken = errors.New("cannot read the file of the API token")
	// ErrRotating means that the API token in [Config.TokenFile] or the CAs in [Config.CAFile] have
	// worked before, but fail now. The error is an [*UnreachableError], so calls that retry keep
	// doing so. After five minutes without a success, the error has [status.CodeUnauthorized] or
	// matches [ErrTLS].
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
	// ErrLoadBalancer means that several agents answer at one address, so that the calls for a
	// lease cannot reach the agent that has granted it. The error is a [*status.Error]. It has
	// [status.CodeLost] as the cause of a lease's context, and [status.CodeBadRequest] otherwise.
	ErrLoadBalancer = errors.New("is a load balancer")
	// ErrUnlocked is the cause of a lease's context after [Lease.Unlock].
	ErrUnlocked = errors.New("dmutex: lock was unlocked")
)

// errUnexpectedResponse means that a response is neither a result nor a [status.Error].
var errUnexpectedResponse = errors.New("the response is not from an agent")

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
	return "no agent answers at " + e.Addr + ": " + strings.TrimSuffix(fmt.Sprint(e.Err), ".")
}

// Unwrap returns the network error.
func (e *UnreachableError) Unwrap() error { return e.Err }

// unextendedError means that the client has given up a new lease that the members did not extend.
type unextendedError struct{ error }

func (e unextendedError) Unwrap() error { return e.error }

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

// reasonOf returns the reason of the [status.Error] in err's chain, or "" if there is none.
func reasonOf(err error) status.Reason {
	if e, ok := errors.AsType[*status.Error](err); ok {
		return e.Reason
	}
	return ""
}

// isTemporary reports whether the same call may succeed later, possibly with a restarted agent.
func isTemporary(err error) bool {
	if code := status.CodeOf(err); code == status.CodeClosed || code == status.CodeOverloaded {
		return true
	}
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable && !errors.Is(err, ErrTLS) && !errors.Is(err, ErrTooSlow)
}

// isSlowness reports whether an agent may be running, but has had no time for a call.
func isSlowness(err error) bool {
	return attempt{err: err}.timedOut() || status.CodeOf(err) == status.CodeOverloaded
}

// isAgentFault reports whether another agent may succeed with a call that has failed with err.
func isAgentFault(err error) bool {
	code := status.CodeOf(err)
	_, unreachable := errors.AsType[*UnreachableError](err)
	lacksMembers := code == status.CodeNoQuorum || code == status.CodeConfigMismatch || code == status.CodeWaiting
	return unreachable || isTemporary(err) || lacksMembers
}
