//go:build unix

package agent

import (
	"os"

	"golang.org/x/sys/unix"
)

// isOwnDir reports whether path is a directory of this user. It does not follow a symbolic link.
func isOwnDir(path string) bool {
	var stat unix.Stat_t
	return unix.Lstat(path, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFDIR && int(stat.Uid) == os.Geteuid()
}
