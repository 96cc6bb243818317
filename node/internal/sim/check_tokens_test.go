//go:build slow

package sim

import "testing"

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
	wantKind(t, k.committed("L", leasedToken{first, 10, "a", 0}), "")
	wantKind(t, k.committed("L", leasedToken{third, 30, "c", 0}), "")
	wantKind(t, k.committed("other", leasedToken{k.lease("other"), 5, "a", 0}), "")
	wantKind(t, k.committed("L", leasedToken{first, 10, "a", 0}), "") // The same token is delivered again.
	for _, token := range []uint64{9, 10, 30, 31} {
		wantKind(t, k.committed("L", leasedToken{second, token, "b", 0}), "tokens")
	}
	wantKind(t, k.committed("L", leasedToken{second, 20, "b", 0}), "")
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
			wantKind(t, k.committed("L", leasedToken{k.lease("L"), 10, "a", 0}), "")
			for i := range tt.lose {
				k.setRecovered(i, false)
			}
			for i := range tt.lose {
				k.setRecovered(i, true)
			}
			wantKind(t, k.committed("L", leasedToken{k.lease("L"), 5, "b", 0}), tt.kind)
			if excused != tt.excused {
				t.Errorf("%d excused, want %d", excused, tt.excused)
			}
			if tt.kind == "" {
				// The exception applies only once.
				wantKind(t, k.committed("L", leasedToken{k.lease("L"), 4, "c", 0}), "tokens")
			}
		})
	}
}

// Tokens of different clusters are unrelated, but they must still rise within each cluster.
func TestTokensRiseWithinEachCluster(t *testing.T) {
	k := knowing(false)
	k.excuse = func(e Excuse) bool { return e == excuseSecondBootstrap }
	wantKind(t, k.committed("L", leasedToken{k.lease("L"), 1000, "a", 1}), "")
	for token := range uint64(100) {
		wantKind(t, k.committed("L", leasedToken{k.lease("L"), token, "b", 2}), "")
	}
	wantKind(t, k.committed("L", leasedToken{k.lease("L"), 999, "a", 1}), "tokens")
}
