package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// ErrorOf converts an error to the body of an error response.
func ErrorOf(err error) *wire.Error {
	if failure, ok := errors.AsType[*wire.Error](err); ok {
		return failure
	}
	// The messages are rebuilt without the context's error, which means nothing to the caller.
	if e, ok := errors.AsType[*dmutex.BusyError](err); ok {
		message := (&dmutex.BusyError{Waiting: e.Waiting}).Error()
		return &wire.Error{Code: wire.CodeBusy, Message: message, Waiting: e.Waiting}
	}
	if e, ok := errors.AsType[*dmutex.NoQuorumError](err); ok {
		causes := e.Unwrap()
		message := strings.TrimSuffix(e.Error(), ": "+causes[len(causes)-1].Error())
		waiting := status.Waiting{
			Missing:     e.Missing,
			Diagnosis:   e.Diagnosis,
			Joining:     e.Joining,
			Starting:    e.Starting,
			StartupWait: status.Duration(e.StartupWait),
		}
		return &wire.Error{Code: wire.CodeNoQuorum, Message: message, Waiting: waiting}
	}
	if errors.Is(err, dmutex.ErrOverloaded) || errors.Is(err, dmutex.ErrConfigMismatch) {
		return &wire.Error{
			Code:    codeOf(err),
			Message: strings.TrimSuffix(err.Error(), ": "+context.DeadlineExceeded.Error()),
		}
	}
	return &wire.Error{Code: codeOf(err), Message: err.Error()}
}

func codeOf(err error) wire.Code {
	switch {
	case errors.Is(err, dmutex.ErrHolderSilent):
		return wire.CodeHolderSilent
	case errors.Is(err, dmutex.ErrNoSuccessor):
		return wire.CodeNoSuccessor
	case errors.Is(err, dmutex.ErrNotPermitted):
		return wire.CodePermissionDenied
	case errors.Is(err, dmutex.ErrNotHeld):
		return wire.CodeNotHeld
	case errors.Is(err, dmutex.ErrConfigMismatch):
		return wire.CodeConfigMismatch
	case errors.Is(err, dmutex.ErrNoStorage):
		return wire.CodeNoStorage
	case errors.Is(err, dmutex.ErrStoreFull):
		return wire.CodeStoreFull
	case errors.Is(err, dmutex.ErrNoAttemptsLeft):
		return wire.CodeNoAttemptsLeft
	case errors.Is(err, dmutex.ErrClocksDisagree):
		return wire.CodeClockSkew
	case errors.Is(err, dmutex.ErrNoQuorum):
		return wire.CodeNoQuorum
	case errors.Is(err, dmutex.ErrOverloaded):
		return wire.CodeOverloaded
	case errors.Is(err, dmutex.ErrInvalid):
		return wire.CodeBadRequest
	case errors.Is(err, dmutex.ErrClosed):
		return wire.CodeClosed
	case errors.Is(err, context.DeadlineExceeded): // The lock was granted just as the wait ended.
		return wire.CodeBusy
	}
	return wire.CodeInternal
}

// lossOf converts the cause of a lost lease to the body of an error response.
func lossOf(cause error) *wire.Error {
	failure := &wire.Error{Code: wire.CodeNotHeld, Reason: wire.ReasonReleased, Message: cause.Error()}
	if lost, ok := errors.AsType[*dmutex.LostError](cause); ok {
		failure.Reason = wire.Reason(lost.Reason)
		failure.By = lost.By
		failure.Since = status.Duration(lost.Unrenewed)
		failure.Missing = lost.Missing
		failure.Diagnosis = lost.Diagnosis
	}
	return failure
}

func badRequest(format string, args ...any) *wire.Error {
	return &wire.Error{Code: wire.CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}

func errMembersTooSlow() error {
	return &wire.Error{
		Code:    wire.CodeNoQuorum,
		Message: `too few members responded in time: try again, and check "dmutex members"`,
	}
}

// blameDisks replaces a failure with CodeNoQuorum by an error that names the members whose disks
// have stopped all writes. If enough disks work, it returns the failure unchanged.
func (s *Server) blameDisks(failure *wire.Error) *wire.Error {
	if failure.Code != wire.CodeNoQuorum {
		return failure
	}
	node := s.cfg.Node.Status()
	var broken []string
	for _, m := range node.Members {
		if m.DiskError != "" {
			broken = append(broken, m.Name)
		}
	}
	if node.Outage == "" || broken == nil {
		return failure
	}
	return &wire.Error{
		Code: wire.CodeNoStorage,
		Message: fmt.Sprintf(
			`members cannot write to their state directories (%s): see "dmutex status" for the cause`,
			strings.Join(broken, ", ")),
	}
}

func errSharedToken() error {
	return badRequest("a shared lease has no fencing token, because readers would fence each other off: " +
		"ask for a token only with an exclusive lease")
}

func errClosing() *wire.Error {
	return &wire.Error{Code: wire.CodeClosed, Message: "the agent is shutting down"}
}

func errNoSuchPath() error {
	return withStatus(http.StatusNotFound,
		badRequest("this agent has no such path: the calls of the API begin with /v1/, as in GET /v1/status"))
}

func errBadPath() error {
	return withStatus(http.StatusNotFound,
		badRequest("the path must be %s and the name of a lock as one escaped segment "+
			"(write / as %%2F); in a POST, a call such as /acquire must follow, and in a PUT, /value; "+
			"to list all locks, use GET /v1/cluster", locksPath))
}

// statusError is an error whose HTTP status does not follow from its code.
type statusError struct {
	error
	status int
}

func (e statusError) Unwrap() error { return e.error }

func withStatus(code int, err error) error { return statusError{err, code} }

// statusOf returns the HTTP status for an error.
func statusOf(err error) int {
	if e, ok := errors.AsType[statusError](err); ok {
		return e.status
	}
	switch ErrorOf(err).Code {
	case codeWaiting:
		return http.StatusAccepted
	case wire.CodeBadRequest:
		return http.StatusBadRequest
	case wire.CodeUnauthorized:
		return http.StatusUnauthorized
	case wire.CodeForbidden, wire.CodePermissionDenied:
		return http.StatusForbidden
	case wire.CodeBusy, wire.CodeNotHeld, wire.CodeMismatch, wire.CodeOutOfOrder, wire.CodeSequenceNeeded,
		wire.CodeNoAttemptsLeft, wire.CodeNoSuccessor:
		return http.StatusConflict
	case wire.CodeInternal:
		return http.StatusInternalServerError
	case wire.CodeStoreFull:
		return http.StatusInsufficientStorage
	case wire.CodeHolderSilent:
		return http.StatusGatewayTimeout
	default:
		return http.StatusServiceUnavailable
	}
}
