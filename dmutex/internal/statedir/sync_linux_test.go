package statedir

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// withFailingSyncs calls f on a thread on which each fsync fails with EIO. A change that claims to
// be durable must then fail.
func withFailingSyncs(t *testing.T, f func()) {
	t.Helper()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // Load the number of the system call.
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(syscall.EIO)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	result := make(chan syscall.Errno)
	go func() {
		// The thread ends with this goroutine, and so does the filter.
		runtime.LockOSThread()
		_ = unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) // If this fails, so does the next call.
		_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program)))
		if errno == 0 {
			f()
		}
		result <- errno
	}()
	if errno := <-result; errno != 0 {
		t.Skipf("this test needs seccomp: %v", errno)
	}
}

// The other tests check on a disk in memory that a Store syncs at the right moments.
func TestRealDiskSyncsWhatItCallsDurable(t *testing.T) {
	disk := NewOS(t.TempDir())
	if err := disk.Create("a", 0o600); err != nil {
		t.Fatal(err)
	}
	withFailingSyncs(t, func() {
		for name, err := range map[string]error{"Write": disk.Write("a", 0, []byte("text"), true), "Sync": disk.Sync()} {
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("%s returns %v, want the error of its sync", name, err)
			}
		}
	})
	if text, _ := os.ReadFile(disk.Path("a")); string(text) != "text" {
		t.Error("the file was synced before it was written")
	}
}
