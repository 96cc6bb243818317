package history

import (
	"errors"
	"testing"
	"time"
)

// op returns an operation of a client that has only one lease.
func op(client int, kind Kind, token uint64, call, returned int64) Op {
	return Op{Client: client, Kind: kind, Lock: "x", Token: token, Call: call, Return: returned}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		name string
		ops  []Op
		want error
	}{
		{"nothing", nil, nil},
		{"one after the other", []Op{op(0, Lock, 1, 1, 10), op(0, Unlock, 0, 20, 30), op(1, Lock, 2, 5, 40)}, nil},
		{"two holders", []Op{op(0, Lock, 1, 1, 10), op(0, Unlock, 0, 50, 60), op(1, Lock, 2, 5, 40)}, ErrViolated},
		{"two that never unlock", []Op{op(0, Lock, 1, 1, 10), op(1, Lock, 2, 5, 40)}, ErrViolated},
		{"two locks", []Op{op(0, Lock, 1, 1, 10), op(0, Unlock, 0, 50, 60), {Client: 1, Kind: Lock, Lock: "y", Call: 5, Return: 40}}, nil},
		{"a token that falls", []Op{op(0, Lock, 3, 1, 10), op(0, Unlock, 0, 20, 30), op(1, Lock, 2, 35, 40)}, ErrViolated},
		{"a token again", []Op{op(0, Lock, 3, 1, 10), op(0, Unlock, 0, 20, 30), op(1, Lock, 3, 35, 40)}, ErrViolated},
		{"no token between two", []Op{
			op(0, Lock, 3, 1, 10), op(0, Unlock, 0, 20, 30), op(1, Lock, 0, 35, 40), op(1, Unlock, 0, 45, 50), op(2, Lock, 4, 55, 60),
		}, nil},
		{"a token that falls behind one without", []Op{
			op(0, Lock, 3, 1, 10), op(0, Unlock, 0, 20, 30), op(1, Lock, 0, 35, 40), op(1, Unlock, 0, 45, 50), op(2, Lock, 2, 55, 60),
		}, ErrViolated},
		{"unlock by another", []Op{op(0, Lock, 3, 1, 10), op(1, Unlock, 0, 20, 30)}, ErrViolated},
		{"unlock of another lease", []Op{op(0, Lock, 3, 1, 10), {Client: 0, Kind: Unlock, Lock: "x", Hold: 1, Call: 20, Return: 30}}, ErrViolated},
		{"died, and the next one later", []Op{op(0, Lock, 1, 1, 10), op(0, Unlock, 0, 20, 0), op(1, Lock, 2, 5, 40)}, nil},
		{"lost, nobody knows when", []Op{op(0, Lock, 1, 2, 10), op(0, Unlock, 0, 1, 0), op(1, Lock, 2, 5, 8)}, nil},
		{"died, and the next one before that", []Op{op(0, Lock, 1, 1, 10), op(0, Unlock, 0, 20, 0), op(1, Lock, 2, 12, 15)}, ErrViolated},
	} {
		if err := Check(c.ops, time.Minute); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
	if err := Check([]Op{op(0, "steal", 0, 1, 2)}, time.Minute); err == nil || errors.Is(err, ErrViolated) {
		t.Errorf("an unknown operation: %v, want an error other than ErrViolated", err)
	}
}

func TestTimeoutIsNotAPass(t *testing.T) {
	if err := Check([]Op{op(0, Lock, 1, 1, 10)}, 0); !errors.Is(err, ErrUnknown) {
		t.Errorf("%v, want unknown", err)
	}
}

// A long history is checked quickly, even if no Unlock ever returned.
func TestLongHistory(t *testing.T) {
	var ops []Op
	for i := range int64(4_000) {
		hold := Op{Client: int(i % 7), Lock: "x", Hold: uint64(i), Kind: Lock, Token: uint64(i + 1), Call: max(1, i*10-60), Return: i*10 + 2}
		ops = append(ops, hold)
		hold.Kind, hold.Call, hold.Return = Unlock, i*10+5, 0
		ops = append(ops, hold)
	}
	if err := Check(ops, time.Minute); err != nil {
		t.Error(err)
	}
	ops[6_000].Return = ops[6_000].Call + 1 // This call returned while another client held the lock.
	if err := Check(ops, time.Minute); !errors.Is(err, ErrViolated) {
		t.Errorf("%v, want it violated", err)
	}
}
