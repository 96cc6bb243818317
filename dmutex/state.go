package dmutex

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/advice"
)

// MemoryFile is the name of the file in [Config].StateDir that Close writes, and the next Start removes.
const MemoryFile = "memory.json"

const (
	memoryFormat   = 1      // rises only when older versions must not use the file
	maxSavedGrants = 10_000 // more would make a restart slow
)

// memoryFile is what a clean stop leaves. Later versions may add fields.
type memoryFile struct {
	Format   int              `json:"format"`
	Clock    string           `json:"clock"` // the one that its times refer to
	File     string           `json:"file"`  // tells it from a copy
	Node     *node.Checkpoint `json:"node"`
	LastCall node.CallID      `json:"last_call"`
	Calls    []savedCall      `json:"calls"`
	Marks    []*marker        `json:"marks"`
}

// startError says why a start is not clean.
type startError struct {
	why   string // short: other nodes show it
	fault error  // what somebody has to mend, and how; nil: nothing is wrong
}

// Error returns the short form.
func (e *startError) Error() string { return e.why }

// startLoop makes the core and its loop: from what the former process left, if that can be used.
// A node that cannot use its state folder starts as if it had none.
func (n *Node) startLoop() (*loop, error) {
	former, left, unclean := n.openState()
	cfg, err := n.coreConfig(former)
	if err != nil {
		return nil, err
	}
	var core *node.Node
	if unclean == nil {
		cfg.StartMode = CleanStart
		if core, err = node.Resume(cfg, left.Node, n.now(), cfg.Incarnation.Start); err != nil {
			unclean = &startError{why: err.Error()}
		}
	}
	if unclean != nil {
		if cfg.Standalone && unclean.fault != nil { // it cannot know whether callers of a former process live
			cfg.PersistentState.Quarantine = max(cfg.PersistentState.Quarantine, node.Duration(n.cfg.quarantine()))
		}
		cfg.StartMode, n.restart.Why = unclean.why, unclean.why
		if core, err = node.New(cfg, n.now(), cfg.Incarnation.Start); err != nil {
			return nil, err
		}
	}
	// A list file without the new peers or T would mislead the next process, which is worse than none (R42, R45).
	if err := n.cfg.writeListFile(core.PersistentState()); err != nil && former.misleads(core.PersistentState()) {
		return nil, err
	}
	n.restart.Clean = unclean == nil
	n.logStart(unclean)
	return newLoop(n, core, left), nil
}

func (n *Node) logStart(unclean *startError) {
	switch {
	case unclean == nil:
		n.log.line(logrus.InfoLevel, "clean start: this node resumes where it left off", logrus.Fields{})
	case unclean.fault != nil:
		n.log.line(logrus.WarnLevel, "no clean start: "+unclean.why, logrus.Fields{logfield.Error: unclean.fault.Error()})
	case n.cfg.StateDir != "" && !n.cfg.Standalone:
		n.log.line(logrus.InfoLevel, "no clean start: "+unclean.why, logrus.Fields{})
	}
}

// openState locks the state folder and returns what the former process left there. A node leaves a folder
// alone that is not its own.
func (n *Node) openState() (listFile, *memoryFile, *startError) {
	dir := n.cfg.StateDir
	if dir == "" {
		return listFile{}, nil, &startError{why: "it has no state folder"}
	}
	former, err := n.cfg.readListFile()
	if err == nil {
		n.unlockState, err = lockFolder(dir)
	}
	if err != nil {
		n.cfg.StateDir = ""
		return former, nil, &startError{"it cannot use its state folder", err}
	}
	if clockName() == "" {
		return former, nil, &startError{why: "clean restarts need Linux, with /proc"}
	}
	left, unclean := takeMemory(n.memoryPath())
	if unclean != nil || left == nil {
		if err := tryWriting(n.memoryPath()); err != nil {
			return former, nil, &startError{"it cannot write to its state folder", advice.Add(err)}
		}
	}
	n.restart.Suspends = true
	switch {
	case unclean != nil:
	case left == nil && former.Name == "":
		unclean = &startError{why: "its state folder is empty"}
	case left == nil:
		unclean = &startError{why: "it did not stop cleanly"}
	case former.Name == "" && n.cfg.isListed() && !n.cfg.Standalone: // that is how operators have it forget its lists
		unclean = &startError{why: "it has no list file"}
	}
	return former, left, unclean
}

func (n *Node) memoryPath() string { return filepath.Join(n.cfg.StateDir, MemoryFile) }

// tryWriting finds at the start what would fail at the stop, when callers count on it.
func tryWriting(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := writeMemory(path, &memoryFile{})
	_ = os.Remove(path) // else the next start finds it of no use
	return err
}

// takeMemory reads the file and removes it, so that no two processes go on from it (R47). It returns
// nothing when there is none. One that cannot be removed does no harm: it is too old before this node grants.
func takeMemory(path string) (*memoryFile, *startError) {
	identity := fileIdentity(path)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err := errors.Join(err, os.Remove(path), syncFolder(filepath.Dir(path))); err != nil {
		return nil, &startError{"it cannot read and remove its memory file", advice.Add(err)}
	}
	var f memoryFile
	switch err := json.Unmarshal(text, &f); {
	case f.Format > memoryFormat:
		return nil, &startError{why: "its memory file is from a later version"}
	case err != nil || f.Node == nil:
		return nil, &startError{"its memory file is incomplete or damaged", fmt.Errorf("%s: the disk was full, or the node was killed while it stopped", path)}
	case f.Clock != clockName():
		return nil, &startError{why: "its memory is from before the last boot, or from another machine"}
	case f.File != identity || identity == "":
		return nil, &startError{"its memory file is a copy, or another user's", fmt.Errorf("%s: never copy a state folder, or restore it from a backup", path)}
	}
	return &f, nil
}

// writeMemory does not wait for the disk: the file is of no use after a reboot, and a partial one is not valid JSON.
func writeMemory(path string, f *memoryFile) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	f.Format, f.Clock, f.File = memoryFormat, clockName(), fileIdentity(path)
	return errors.Join(json.NewEncoder(file).Encode(f), file.Close())
}

// leaveState writes what a node that has stopped leaves for its next process; left is nil unless it suspended.
func (n *Node) leaveState(core *node.Node, left *memoryFile) {
	if left != nil {
		n.leaveMemory(left)
	}
	n.relisting <- struct{}{}
	defer func() { <-n.relisting }()
	n.updateListFile(core.PersistentState())
	n.saveAddresses()
	// The list file of a standalone node is the mark that somebody may still rely on its locks.
	if n.cfg.Standalone && n.cfg.StateDir != "" && (left == nil || left.Node.Grants() == 0) && !core.Status(n.now()).Quarantined {
		_ = os.Remove(n.cfg.listPath()) // else the next process waits without need
	}
}

func (n *Node) leaveMemory(left *memoryFile) {
	var err error
	_ = os.Remove(n.memoryPath()) // somebody may have put one back
	if grants := left.Node.Grants(); grants > maxSavedGrants {
		err = fmt.Errorf("it has granted %d locks, and saves %d at most", grants, maxSavedGrants)
	} else if err = writeMemory(n.memoryPath(), left); err != nil {
		err = advice.Add(err)
	}
	if err != nil {
		n.log.line(logrus.WarnLevel, "no clean stop: this node's locks end at their deadlines, and it starts with a quarantine",
			logrus.Fields{logfield.Error: err.Error()})
	}
}
