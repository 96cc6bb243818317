package node

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
)

// Nodes of different versions must compute the same results. A member and a requester that
// disagree on one of these durations can cause two holders.
func TestFormatsArePinned(t *testing.T) {
	timing := newTiming(15*Second+1, 100_000)
	request := queuedRequest{session: &session{key: sessionKey{"a", Incarnation{Start: 1, Random: 2}}}, id: 3}
	current := pins.Set{
		"fingerprint":        (&Config{Cluster: "cluster", Drift: 100_000}).fingerprint(),
		"tiebreak":           request.tiebreak(),
		"grant validity":     int64(timing.grantValidity),
		"session timeout":    int64(timing.sessionTimeout),
		"tree vote validity": int64(timing.treeVoteValidity),
		"tree vote gap":      int64(timing.treeVoteGap),
		"startup wait":       int64(timing.startupWait),
		"version switch":     int64(timing.versionSwitch),
	}
	for _, name := range []LockName{{"x", RoleLock, 0}, {"x", RoleShare, 12}, {"x", RoleSlot, 12}, {"x", RoleTurn, 0}} {
		current.Add(fmt.Sprint("name of a ", name.Role), name.Encode())
	}
	for _, members := range []int{2, 3, 5, 7, 12} {
		current[fmt.Sprint("trees of ", members)] = treesOf(t, members)
	}
	pins.Check(t, current)
}

// treesOf returns a digest of the quorum trees of many locks, with the parent of each member by
// name. The quorums of two different trees need not intersect.
func treesOf(t *testing.T, members int) string {
	n, digest := newSolo(t, "a", members, nil).n, sha256.New()
	names := n.env.latest().Names()
	for length := range 50 {
		lock := strings.Repeat("Aé/ ", length) + "z."
		for _, name := range []LockName{{lock, RoleLock, 0}, {lock, RoleShare, 2}, {lock, RoleSlot, 3}, {lock, RoleTurn, 0}} {
			for i, member := range names {
				fmt.Fprintln(digest, member, n.env.tree(n.env.latest(), name.Encode()).Parent(i))
			}
		}
	}
	return fmt.Sprintf("%.8x", digest.Sum(nil))
}
