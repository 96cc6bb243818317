package proxy

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
)

// SkipStartupWait lets a standalone node start at once if none of its leases can still be valid.
// Call it before the node starts, with the node's state directory and name. It waits for the disk.
//
// The argument idle is the time since any process last received the deadline of a lease. If it is
// too high, a lock can have two holders. The startup wait is skipped only if idle is at least as
// long as that wait. SkipStartupWait does not change a directory that is empty, is a copy, or
// belongs to a cluster.
func SkipStartupWait(dir, name string, idle time.Duration) error {
	disk := statedir.NewOS(dir)
	if state, err := statedir.Peek(disk, name); state == nil || state.StartupWait == 0 {
		return err
	}
	store, err := statedir.Open(disk, name)
	if err != nil {
		return fmt.Errorf("skip the startup wait: %w", err)
	}
	defer store.Close()
	state := store.State
	isStandalone := store.Origin == statedir.Original && !state.Membership.Configuration.Committed()
	if !isStandalone || idle < time.Duration(state.StartupWait) {
		return nil
	}
	state.StartupWait = 0
	return store.Write(&state)
}
