package statedir

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// suffixFile holds the suffix of a client's name, and a line that identifies the directory.
const suffixFile = "suffix"

// Suffix returns the text of [Store.SaveSuffix], or an empty string if the directory may be a copy.
// That includes any directory from before the last boot, because a machine image preserves its
// files.
func Suffix(disk Disk) string {
	text, _ := Read(disk, suffixFile)
	if suffix, isOriginal := strings.CutSuffix(string(text), identify(disk)); isOriginal {
		return suffix
	}
	return ""
}

// SaveSuffix stores the suffix of a client's name, unless the directory has it already.
func (s *Store) SaveSuffix() error {
	suffix := strings.TrimPrefix(s.name, explain.Host(s.name))
	if suffix == "" || suffix == Suffix(s.Disk) {
		return nil
	}
	return writeError(Replace(s.Disk, suffixFile, []byte(suffix+identify(s.Disk))))
}

func identify(disk Disk) string {
	info, _ := disk.Stat(".")
	return fmt.Sprintf("\n%d %d %s\n", info.Inode, info.Birth, ClockID())
}
