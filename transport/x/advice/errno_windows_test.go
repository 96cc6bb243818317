package advice

import (
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/windows"
)

func TestAdviceSuitsWindows(t *testing.T) {
	file := func(errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: `C:\x`, Err: errno} }
	socket := func(op string, errno syscall.Errno) error {
		return &net.OpError{Op: op, Err: os.NewSyscallError(op, errno)}
	}
	for _, test := range []struct {
		err       error
		want      string
		temporary bool
	}{
		{socket("listen", windows.WSAEACCES), "excludedportrange", false},
		{socket("dial", windows.WSAEACCES), "firewall", false},
		{socket("listen", windows.WSAEADDRNOTAVAIL), "belongs to this machine", false},
		{socket("dial", windows.WSAENOBUFS), "netstat", true},
		{socket("accept", windows.WSAEMFILE), "netstat", true},
		{file(windows.ERROR_DISK_FULL), "free some space", true},
		{file(windows.ERROR_WRITE_PROTECT), "read-write", true},
		{file(windows.ERROR_CRC), "event log", true},
		{file(windows.ERROR_COMMITMENT_LIMIT), "free some memory", true},
		{file(windows.ERROR_SHARING_VIOLATION), "virus scans", false},
		{file(windows.ERROR_PATH_NOT_FOUND), "is missing", false},
		{os.NewSyscallError("CreateJobObject", windows.ERROR_ACCESS_DENIED), "give this user access", false},
	} {
		if got := For(test.err); !strings.Contains(got, test.want) || IsTemporary(test.err) != test.temporary {
			t.Errorf("%v: got %q and %v, want %q and %v", test.err, got, IsTemporary(test.err), test.want, test.temporary)
		}
	}
}
