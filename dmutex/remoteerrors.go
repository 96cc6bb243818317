package dmutex

import (
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/client"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// fromAgent converts an error of package client about the named lock to the error that a node
// returns in the same situation. The cause is the error of a context that has ended a wait, or nil.
func fromAgent(err error, lock string, cause error) error {
	e, answered := errors.AsType[*wire.Error](err)
	switch {
	case errors.Is(err, client.ErrNoToken):
		return errorf(ErrNotPermitted, "%w", err)
	case errors.Is(err, client.ErrTLS):
		return errorf(ErrConfigMismatch, "%w", wrapCause(err, cause))
	case errors.As(err, new(*client.UnreachableError)):
		return errorf(ErrNoAgent, "%w", wrapCause(err, cause))
	case !answered:
		return err
	case e.Code == wire.CodeUnauthorized:
		return errorf(ErrNotPermitted, "%w; in Go, the token is Remote.TokenFile or Remote.Token", err)
	case e.Reason != "":
		return lossFromAgent(e, lock)
	case e.Code == wire.CodeBusy:
		busy := &BusyError{Waiting: e.Waiting, cause: cause}
		busy.Lock = lock
		return busy
	case e.Code == wire.CodeNoQuorum:
		tooFew := noQuorumOf(&e.Waiting, lock, cause)
		tooFew.text = e.Error()
		return tooFew
	}
	if class := classOf(e.Code); class != nil {
		return errorf(class, "%w", wrapCause(err, cause))
	}
	return fmt.Errorf("dmutex: %w", err)
}

// classOf returns the error that a code of the HTTP API stands for, or nil if there is none.
func classOf(code wire.Code) error {
	return map[wire.Code]error{
		wire.CodeBadRequest:       ErrInvalid,
		wire.CodeClockSkew:        ErrClocksDisagree,
		wire.CodeClosed:           ErrNoAgent,
		wire.CodeConfigMismatch:   ErrConfigMismatch,
		wire.CodeForbidden:        ErrNotPermitted,
		wire.CodeHolderSilent:     ErrHolderSilent,
		wire.CodeNoAttemptsLeft:   ErrNoAttemptsLeft,
		wire.CodeNoStorage:        ErrNoStorage,
		wire.CodeNoSuccessor:      ErrNoSuccessor,
		wire.CodeNotHeld:          ErrNotHeld,
		wire.CodeOverloaded:       ErrOverloaded,
		wire.CodePermissionDenied: ErrNotPermitted,
		wire.CodeStoreFull:        ErrStoreFull,
	}[code]
}

// noQuorumOf converts an agent's description of the missing members.
func noQuorumOf(w *status.Waiting, lock string, cause error) *NoQuorumError {
	return &NoQuorumError{
		Lock:        lock,
		Missing:     w.Missing,
		Diagnosis:   w.Diagnosis,
		Starting:    w.Starting,
		StartupWait: time.Duration(w.StartupWait),
		cause:       cause,
	}
}

// lossFromAgent converts the report that a lease has ended.
func lossFromAgent(e *wire.Error, lock string) *LostError {
	lost := &LostError{
		Lock:      lock,
		Reason:    LossReason(e.Reason),
		Unrenewed: time.Duration(e.Since),
		Missing:   e.Missing,
		Diagnosis: e.Diagnosis,
		By:        e.By,
	}
	switch e.Reason {
	case wire.ReasonTTL, wire.ReasonExited, wire.ReasonUnknown, wire.ReasonReleased:
		lost.Reason = LossExpired // Only the HTTP API distinguishes why an agent has dropped a lease.
	default:
	}
	return lost
}
