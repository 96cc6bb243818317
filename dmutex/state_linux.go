package dmutex

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/advice"
)

// lockFolder creates a folder if needed, and keeps other nodes out of it until unlock.
func lockFolder(path string) (unlock func(), err error) {
	if err := os.MkdirAll(path, 0o750); err != nil {
		return nil, advice.Add(err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, advice.Add(err)
	}
	// Some file systems have no locks. Even there, only one process can remove the memory file.
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		_ = dir.Close()
		return nil, fmt.Errorf("another node runs with %s: give each node a folder of its own", path)
	}
	return func() {
		_ = unix.Flock(int(dir.Fd()), unix.LOCK_UN) // a child that is being started shares the descriptor
		_ = dir.Close()
	}, nil
}

// clockName tells the clock of [BootNow] from all others; empty: not known. A container may have
// its own clock under the boot id of its host.
func clockName() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	offsets, _ := os.ReadFile("/proc/self/timens_offsets") // without it there are no such clocks
	return strings.Join(strings.Fields(string(boot)+string(offsets)), " ")
}

// fileIdentity tells a file from its copies; empty: it is not this user's, or has a second name. The number of an inode
// may come back, but not with the same time of birth.
func fileIdentity(path string) string {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil || int(stat.Uid) != os.Geteuid() || stat.Nlink != 1 {
		return ""
	}
	var more unix.Statx_t
	_ = unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &more) // not all systems know it
	return fmt.Sprintf("%d %d.%09d", stat.Ino, more.Btime.Sec, more.Btime.Nsec)
}
