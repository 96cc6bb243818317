//go:build unix

package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

func isOwnFolder(path string) bool {
	var stat unix.Stat_t
	return unix.Lstat(path, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFDIR && int(stat.Uid) == os.Geteuid()
}
