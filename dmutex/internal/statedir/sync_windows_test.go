package statedir

import (
	"errors"
	"testing"

	"golang.org/x/sys/windows"
)

// The other tests check on a disk in memory that a Store syncs at the right moments. Under Wine,
// .ci/long also checks that this test makes the host sync the directory after the rename.
func TestRealDiskSyncsWhatItCallsDurable(t *testing.T) {
	disk := NewOS(t.TempDir())
	if err := Replace(disk, StateFile, []byte("text")); err != nil {
		t.Fatal(err)
	}
	// A flush needs write access to the directory, which this handle denies.
	handle, err := windows.CreateFile(windows.StringToUTF16Ptr(disk.Path("")), windows.GENERIC_READ,
		windows.FILE_SHARE_READ, nil, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer windows.CloseHandle(handle)
	if err := disk.Sync(); !errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		t.Errorf("Sync returns %v, want the error of its flush", err)
	}
}
