package dmutex

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/advice"
)

const (
	// checkpointFile is the file in the state directory that Close writes and the next Start removes.
	checkpointFile = "checkpoint.json"
	// checkpointFormat increases only when older versions must not use the file.
	checkpointFormat = 1
	// maxSavedGrants bounds the size of a checkpoint, because a restart has to be fast.
	maxSavedGrants = 10_000
)

// checkpoint is what a clean stop leaves for the next process. With it, a restart looks like a pause
// to the rest of the cluster. Later versions may add fields.
type checkpoint struct {
	Format   int              `json:"format"`
	ClockID  string           `json:"clock"` // the clock to which all times in the file refer
	FileID   string           `json:"file"`  // distinguishes the file from a copy
	Core     *node.Checkpoint `json:"node"`
	LastCall node.CallID      `json:"last_call"`
	Calls    []savedCall      `json:"calls"`
	Marks    []*marker        `json:"marks"`
}

// savedCall is a Lock call that survives a restart. A call that was still waiting has only ID, Lock
// and Ticket. The other fields describe a lease, and mirror those of leaseState.
type savedCall struct {
	ID       node.CallID    `json:"id"`
	Lock     string         `json:"lock"`
	Ticket   string         `json:"ticket,omitempty"`
	Request  node.RequestID `json:"request,omitzero"`
	Label    string         `json:"label,omitempty"`
	Note     []byte         `json:"note,omitempty"`
	Since    node.Instant   `json:"since,omitempty"`
	Limit    node.Instant   `json:"limit,omitempty"`
	Detached bool           `json:"detached,omitempty"`
}

// stateDir describes how a node uses its state directory. It does not change after Start.
type stateDir struct {
	start       string // status.CleanStart, or why the node did not resume from a checkpoint
	checkpoints bool   // whether Close writes a checkpoint
	unlock      func() // nil if the node has not locked a directory
}

func (s *stateDir) resumed() bool { return s.start == status.CleanStart }

func (s *stateDir) close() {
	if s.unlock != nil {
		s.unlock()
	}
}

// coldStart explains why a node cannot resume from a checkpoint.
type coldStart struct {
	reason  string // a short phrase, which inspections show on other nodes
	problem error  // what an operator has to correct, or nil if nothing is wrong
}

// startLoop creates the core and its loop. It resumes from the checkpoint of the previous process if
// it can. A node that cannot use its state directory starts as if it had none.
func (n *Node) startLoop() (*loop, error) {
	lists, saved, cold := n.openStateDir()
	cfg, err := n.coreConfig(lists)
	if err != nil {
		return nil, err
	}
	var core *node.Node
	if cold == nil {
		cfg.StartMode = status.CleanStart
		if core, err = node.Resume(cfg, saved.Core, n.now(), cfg.Incarnation.Start); err != nil {
			cold = &coldStart{reason: err.Error()}
		}
	}
	if cold != nil {
		// Programs may still hold locks that the previous process granted.
		if cfg.Standalone && cold.problem != nil {
			cfg.PersistentState.Quarantine = max(cfg.PersistentState.Quarantine, node.Duration(n.cfg.startupWait()))
		}
		cfg.StartMode = cold.reason
		if core, err = node.New(cfg, n.now(), cfg.Incarnation.Start); err != nil {
			return nil, err
		}
	}
	// A list file without the new peers or TTL would mislead the next process, which is worse than
	// having no file (R42, R45).
	if err := n.cfg.writeListFile(core.PersistentState()); err != nil && lists.misleads(core.PersistentState()) {
		return nil, err
	}
	n.state.start = cfg.StartMode
	switch {
	case cold == nil:
		n.events.emit(Event{Kind: EventNotice, Message: "clean start: this node resumes from its checkpoint"})
	case cold.problem != nil:
		n.events.emit(Event{Kind: EventWarning, Message: "starting from scratch: " + cold.reason, Err: cold.problem})
	case n.cfg.StateDir != "" && !n.cfg.Standalone:
		n.events.emit(Event{Kind: EventNotice, Message: "starting from scratch: " + cold.reason})
	}
	return newLoop(n, core, saved), nil
}

