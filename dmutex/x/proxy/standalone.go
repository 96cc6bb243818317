package proxy

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
)

// SkipStartupWait lets a standalone node start at once if none of its leases can still be valid.
// Call it before the node starts, with the node's state directory and name. It waits for the disk,
// and fails if another process uses the directory.
//
// It calls idle once while it holds the lock of the directory, so no node runs there meanwhile.
// idle must return the time since any process last received the deadline of a lease. If that time
// is too high, a lock can have two holders. The startup wait is skipped only if the time is at
// least as long as that wait. SkipStartupWait returns the error of idle. It does not change the
// state in a directory that is empty, is a copy, or belongs to a cluster.
func SkipStartupWait(dir, name string, idle func() (time.Duration, error)) error {
	store, err := statedir.Open(statedir.NewOS(dir), name)
	if err != nil {
		return err
	}
	defer store.Close()
	state := store.State
	elapsed, err := idle()
	if err != nil || state.StartupWait == 0 {
		return err
	}
	isStandalone := store.Origin == statedir.Original && !state.Membership.Configuration.Committed()
	if !isStandalone || elapsed < time.Duration(state.StartupWait) {
		return nil
	}
	state.StartupWait = 0
	return store.Write(&state)
}
