package dmutex

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport/advice"
)

// stateDir is a node's state directory. Its fields are not assigned after Start.
type stateDir struct {
	store   *statedir.Store            // nil if the node has no state directory
	writes  chan *node.PersistentState // the write that the core has requested; there is at most one
	appends chan logWrite              // the batch that the core has issued; there is at most one
	writers sync.WaitGroup             // the goroutines that use the disk
	inUse   limiter                    // maintainStateDir and maintainLog each hold a slot while they use the disk

	start       string // status.CleanStart, or why the node did not resume from a checkpoint
	checkpoints bool   // whether Close writes a checkpoint
}

func (s *stateDir) resumed() bool { return s.start == status.CleanStart }

func (s *stateDir) close() {
	if s.store != nil {
		s.store.Close()
	}
}

// excludeWriters calls f while neither maintainStateDir nor maintainLog uses the disk. They can use
// it again only if f fails, or after admitWriters.
func (s *stateDir) excludeWriters(ctx context.Context, f func() error) (err error) {
	for range cap(s.inUse) {
		if !s.inUse.acquire(ctx, nil) {
			return errSlowDisk
		}
		defer func() {
			if err != nil {
				s.inUse.release()
			}
		}()
	}
	return f()
}

// admitWriters ends the effect of a successful excludeWriters.
func (s *stateDir) admitWriters() {
	for range cap(s.inUse) {
		s.inUse.release()
	}
}

// useDisk calls f unless a checkpoint has ended the use of the state directory.
func (n *Node) useDisk(f func() error) error {
	if !n.state.inUse.acquire(context.Background(), n.stopped) {
		return ErrClosed
	}
	defer n.state.inUse.release()
	return f()
}

// logWrite is a write to the log of values.
type logWrite struct {
	records []*value.Record
	rewrite bool // whether the records replace the content of the log
}

// disk returns the files of StateDir, which must be set.
func (c *Config) disk() statedir.Disk {
	if c.hooks.Disk != nil {
		return c.hooks.Disk
	}
	return statedir.OS(c.StateDir)
}

// peekState reads the state file without locking the directory. The state is nil if there is none.
func (c *Config) peekState() (*node.PersistentState, error) {
	if c.StateDir == "" {
		return nil, nil
	}
	return statedir.Peek(c.disk(), c.Name)
}

// stateWarnings returns the warnings of [Config.Check] for the results of peekState.
func (c *Config) stateWarnings(state *node.PersistentState, err error) []string {
	peers, _ := c.members()
	switch {
	case errors.Is(err, statedir.ErrRefused): // Validate reports a refusal.
	case err != nil:
		return []string{"a node of this user would not start: " + err.Error()}
	case state != nil && state.Membership.Configuration != nil: // The node ignores the bootstrap list.
	case len(c.Bootstrap) > 0 && !slices.Equal(slices.Sorted(slices.Values(c.Bootstrap)), peers):
		return []string{fmt.Sprintf("the bootstrap list (%s) differs from the names of the peers (%s), "+
			"so this empty node will not found a cluster: for a first start, make them equal; "+
			"to join an existing cluster, remove the bootstrap list", commas(c.Bootstrap), commas(peers))}
	case len(c.Bootstrap) == 0 && c.StateDir != "" && !c.Client && !c.Standalone:
		return []string{"the state directory is empty and there is no bootstrap list, " +
			"so this node will wait until a running cluster adds it: " +
			"for the first start of a new cluster, set the bootstrap list to the names of all peers"}
	}
	return nil
}

// startLoop opens the state directory, and creates the core and its loop. It also does the core's
// first write, so that Start reports a directory that the node cannot use.
func (n *Node) startLoop() error {
	diskErr, err := n.openStateDir()
	if err != nil {
		return inField("StateDir", err)
	}
	core, saved, err := n.startCore()
	if err != nil {
		return err
	}
	if n.state.store != nil {
		n.state.store.Records = nil // The core has kept those that it needs.
	}
	l := newLoop(n, core, saved)
	n.loop = l
	l.disk.checkErr = diskErr
	l.disk.probedAt = l.now
	l.reportDisk()
	select {
	case state := <-n.state.writes:
		err := n.state.store.Write(state)
		if err != nil && !n.runsWithoutWriting(err) {
			return inField("StateDir", err)
		}
		l.now = n.now()
		l.written(err)
		l.flush()
	default:
	}
	s := n.state.store
	if s != nil && s.Origin == statedir.Copied && s.State.Membership.Configuration != nil && !n.cfg.Client {
		n.events.warn("the state directory is a copy, so this node joins as a new member, " +
			"which needs a majority of the voters: " +
			"if the original directory is still in use, stop one of the two nodes")
	}
	return nil
}