// openStateDir locks the state directory, and returns what the previous process left there. It does not
// touch a directory that belongs to another node.
func (n *Node) openStateDir() (listFile, *checkpoint, *coldStart) {
	if n.cfg.StateDir == "" {
		return listFile{}, nil, &coldStart{reason: "it has no state directory"}
	}
	lists, err := n.cfg.readListFile()
	if err == nil {
		n.state.unlock, err = statedir.Lock(n.cfg.StateDir)
	}
	if err != nil {
		n.cfg.StateDir = ""
		return lists, nil, &coldStart{"it cannot use its state directory", err}
	}
	if statedir.ClockID() == "" {
		return lists, nil, &coldStart{reason: "clean restarts need Linux with /proc"}
	}
	saved, cold := takeCheckpoint(n.checkpointPath())
	if cold != nil || saved == nil {
		if err := testCheckpoint(n.checkpointPath()); err != nil {
			return lists, nil, &coldStart{"it cannot write to its state directory", advice.Add(err)}
		}
	}
	n.state.checkpoints = true
	switch {
	case cold != nil:
	case saved == nil && lists.Name == "":
		cold = &coldStart{reason: "its state directory is empty"}
	case saved == nil:
		cold = &coldStart{reason: "it did not stop cleanly"}
	case lists.Name == "" && n.cfg.isListed() && !n.cfg.Standalone: // Operators remove the file to reset a member.
		cold = &coldStart{reason: "it has no list file"}
	}
	return lists, saved, cold
}

func (n *Node) checkpointPath() string { return filepath.Join(n.cfg.StateDir, checkpointFile) }

// testCheckpoint writes and removes an empty checkpoint. A problem then shows at the start, and not
// at the stop, when lock holders rely on the checkpoint to keep their leases.
func testCheckpoint(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := writeCheckpoint(path, &checkpoint{})
	_ = os.Remove(path) // If this fails, the next start rejects the empty checkpoint.
	return err
}

// takeCheckpoint reads the checkpoint and removes it, so that no two processes resume from it (R47). It
// returns nil, nil if there is no checkpoint. A checkpoint that cannot be removed is harmless, because
// it becomes too old during this node's startup wait.
func takeCheckpoint(path string) (*checkpoint, *coldStart) {
	fileID := statedir.FileID(path)
	text, err := statedir.Take(path)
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
	case err != nil || saved.Core == nil:
		return nil, &coldStart{"its checkpoint is incomplete or damaged", fmt.Errorf("%s: the disk was full, or the node was killed while it stopped", path)}
	case saved.ClockID != statedir.ClockID():
		return nil, &coldStart{reason: "its checkpoint is from before the last boot, or from another machine"}
	case saved.FileID != fileID || fileID == "":
		return nil, &coldStart{"its checkpoint is a copy, or belongs to another user", fmt.Errorf("%s: never copy a state directory or restore it from a backup", path)}
	}
	return &saved, nil
}

// writeCheckpoint does not sync the file. A checkpoint is useless after a reboot, and a partial one is
// not valid JSON.
func writeCheckpoint(path string, saved *checkpoint) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	saved.Format, saved.ClockID, saved.FileID = checkpointFormat, statedir.ClockID(), statedir.FileID(path)
	return errors.Join(json.NewEncoder(file).Encode(saved), file.Close())
}

// saveState updates the state directory after the loop has ended. The checkpoint may be nil.
func (n *Node) saveState(core *node.Node, saved *checkpoint) {
	if saved != nil {
		n.saveCheckpoint(saved)
	}
	n.relisting <- struct{}{}
	defer func() { <-n.relisting }()
	n.updateListFile(core.PersistentState())
	n.net.saveAddresses()
	// For a standalone node, the list file marks that callers may still rely on its locks. If none
	// does, remove the file, so that the next process needs no startup wait.
	if n.cfg.Standalone && n.cfg.StateDir != "" && (saved == nil || saved.Core.Grants() == 0) && !core.Status(n.now()).Quarantined {
		_ = os.Remove(n.cfg.listPath())
	}
}

func (n *Node) saveCheckpoint(saved *checkpoint) {
	var err error
	_ = os.Remove(n.checkpointPath()) // Somebody may have restored an old checkpoint.
	if grants := saved.Core.Grants(); grants > maxSavedGrants {
		err = fmt.Errorf("this member has granted %d locks, and a checkpoint holds at most %d", grants, maxSavedGrants)
	} else if err = writeCheckpoint(n.checkpointPath(), saved); err != nil {
		err = advice.Add(err)
	}
	if err != nil {
		n.events.emit(Event{
			Kind: EventWarning, Err: err,
			Message: "no clean stop: this node's leases end at their deadlines, and its next start has a startup wait",
		})
	}
}
