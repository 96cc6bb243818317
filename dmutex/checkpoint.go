package dmutex

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/advice"
)

const (
	// checkpointFile is the file in the state directory that Close writes and the next Start
	// removes.
	checkpointFile = "checkpoint.json"
	// checkpointFormat increases only when older versions must not use the file.
	checkpointFormat = 3
	// maxSavedGrants bounds the size of a checkpoint, because a restart has to be fast.
	maxSavedGrants = 10_000
)

// checkpoint is what a clean stop leaves for the next process. With it, a restart looks like a
// pause to the rest of the cluster. Later versions may add fields.
type checkpoint struct {
	Format   int              `json:"format"`
	ClockID  string           `json:"clock"` // the clock to which all times in the file refer
	FileID   string           `json:"file"`  // distinguishes the file from a copy
	Core     *node.Checkpoint `json:"node"`
	LastCall node.CallID      `json:"last_call"`
	Calls    []savedCall      `json:"calls"`
}

// empty reports whether the checkpoint has no grant and no call. A nil checkpoint is empty.
func (c *checkpoint) empty() bool {
	if c == nil {
		return true
	}
	return c.Core.Grants() == 0 && len(c.Calls) == 0
}

// savedCall is a Lock call that survives a restart. A call that was still waiting has only the
// fields up to Limit. The other fields describe a lease, and mirror those of leaseState.
type savedCall struct {
	ID      node.CallID    `json:"id"`
	Lock    string         `json:"lock"`
	Ticket  string         `json:"ticket,omitempty"`
	Shared  bool           `json:"shared,omitempty"`
	Limit   int            `json:"limit,omitempty"`
	Slot    int            `json:"slot,omitempty"`
	Request node.RequestID `json:"request,omitzero"`
	Label   string         `json:"label,omitempty"`
	Note    []byte         `json:"note,omitempty"`
	Since   node.Instant   `json:"since,omitempty"`
	Due     node.Instant   `json:"due,omitempty"`
}

// coldStart explains why a node cannot resume from a checkpoint.
type coldStart struct {
	reason  string // a short phrase, which inspections show on other nodes
	problem error  // what an operator has to correct, or nil if nothing is wrong
}

// startCore creates the core. It resumes from the checkpoint of the previous process if it can. It
// returns that checkpoint, or nil if there is none.
func (n *Node) startCore() (core *node.Node, saved *checkpoint, err error) {
	cfg := n.coreConfig()
	saved, cold := n.findCheckpoint()
	if cold == nil {
		n.state.start = status.CleanStart
		cfg.StartMode = status.CleanStart
		if core, err = node.Resume(cfg, saved.Core, n.now(), cfg.Incarnation.Start); err == nil {
			n.events.emit(Event{Kind: EventNotice, Message: "clean start: this node resumes from its checkpoint"})
			return core, saved, nil
		}
		cold = &coldStart{reason: err.Error()}
	}
	n.state.start = cold.reason
	cfg.StartMode = cold.reason
	switch {
	case cold.problem != nil:
		n.events.emit(Event{
			Kind:    EventWarning,
			Message: "starting without a checkpoint: " + cold.reason,
			Err:     cold.problem,
		})
	case n.cfg.StateDir != "" && !n.cfg.Standalone:
		n.events.emit(Event{Kind: EventNotice, Message: "starting without a checkpoint: " + cold.reason})
	}
	if n.cfg.Standalone && n.mayHaveForgottenGrants(cold) {
		// The core treats this value as written. That is safe because a new core raises its ceiling,
		// which causes a write, and a standalone node does not start if that write fails.
		cfg.PersistentState.StartupWait = max(cfg.PersistentState.StartupWait, node.Duration(n.cfg.startupWait()))
	}
	core, err = node.New(cfg, n.now(), cfg.Incarnation.Start)
	return core, saved, err
}

// mayHaveForgottenGrants reports whether a standalone node needs a startup wait even if its state
// file requires none.
func (n *Node) mayHaveForgottenGrants(cold *coldStart) bool {
	switch store := n.state.store; {
	case store == nil:
		return false
	case cold.problem != nil:
		// The directory is a copy, or its checkpoint is unusable. A checkpoint that could not be
		// removed must expire before this node grants a lock.
		return true
	case store.Origin == statedir.Empty: // An ID file shows that a state file may have been removed.
		_, err := n.cfg.disk().Stat(statedir.IDFile)
		return !errors.Is(err, fs.ErrNotExist)
	}
	return false
}

