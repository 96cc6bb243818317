package advice

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestAdviceDependsOnTheError(t *testing.T) {
	file := func(errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: "/x", Err: errno} }
	socket := func(op string, errno syscall.Errno) error { return &net.OpError{Op: op, Err: errno} }
	for _, test := range []struct {
		err  error
		want string
	}{
		{file(syscall.EMFILE), "ulimit -n"},
		{socket("accept", syscall.EMFILE), "ulimit -n"},
		{&net.DNSError{Err: "dial udp: socket: " + syscall.EMFILE.Error()}, "ulimit -n"},
		{file(syscall.ENFILE), "the whole system"},
		{socket("accept", syscall.ENOMEM), "free some memory"},
		{file(syscall.ENOSPC), "free some space"},
		{file(syscall.EDQUOT), "raise the disk quota"},
		{file(syscall.EROFS), "read-write"},
		{file(syscall.EACCES), "give this user access"},
		{socket("listen", syscall.EACCES), "above 1023"},
		{socket("listen", syscall.EADDRNOTAVAIL), "belongs to this machine"},
		{&fs.PathError{Op: "fork/exec", Err: syscall.EAGAIN}, "ulimit -u"},
		{os.NewSyscallError("clone", syscall.EAGAIN), "ulimit -u"},
		{os.NewSyscallError("timer_create", syscall.EAGAIN), "ulimit -i"},
		{os.NewSyscallError("prctl", syscall.EPERM), "sandbox"},
		{os.NewSyscallError("prctl", syscall.ENOSYS), "sandbox"},
	} {
		got := Add(fmt.Errorf("outer: %w", Add(test.err)))
		if !errors.Is(got, test.err) || strings.Count(got.Error(), test.want) != 1 {
			t.Errorf("got %q, want it to wrap %q and to contain %q once", got, test.err, test.want)
		}
	}
	for _, err := range []error{nil, io.EOF, file(syscall.ENOENT), socket("dial", syscall.EACCES)} {
		if got := For(err); got != "" {
			t.Errorf("%v: got the advice %q, want none", err, got)
		}
	}
}
