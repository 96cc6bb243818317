package statedir

import (
	"fmt"
	"strings"
)

// suffixFile holds the suffix of a client's name, and a line that identifies the file itself.
const suffixFile = "suffix"

// Suffix returns the text of [SaveSuffix], or an empty string if the directory may be a copy. That
// includes any directory from before the last boot, because a machine image preserves its files.
func Suffix(disk Disk) string {
	text, _ := Read(disk, suffixFile)
	if suffix, isOriginal := strings.CutSuffix(string(text), identify(disk, suffixFile)); isOriginal {
		return suffix
	}
	return ""
}

// SaveSuffix stores the suffix of a client's name, unless the directory has it already.
func SaveSuffix(disk Disk, suffix string) error {
	if suffix == Suffix(disk) {
		return nil
	}
	return replace(disk, suffixFile, publicPerm, func(draft string) error {
		return disk.Write(draft, 0, []byte(suffix+identify(disk, draft)), true)
	})
}

func identify(disk Disk, name string) string {
	info, _ := disk.Stat(name)
	return fmt.Sprintf("\n%d %d %s\n", info.Inode, info.Birth, ClockID())
}