// openStateDir locks and reads the state directory, if the node has one. If the directory cannot be
// written but the node can run nevertheless, diskErr is the reason.
func (n *Node) openStateDir() (diskErr, err error) {
	if n.cfg.StateDir == "" {
		return nil, nil
	}
	if n.state.store, err = statedir.Open(n.cfg.disk(), n.cfg.Name); err != nil {
		return nil, err
	}
	if dir, ok := n.cfg.disk().(statedir.OS); ok {
		n.warnOfMissingProtections(dir)
	}
	n.state.writes = make(chan *node.PersistentState, 1)
	n.state.checkpoints = statedir.ClockID() != ""
	n.state.appends = make(chan logWrite, 1)
	n.state.inUse = make(limiter, 2)
	diskErr = n.state.store.Check()
	if diskErr != nil && !n.runsWithoutWriting(diskErr) {
		return nil, diskErr
	}
	return diskErr, n.discardStandaloneValues()
}

// warnOfMissingProtections reports the checks of the state directory that its file system rules out.
func (n *Node) warnOfMissingProtections(dir statedir.OS) {
	if err := dir.CheckLocking(); err != nil {
		n.events.warn("the state directory cannot be locked, so make sure that no second process uses it: " +
			advice.Add(err).Error())
	}
	if dir.LacksBirthTimes() && !n.cfg.Client {
		n.events.warn("the files of the state directory have no birth times, so a copy would pass for the original: " +
			"use a file system such as ext4, XFS or Btrfs, and allow the system call statx")
	}
}

// discardStandaloneValues durably deletes the values that a member has stored as a standalone node.
// They would otherwise compete with the values of the cluster that the member is about to join. A
// directory with a committed configuration has no such values, because a standalone node refuses it.
func (n *Node) discardStandaloneValues() error {
	store := n.state.store
	if n.cfg.Standalone || n.cfg.Client || len(store.Records) == 0 || store.State.Membership.Configuration.Committed() {
		return nil
	}
	n.events.warn("deleting the values and the records of jobs that this node stored while it ran alone, " +
		"because it now joins a cluster")
	store.Records = nil
	return store.Log.Rewrite(nil)
}

// runsWithoutWriting reports whether the node starts although its state directory fails with err. A
// member that has its own intact state file keeps granting locks on a full disk, and a client
// needs no state file. A missing permission is a mistake in the setup, which does not end by
// itself.
func (n *Node) runsWithoutWriting(err error) bool {
	if errors.Is(err, fs.ErrPermission) || n.cfg.Standalone {
		return false
	}
	return n.cfg.Client || n.state.store.Origin == statedir.Original
}

// maintainStateDir writes the state file and checks the disk until the node stops. It has its own
// goroutine because the loop must not wait for a disk.
func (n *Node) maintainStateDir() {
	store := n.state.store
	ticker := time.NewTicker(n.cfg.LeaseTTL / 4)
	defer ticker.Stop()
	for {
		select {
		case state := <-n.state.writes:
			err := n.useDisk(func() error { return store.Write(state) })
			n.step(func(l *loop) { l.written(err) })
		case <-ticker.C:
			n.checkDisk()
		case <-n.stopped:
			return
		}
	}
}

// checkDisk finds out whether a write would succeed. An idle member writes nothing, so it probes
// its disk every two lease TTLs. While the disk fails, every check probes it.
func (n *Node) checkDisk() {
	var probe bool
	n.step(func(l *loop) {
		d := &l.disk
		d.checkBegan = l.now
		due := d.checkErr != nil || l.since(d.probedAt) >= 2*n.cfg.LeaseTTL
		probe = due && !n.cfg.Client
		if probe {
			d.probedAt = l.now
		}
	})
	err := n.useDisk(func() error {
		n.net.saveAddresses()
		if err := n.state.store.Check(); err != nil || !probe {
			return err
		}
		return n.state.store.Probe()
	})
	n.step(func(l *loop) {
		l.disk.checkErr = err
		l.disk.checkBegan = 0
		l.reportDisk()
	})
}

// maintainLog writes the log of values until the node stops. It has its own goroutine because
// rewriting a large log must not delay a write of the state file.
func (n *Node) maintainLog() {
	log := &n.state.store.Log
	for {
		select {
		case write := <-n.state.appends:
			save := log.Append
			if write.rewrite {
				save = log.Rewrite
			}
			err := n.useDisk(func() error { return save(write.records) })
			n.step(func(l *loop) {
				l.disk.appendErr = err
				l.disk.appendBegan = 0
				l.reportDisk()
				l.core.Values().Appended(l.now, err == nil)
			})
		case <-n.stopped:
			return
		}
	}
}

// saveState updates the state directory after the loop, maintainStateDir and maintainLog have
// ended.
func (n *Node) saveState(l *loop) {
	if n.state.store == nil {
		return
	}
	if l.leavesNothing(l.checkpoint) {
		state := l.core.PersistentState()
		state.StartupWait = 0
		_ = n.state.store.Write(&state) // After an error, the next process merely waits.
	}
	n.net.saveAddresses()
}
