package dmutex

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/advice"
	"github.com/treequorum/dmutex/transport/async"
)

// ListFile is the name of the file in [Config].StateDir in which a member keeps its lists.
// A standalone node leaves it as a sign that its locks may be in use.
const ListFile = "lists.json"

// listFile is a [node.PersistentState] on disk. Later versions may add fields.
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
		return listFile{}, fmt.Errorf("%s belongs to %q, and this node is %q: give each node its own directory, "+
			"or remove the file if it was copied here, then restart", path, f.Name, c.Name)
	}
	return f, nil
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
		err = statedir.Replace(path, text)
	}
	if err != nil {
		return fmt.Errorf("dmutex: cannot write the list file: %w", advice.Add(err))
	}
	return nil
}

// updateStateFiles removes lists that have ended from the list file and updates the address file,
// until the node stops. It has its own goroutine because the loop must not wait for a disk.
func (n *Node) updateStateFiles() {
	for !async.Wait(n.cfg.LeaseTTL/4, n.stopped) {
		n.relisting <- struct{}{}
		var r node.PersistentState
		if n.step(func(l *loop) { r = l.core.PersistentState() }) {
			n.updateListFile(r)
			n.net.saveAddresses()
		}
		<-n.relisting
	}
}

// updateListFile is writeListFile where nobody could take an error.
func (n *Node) updateListFile(r node.PersistentState) {
	if err := n.cfg.writeListFile(r); err != nil {
		n.monitor.observe("list file", 0, Event{Message: "the list file is out of date; locks keep working", Err: err}, "the list file is up to date again")
	}
}
