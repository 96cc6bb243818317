package durable

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/windows"
)

// flush opens the directory again, because Windows flushes only a handle with write access. Unlike
// MOVEFILE_WRITE_THROUGH, a flush also covers new files, removals, and the renames of a process
// that has crashed.
func flush(dir *os.File) error {
	defer runtime.KeepAlive(dir)
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	const options = windows.FILE_DIRECTORY_FILE | windows.FILE_SYNCHRONOUS_IO_NONALERT
	itself := windows.OBJECT_ATTRIBUTES{
		RootDirectory: windows.Handle(dir.Fd()),
		ObjectName:    new(windows.NTUnicodeString),
	}
	itself.Length = uint32(unsafe.Sizeof(itself))
	var handle windows.Handle
	err := windows.NtCreateFile(&handle, windows.FILE_WRITE_DATA|windows.SYNCHRONIZE, &itself,
		new(windows.IO_STATUS_BLOCK), nil, 0, share, windows.FILE_OPEN, options, 0, 0)
	if status, ok := errors.AsType[windows.NTStatus](err); ok {
		return &fs.PathError{Op: "sync", Path: dir.Name(), Err: status.Errno()}
	}
	writable := os.NewFile(uintptr(handle), dir.Name())
	return errors.Join(writable.Sync(), writable.Close())
}
