// Package history checks whether the calls that clients have made are consistent with a set of
// locks, each of which has one holder at a time and increasing fencing tokens. Clients record when
// each call began and when it returned, on a common clock.
//
// The check is a linearizability check by package porcupine: each operation must appear to take
// effect at some instant between its call and its return.
//
// This package is not covered by the compatibility promise.
package history

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the type of an operation.
type Kind string

// The kinds of operations.
const (
	Lock   Kind = "lock"
	Unlock Kind = "unlock"
)

// Op is one operation on one lock. Each lease consists of a Lock and an Unlock. If the holder died
// without unlocking, the Unlock has a Return of zero.
type Op struct {
	Client int // The client that made the call.
	Kind   Kind
	Lock   string // The name of the lock.
	Hold   uint64 // Numbers the leases of one client. A Lock and its Unlock have the same number.
	Token  uint64 // The fencing token of a Lock, or zero if there was none.
	// Call and Return are nanoseconds on the common clock. If a lease ended because its client died
	// or it expired, the Call of its Unlock is the last moment at which it was certainly valid. A
	// Return of zero means that the operation may have taken effect at any time after Call.
	Call   int64
	Return int64
}

// The errors that Check wraps.
var (
	// ErrViolated means that no correct lock could have produced the operations.
	ErrViolated = errors.New("history: mutual exclusion or token order is violated")
	// ErrUnknown means that the check timed out.
	ErrUnknown = errors.New("history: the check timed out")
)

// Check returns nil if correct locks could have produced the operations, which may be given in any
// order. It does not modify ops.
//
// Check blocks for about limit at most, and then returns an error that matches ErrUnknown. Time and
// memory grow quadratically with the operations on one lock: on two cores, 8,000 operations took
// 0.3 s and 40,000 took 7 s.
func Check(ops []Op, limit time.Duration) error {
	end := time.Now().Add(limit)
	// Locks are independent, and the cost grows with the number of concurrent operations, so each
	// lock is checked separately.
	byLock := make(map[string][]porcupine.Operation)
	for _, op := range ops {
		if op.Kind != Lock && op.Kind != Unlock {
			return fmt.Errorf("history: operation %q of client %d: want %q or %q", op.Kind, op.Client, Lock, Unlock)
		}
		returned := op.Return
		if returned == 0 {
			returned = math.MaxInt64
		}
		byLock[op.Lock] = append(byLock[op.Lock], porcupine.Operation{
			ClientId: op.Client,
			Input:    op,
			Call:     op.Call,
			Return:   returned,
		})
	}
	for _, name := range slices.Sorted(maps.Keys(byLock)) {
		left := time.Until(end)
		if left <= 0 { // Porcupine would read zero as no limit.
			return fmt.Errorf("%w: lock %q, %d operations, limit %v", ErrUnknown, name, len(byLock[name]), limit)
		}
		switch porcupine.CheckOperationsTimeout(model(), byLock[name], left) {
		case porcupine.Ok:
		case porcupine.Illegal:
			return fmt.Errorf("%w: lock %q, %d operations", ErrViolated, name, len(byLock[name]))
		default:
			return fmt.Errorf("%w: lock %q, %d operations, limit %v", ErrUnknown, name, len(byLock[name]), limit)
		}
	}
	return nil
}

// state is the state of one lock: its holder and its highest token.
type state struct {
	held   bool
	client int
	hold   uint64
	token  uint64
}

// model specifies a lock. It can only be acquired while it is free, each token must be higher than
// all earlier ones, and only the holder can release it.
func model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{} },
		Step: func(before, input, _ any) (bool, any) {
			s := before.(state)
			op := input.(Op)
			if op.Kind == Unlock {
				return s.held && s.client == op.Client && s.hold == op.Hold, state{token: s.token}
			}
			increased := op.Token == 0 || op.Token > s.token
			return !s.held && increased, state{
				held:   true,
				client: op.Client,
				hold:   op.Hold,
				token:  max(s.token, op.Token),
			}
		},
	}
}
