//go:build slow

package sim

import (
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

func acceptAll(Excuse) bool { return true }

// knowing returns a checker for three running members that have recovered their high-water marks.
func knowing(walls bool) *tokens {
	k := newTokens(3, walls, acceptAll)
	for i := range 3 {
		k.setRecovered(i, true)
	}
	return k
}

func TestTokensMustRise(t *testing.T) {
	k := knowing(true)
	first, second, third := k.lease("L"), k.lease("L"), k.lease("L")
	wantKind(t, k.committed("L", first, 10, "a"), "")
	wantKind(t, k.committed("L", third, 30, "c"), "")
	wantKind(t, k.committed("other", k.lease("other"), 5, "a"), "")
	wantKind(t, k.committed("L", first, 10, "a"), "") // The same token is delivered again.
	for _, token := range []uint64{9, 10, 30, 31} {
		wantKind(t, k.committed("L", second, token, "b"), "tokens")
	}
	wantKind(t, k.committed("L", second, 20, "b"), "")
}

// If a majority has lost its state and wall clocks are wrong, later tokens may be lower than
// earlier ones.
func TestTokensMayFallOnce(t *testing.T) {
	for _, tt := range []struct {
		name    string
		walls   bool
		lose    int
		kind    string
		excused uint64
	}{
		{"a majority, wall clocks wrong", true, 2, "", 1},
		{"a majority, wall clocks right", false, 2, "tokens", 0},
		{"a minority", true, 1, "tokens", 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			k, excused := knowing(tt.walls), uint64(0)
			k.excuse = func(e Excuse) bool { excused++; return e == excuseForgottenTokens }
			wantKind(t, k.committed("L", k.lease("L"), 10, "a"), "")
			for i := range tt.lose {
				k.setRecovered(i, false)
			}
			for i := range tt.lose {
				k.setRecovered(i, true)
			}
			wantKind(t, k.committed("L", k.lease("L"), 5, "b"), tt.kind)
			if excused != tt.excused {
				t.Errorf("%d excused, want %d", excused, tt.excused)
			}
			if tt.kind == "" {
				// The exception applies only once.
				wantKind(t, k.committed("L", k.lease("L"), 4, "c"), "tokens")
			}
		})
	}
}

// A list may come into use while its members know nothing, and no lease need begin meanwhile. Seed
// 105013578 of the profile lists: the only member of a new list has never heard of the former one's
// tokens.
func TestTokensMayFallUnderAListOfNewcomers(t *testing.T) {
	for walls, kind := range map[bool]string{true: "", false: "tokens"} {
		k := knowing(walls)
		wantKind(t, k.committed("L", k.lease("L"), 10, "a"), "")
		k.lists = func() []quorum.Set { return []quorum.Set{quorum.Set{}.With(3)} }
		k.setRecovered(3, true)
		wantKind(t, k.committed("L", k.lease("L"), 5, "d"), kind)
	}
}
