package node

import (
	"fmt"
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
	for _, name := range []LockName{{"x", RoleLock, 0}, {"x", RoleShare, 12}, {"x", RoleSlot, 12}, {"x", RoleQueue, 0}} {
		current.Add(fmt.Sprint("name of a ", name.Role), name.Encode())
	}
	pins.Check(t, current)
}
