package agent

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/proxy"
)

const (
	// activityFile is the file in the state directory of --dev that holds a reading of the host's
	// clock. That clock starts at zero when the machine boots, so the file need not be synced.
	activityFile = "activity"
	// windowsLockFile locks a state directory on Windows. It exists even in a new directory.
	windowsLockFile = "lock"
)

// activity is a node that records when a caller last received the deadline of a lease. After a
// crash, the next agent with --dev needs a startup wait only if that time is recent. The
// record is zero while no lease is held.
type activity struct {
	proxy.Node

	now  func() time.Duration
	file *os.File

	mu   sync.Mutex
	held int // the number of leases that were not released, including lost ones
}

// prepareDev opens the record of an agent with --dev, and cancels the startup wait if that is safe.
// The caller must close the record, also after an error.
func (c *config) prepareDev() (a *activity, err error) {
	err = proxy.SkipStartupWait(c.node.StateDir, c.node.Name, func() (idle time.Duration, err error) {
		a, idle, err = openActivity(c.node.StateDir, c.Host.Now)
		return idle, err
	})
	return a, err
}

// openActivity takes over the record in a state directory, which must be locked. It also returns a
// lower bound on the time since a caller last received the deadline of a lease that may still be
// held. The caller must call close.
func openActivity(dir string, now func() time.Duration) (_ *activity, idle time.Duration, err error) {
	last := lastActivity(dir, now)
	path := filepath.Join(dir, activityFile)
	// The previous agent may not have exited yet, and its late writes must not reach the new file.
	// If the removal fails, as it does on Windows in that case, the agents share the file.
	_ = os.Remove(path)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, 0, err
	}
	a := &activity{now: now, file: file}
	a.write(last)
	return a, now() - last, nil
}

// lastActivity reads the record. It returns the current time if a previous agent's record is lost.
func lastActivity(dir string, now func() time.Duration) (last time.Duration) {
	entries, _ := os.ReadDir(dir) // After an error, no record can be created either.
	isState := func(e os.DirEntry) bool { return e.Name() != windowsLockFile }
	text, _ := os.ReadFile(filepath.Join(dir, activityFile)) // After an error, decoding fails.
	switch _, err := binary.Decode(text, binary.BigEndian, &last); {
	case err != nil && slices.ContainsFunc(entries, isState):
		return now()
	case last > now(): // The machine has restarted.
		return 0
	}
	return last
}

// close closes the record. The receiver may be nil.
func (a *activity) close() {
	if a != nil {
		_ = a.file.Close() // Each write has reported its own error.
	}
}

// write replaces the record. If that fails, it deletes the file, so that the next agent waits.
func (a *activity) write(last time.Duration) {
	text, _ := binary.Append(nil, binary.BigEndian, last) // Every duration has an encoding.
	if _, err := a.file.WriteAt(text, 0); err != nil && !errors.Is(err, os.ErrClosed) {
		_ = os.Remove(a.file.Name())
	}
}

// record adds to the number of leases, and writes the record.
func (a *activity) record(added int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.held += added
	if a.held == 0 && len(a.Unclaimed()) == 0 {
		a.write(0)
	} else {
		a.write(a.now())
	}
}

// Lock implements proxy.Node.
func (a *activity) Lock(ctx context.Context, r proxy.Request) (proxy.Lease, error) {
	return a.track(a.Node.Lock(ctx, r))
}

// Claim implements proxy.Node.
func (a *activity) Claim(ctx context.Context, lock, ticket string) (proxy.Lease, error) {
	return a.track(a.Node.Claim(ctx, lock, ticket))
}

// track counts a lease until it is released.
func (a *activity) track(lease proxy.Lease, err error) (proxy.Lease, error) {
	if err != nil {
		return nil, err
	}
	a.record(+1)
	context.AfterFunc(lease.Context(), func() {
		if errors.Is(context.Cause(lease.Context()), dmutex.ErrNotHeld) {
			a.record(-1)
		}
	})
	return recordedLease{lease, a}, nil
}

// recordedLease is a lease whose deadline reaches a caller only after it has been recorded.
type recordedLease struct {
	proxy.Lease

	activity *activity
}

// Deadline implements proxy.Lease.
func (l recordedLease) Deadline() time.Duration {
	defer l.activity.record(0)
	return l.Lease.Deadline()
}