// findCheckpoint returns the checkpoint of the previous process, if there is one. It also returns
// the reason if the node must not resume.
func (n *Node) findCheckpoint() (*checkpoint, *coldStart) {
	switch {
	case n.state.store == nil:
		return nil, &coldStart{reason: "it has no state directory"}
	case !n.state.checkpoints:
		return nil, &coldStart{reason: "clean restarts need Linux with /proc"}
	}
	saved, cold := takeCheckpoint(n.cfg.disk())
	origin := n.state.store.Origin
	clientHasCheckpoint := n.cfg.Client && saved != nil
	switch {
	case origin == statedir.Copied && n.cfg.Standalone:
		cold = &coldStart{
			reason: "its state directory is a copy",
			problem: errors.New("if the original has been used since the copy was made, fencing tokens can fall " +
				"and values can be outdated: stop this node, and use the original instead"),
		}
	case origin == statedir.Copied:
		cold = &coldStart{reason: "its state directory is a copy"}
	case cold != nil:
	case origin == statedir.Empty && !clientHasCheckpoint: // A client has no state file.
		cold = &coldStart{reason: "its state directory is empty"}
	case saved == nil && n.cfg.Standalone && n.state.store.State.StartupWait == 0:
		cold = &coldStart{reason: "it held no locks when it stopped"}
	case saved == nil:
		cold = &coldStart{reason: "it did not stop cleanly"}
	}
	return saved, cold
}

// checkpointID distinguishes the checkpoint file from its copies. It returns an empty string if the
// file is missing, belongs to another user or has a second hard link. An inode number can be
// reused, but not with the same birth time.
func checkpointID(disk statedir.Disk) string {
	info, err := disk.Stat(checkpointFile)
	if err != nil || !info.Private {
		return ""
	}
	return fmt.Sprintf("%d %d", info.Inode, info.Birth)
}

// takeCheckpoint reads the checkpoint and removes it, so that no two processes resume from it
// (R47). It returns nil, nil if there is no checkpoint. A checkpoint that cannot be removed is
// harmless, because it becomes too old during this node's startup wait.
func takeCheckpoint(disk statedir.Disk) (*checkpoint, *coldStart) {
	path := disk.Path(checkpointFile)
	fileID := checkpointID(disk)
	text, err := statedir.Take(disk, checkpointFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, &coldStart{"it cannot read and remove its checkpoint", advice.Add(err)}
	}
	var saved checkpoint
	switch err := json.Unmarshal(text, &saved); {
	case saved.Format > checkpointFormat:
		return nil, &coldStart{reason: "its checkpoint is from a later version"}
	case saved.Format > 0 && saved.Format < checkpointFormat:
		return nil, &coldStart{reason: "its checkpoint is from an earlier version"}
	case err != nil || saved.Core == nil:
		return nil, &coldStart{
			reason:  "its checkpoint is incomplete or damaged",
			problem: fmt.Errorf("%s: the disk was full, or the node was killed while it stopped", path),
		}
	case saved.ClockID != statedir.ClockID():
		return nil, &coldStart{reason: "its checkpoint is from before the last boot, or from another machine"}
	case saved.FileID != fileID || fileID == "":
		return nil, &coldStart{
			reason:  "its checkpoint is a copy, or belongs to another user",
			problem: fmt.Errorf("%s: never restore a checkpoint from a backup", path),
		}
	}
	return &saved, nil
}

// writeCheckpoint does not sync the file. A checkpoint is useless after a reboot, and a partial one
// is not valid JSON.
func writeCheckpoint(disk statedir.Disk, saved *checkpoint) error {
	if err := disk.Create(checkpointFile, 0o600); err != nil {
		return err
	}
	saved.Format = checkpointFormat
	saved.ClockID = statedir.ClockID()
	saved.FileID = checkpointID(disk)
	text, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	return disk.Write(checkpointFile, text, false)
}

// saveCheckpoint writes the checkpoint of a core that has been suspended. The error says why the
// next process cannot resume.
func (n *Node) saveCheckpoint(core *node.Node, saved *checkpoint) error {
	disk := n.cfg.disk()
	_ = disk.Remove(checkpointFile) // Somebody may have restored an old checkpoint.
	if grants := saved.Core.Grants(); grants > maxSavedGrants {
		return fmt.Errorf("this member has granted %d locks, and a checkpoint holds at most %d", grants, maxSavedGrants)
	}
	if !core.MayCheckpoint() {
		return errors.New("this member could not record its lease TTL in its state directory: check the disk")
	}
	return advice.Add(writeCheckpoint(disk, saved))
}
