//go:build slow

package sim

import "testing"

func acceptAll(Excuse) bool { return true }

func TestTokensMustRise(t *testing.T) {
	k := newTokens(acceptAll)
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

// Tokens of different clusters are unrelated, but they must still rise within each cluster.
func TestTokensRiseWithinEachCluster(t *testing.T) {
	k := newTokens(acceptAll)
	k.excuse = func(e Excuse) bool { return e == excuseSecondCluster }
	wantKind(t, k.committed("L", leasedToken{k.lease("L"), 1000, "a", 1}), "")
	for token := range uint64(100) {
		wantKind(t, k.committed("L", leasedToken{k.lease("L"), token, "b", 2}), "")
	}
	wantKind(t, k.committed("L", leasedToken{k.lease("L"), 999, "a", 1}), "tokens")
}
