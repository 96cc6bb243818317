package dmutex

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/advice"
)

// ListFile is the name of the file in [Config].StateDir in which a member keeps its lists.
// A standalone node leaves it as a sign that its locks may be in use.
const ListFile = "lists.json"

// listFile is a [node.Record] on disk. Later versions may add fields.
type listFile struct {
	Name       string            `json:"name"`
	Addr       string            `json:"addr"` // where it goes on listening once it is off the list
	Lists      [][]string        `json:"lists"`
	Addrs      map[string]string `json:"addrs"`
	Quarantine node.Duration     `json:"quarantine_ns"`
}

func (f *listFile) record() node.PersistentState {
	return node.PersistentState{Lists: node.Lists{Names: f.Lists, Addrs: f.Addrs}, Quarantine: f.Quarantine}
}

// misleads reports whether there is a file, and it lacks what r must pass on.
func (f *listFile) misleads(r node.PersistentState) bool {
	isOwn := func(list []string) bool { return slices.Equal(list, r.Lists.Names[0]) }
	return f.Name != "" && (f.Quarantine < r.Quarantine || !slices.ContainsFunc(f.Lists, isOwn))
}

// listPath returns where the list file is; empty: this node has none.
func (c *Config) listPath() string {
	if c.StateDir == "" || c.Client {
		return ""
	}
	return filepath.Join(c.StateDir, ListFile)
}

// errDamaged is the one fault in reading a list file that keeps a node from starting.
var errDamaged = errors.New("damaged")

// readListFile returns what the former process wrote; nothing when there was none.
func (c *Config) readListFile() (listFile, error) {
	var f listFile
	path := c.listPath()
	if path == "" {
		return f, nil
	}
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f, nil
	case err != nil:
		return f, advice.Add(err)
	case json.Unmarshal(text, &f) != nil || !f.record().Valid():
		return listFile{}, fmt.Errorf("dmutex: the list file %s is %w: remove it, and start this node while it reaches the other members", path, errDamaged)
	case f.Name != c.Name:
		return listFile{}, fmt.Errorf("%s belongs to %q, and this node is %q: give each node a folder of its own, "+
			"or remove the file if it was copied here, then restart", path, f.Name, c.Name)
	}
	return f, nil
}

// CheckStateDir returns why a node would leave StateDir alone, as far as reading shows: its list file
// is another node's, or cannot be read. It changes nothing. Start logs the same as a warning.
func (c *Config) CheckStateDir() error {
	_, err := c.readListFile()
	return err
}

// writeListFile does not rewrite an unchanged file, so that a restart needs no room on the disk.
func (c *Config) writeListFile(r node.PersistentState) error {
	path := c.listPath()
	if path == "" || !c.isListed() {
		return nil
	}
	text, err := json.MarshalIndent(listFile{c.Name, c.ownAddr(), r.Lists.Names, r.Lists.Addrs, r.Quarantine}, "", "  ")
	text = append(text, '\n')
	if was, _ := os.ReadFile(path); err == nil && !bytes.Equal(was, text) {
		err = replaceFile(path, text)
	}
	if err != nil {
		return fmt.Errorf("dmutex: cannot write the list file: %w", advice.Add(err))
	}
	return nil
}

// replaceFile leaves the old content or the new one, whenever the power fails.
func replaceFile(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	next, err := os.Create(path + ".next")
	if err != nil {
		return err
	}
	_, err = next.Write(text)
	if err := errors.Join(err, next.Sync(), next.Close()); err != nil {
		return err
	}
	if err := os.Rename(next.Name(), path); err != nil {
		return err
	}
	return syncFolder(filepath.Dir(path))
}

func syncFolder(path string) error {
	if runtime.GOOS == "windows" { // which cannot
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// updateStateFiles removes lists that have ended from the list file and updates the address file,
// until the node stops. It has its own goroutine because the loop must not wait for a disk.
func (n *Node) updateStateFiles() {
	for !within(n.cfg.LeaseTTL/4, n.stopping) {
		n.relisting <- struct{}{}
		var r node.PersistentState
		if n.step(func(core *node.Node, _ node.Instant) { r = core.PersistentState() }) {
			n.updateListFile(r)
			n.saveAddresses()
		}
		<-n.relisting
	}
}

// updateListFile is writeListFile where nobody could take an error.
func (n *Node) updateListFile(r node.PersistentState) {
	if err := n.cfg.writeListFile(r); err != nil {
		n.log.trouble("list file", 0, "the list file is out of date; locks keep working", "the list file is up to date again",
			logrus.Fields{logfield.Error: err.Error()})
	}
}
