package statedir

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The next version computes these values again, and compares them with those in the files. If they
// differ, it takes the directory for a copy, or the checkpoint for one from before a reboot.
func TestIdentitiesNeverChange(t *testing.T) {
	disk := NewOS(t.TempDir())
	unlock, err := disk.Lock()
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, disk.path, 0, unix.STATX_INO|unix.STATX_BTIME, &stat); err != nil {
		t.Skipf("this test needs the system call statx: %v", err)
	}
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	offsets, _ := os.ReadFile("/proc/self/timens_offsets")
	clock := strings.Join(append(strings.Fields(string(boot)), strings.Fields(string(offsets))...), " ")
	want := fmt.Sprintf("\n%d %d %s\n", stat.Ino, time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec)).UnixNano(), clock)
	if got := identify(disk); got != want {
		t.Errorf("the directory is identified as %q, want %q", got, want)
	}
}
