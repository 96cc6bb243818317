package dmutex

import (
	"testing"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/node/lab/pins"
)

// oneFile is a disk on which all files have the same identity.
type oneFile struct{ statedir.Disk }

func (oneFile) Stat(string) (statedir.FileInfo, error) {
	return statedir.FileInfo{Inode: 12, Birth: 34, Private: true}, nil
}

func TestFormatsArePinned(t *testing.T) {
	pins.Check(t, pins.Set{
		"ID of a checkpoint":        checkpointID(oneFile{}, checkpointFile),
		"suffix of a client's name": explain.Suffix(0xfedc0a9876543210),
	})
}
