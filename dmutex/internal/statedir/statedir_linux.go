package statedir

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/advice"
)

// Lock creates the directory if necessary, and excludes other nodes from it until unlock is called.
func Lock(path string) (unlock func(), err error) {
	if err := os.MkdirAll(path, 0o750); err != nil {
		return nil, advice.Add(err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, advice.Add(err)
	}
	// Other errors mean that the file system has no locks. That is still safe, because only one
	// process can remove the checkpoint.
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		_ = dir.Close()
		return nil, fmt.Errorf("another node is running with %s: give each node its own directory", path)
	}
	return func() {
		// Closing alone is not enough, because a child that is being started shares the descriptor.
		_ = unix.Flock(int(dir.Fd()), unix.LOCK_UN)
		_ = dir.Close()
	}, nil
}

// ClockID identifies this process's CLOCK_BOOTTIME, or returns an empty string if it cannot. The
// boot ID alone is not enough, because a container in a time namespace shares its host's boot ID.
func ClockID() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	offsets, _ := os.ReadFile("/proc/self/timens_offsets") // Kernels without time namespaces lack it.
	return strings.Join(strings.Fields(string(boot)+string(offsets)), " ")
}

// FileID distinguishes a file from its copies. It returns an empty string if the file belongs to
// another user or has a second hard link. An inode number can be reused, but not with the same
// birth time.
func FileID(path string) string {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil || int(stat.Uid) != os.Geteuid() || stat.Nlink != 1 {
		return ""
	}
	var more unix.Statx_t
	// Not every file system records birth times. The time is then zero.
	_ = unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &more)
	return fmt.Sprintf("%d %d.%09d", stat.Ino, more.Btime.Sec, more.Btime.Nsec)
}
