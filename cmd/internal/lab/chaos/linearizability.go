package chaos

import (
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// checkTimeout bounds the check of one counter.
const checkTimeout = time.Minute

// operation is a read or a compare-and-swap of a lock's value.
type operation struct {
	expected string // The value that a swap expects.
	next     string // The unique value that a swap writes. It is empty for a read.
	found    string // The value before the operation, unless the operation failed.
	failed   bool   // The outcome is unknown.

	called, returned time.Duration
}

// swapped reports whether the operation is a swap that was acknowledged.
func (op operation) swapped() bool { return !op.failed && op.next != "" && op.found == op.expected }

// checkLinearizable returns an error unless a single register could have produced the operations.
func checkLinearizable(history []operation) error {
	found := make(map[string]bool)
	for _, op := range history {
		found[op.found] = found[op.found] || !op.failed
	}
	var ops []porcupine.Operation
	for _, op := range history {
		// Values are unique, so a failed swap has happened if another operation found its value.
		// Any other failed operation cannot have affected a result.
		if op.failed && op.next != "" && found[op.next] {
			op.failed = false
			op.found = op.expected
			op.returned = math.MaxInt64
		}
		if !op.failed {
			ops = append(ops, porcupine.Operation{Input: op, Call: int64(op.called), Return: int64(op.returned)})
		}
	}
	register := porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, _ any) (bool, any) {
			op := input.(operation)
			if op.swapped() {
				return state == op.found, op.next
			}
			return state == op.found, state
		},
	}
	switch porcupine.CheckOperationsTimeout(register, ops, checkTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return fmt.Errorf("its %d operations are not linearizable, so a write was lost or a read was stale", len(ops))
	default:
		return fmt.Errorf("the check of its %d operations did not finish within %v", len(ops), checkTimeout)
	}
}
