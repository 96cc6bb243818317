// Package advice prepares errors for the operators who read them. Above all, it adds to an error of
// the operating system what an operator can do about it. The advice depends only on the error, so
// callers do not guess at the cause.
package advice

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
)

// RaiseFileLimit is the advice for a process that has too few file descriptors.
const RaiseFileLimit = "raise the limit of open files (ulimit -n, or LimitNOFILE for systemd)"

// advisedError is an error with its advice.
type advisedError struct {
	error

	advice string
}

// Error omits the period with which Windows ends its messages.
func (e *advisedError) Error() string {
	return strings.TrimSuffix(e.error.Error(), ".") + ": " + e.advice
}

func (e *advisedError) Unwrap() error { return e.error }

// Add appends the advice for err to its message. It returns err unchanged if there is no advice,
// or if err already contains advice.
func Add(err error) error {
	if _, advised := errors.AsType[*advisedError](err); advised {
		return err
	}
	if text := For(err); text != "" {
		return &advisedError{err, text}
	}
	return err
}

// For returns the advice for err, or the empty string if there is none.
func For(err error) string {
	if text := forSystem(err); text != "" {
		return text
	}
	switch {
	case Is(err, syscall.EMFILE):
		return RaiseFileLimit
	case Is(err, syscall.ENFILE):
		return "the whole system has too many open files: stop the process that uses them, or raise the system's limit"
	case Is(err, syscall.ENOMEM, syscall.ENOBUFS):
		return "free some memory, or raise the memory limit of this process"
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok && path.Op == "fork/exec" {
		return forExec(err)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return forSocket(op)
	}
	if call, ok := errors.AsType[*os.SyscallError](err); ok {
		return cmp.Or(forCall(call), forFile(err))
	}
	return forFile(err)
}

// Is reports whether err was caused by one of the error numbers, or by its equivalent on Windows.
// Use it in place of [errors.Is], which never finds those equivalents.
func Is(err error, errnos ...syscall.Errno) bool {
	causedBy := func(errno syscall.Errno) bool { return is(err, errno) }
	return slices.ContainsFunc(errnos, func(errno syscall.Errno) bool {
		return causedBy(errno) || slices.ContainsFunc(equivalents(errno), causedBy)
	})
}

// is reports whether err was caused by errno. A [net.DNSError] keeps only the text of its cause.
func is(err error, errno syscall.Errno) bool {
	if errors.Is(err, errno) {
		return true
	}
	lookup, ok := errors.AsType[*net.DNSError](err)
	return ok && strings.HasSuffix(lookup.Err, errno.Error())
}

func forExec(err error) string {
	if Is(err, syscall.EAGAIN) {
		return "raise the limit of processes (ulimit -u, pids.max of the cgroup, or TasksMax for systemd)"
	}
	return ""
}

func forCall(err *os.SyscallError) string {
	switch {
	case err.Syscall == "clone" && Is(err, syscall.EAGAIN):
		return forExec(err)
	case err.Syscall == "timer_create" && Is(err, syscall.EAGAIN):
		return "raise the limit of pending signals (ulimit -i, or LimitSIGPENDING for systemd)"
	case errors.Is(err, fs.ErrPermission), Is(err, syscall.ENOSYS):
		return "allow this system call in the sandbox (seccomp, or SystemCallFilter for systemd)"
	}
	return ""
}

func forSocket(err *net.OpError) string {
	switch listens := err.Op == "listen"; {
	case listens && Is(err, syscall.EACCES):
		return "choose a port above 1023, or allow this user to listen on this port"
	case listens && Is(err, syscall.EADDRNOTAVAIL):
		return "choose an address that belongs to this machine"
	}
	return ""
}

func forFile(err error) string {
	switch {
	case Is(err, syscall.ENOSPC):
		return "free some space or inodes on that file system"
	case Is(err, syscall.EDQUOT):
		return "raise the disk quota of this user, or remove some of the user's files"
	case Is(err, syscall.EFBIG):
		return "raise the limit of the file size (ulimit -f)"
	case Is(err, syscall.EROFS):
		return "mount that file system read-write, or choose a directory on another one"
	case Is(err, syscall.EIO):
		return "check the disk and the kernel log"
	case Is(err, syscall.ENOTDIR):
		return "a part of that path is a file: remove the file, or choose another path"
	}
	if _, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, fs.ErrPermission) {
		return "give this user access to that path and to the directories above it"
	}
	return ""
}

// IsTemporary reports whether err is a failure or a shortage of the machine, which can end without
// a change of the settings.
func IsTemporary(err error) bool {
	return Is(err, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EROFS,
		syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS)
}
