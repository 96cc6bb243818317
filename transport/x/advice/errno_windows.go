package advice

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/windows"
)

// equivalents returns the errors that Windows reports in place of an error number of POSIX. Package
// syscall defines those numbers on Windows too, but no system call returns them.
func equivalents(errno syscall.Errno) []syscall.Errno {
	return map[syscall.Errno][]syscall.Errno{
		syscall.EACCES:        {windows.WSAEACCES, windows.ERROR_ACCESS_DENIED},
		syscall.EADDRINUSE:    {windows.WSAEADDRINUSE, windows.ERROR_ADDRESS_ALREADY_ASSOCIATED},
		syscall.EADDRNOTAVAIL: {windows.WSAEADDRNOTAVAIL},
		syscall.ECONNREFUSED:  {windows.WSAECONNREFUSED, windows.ERROR_CONNECTION_REFUSED},
		syscall.ECONNRESET:    {windows.WSAECONNRESET, windows.ERROR_NETNAME_DELETED},
		syscall.EDQUOT:        {windows.ERROR_DISK_QUOTA_EXCEEDED},
		syscall.EFBIG:         {windows.ERROR_FILE_TOO_LARGE},
		syscall.EHOSTUNREACH:  {windows.WSAEHOSTUNREACH, windows.ERROR_HOST_UNREACHABLE},
		syscall.EINVAL:        {windows.ERROR_INVALID_FUNCTION, windows.ERROR_INVALID_PARAMETER},
		syscall.EIO:           {windows.ERROR_IO_DEVICE, windows.ERROR_CRC},
		syscall.EMFILE:        {windows.WSAEMFILE, windows.ERROR_TOO_MANY_OPEN_FILES},
		syscall.ENETUNREACH:   {windows.WSAENETUNREACH, windows.ERROR_NETWORK_UNREACHABLE},
		syscall.ENOBUFS:       {windows.WSAENOBUFS, windows.ERROR_NO_SYSTEM_RESOURCES},
		syscall.ENOMEM: {
			windows.ERROR_NOT_ENOUGH_MEMORY, windows.ERROR_OUTOFMEMORY, windows.ERROR_COMMITMENT_LIMIT,
		},
		syscall.ENOSPC: {windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL},
		syscall.EPERM:  {windows.WSAEACCES}, // A firewall has refused to connect.
		syscall.EPIPE:  {windows.WSAECONNABORTED, windows.WSAESHUTDOWN, windows.ERROR_BROKEN_PIPE},
		syscall.EROFS:  {windows.ERROR_WRITE_PROTECT},
	}[errno]
}

// forSystem returns the advice for an error whose remedy is different on Windows.
func forSystem(err error) string {
	op, ok := errors.AsType[*net.OpError](err)
	listens := ok && op.Op == "listen"
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case windows.WSAEACCES:
		if listens {
			return `choose a port that is not in use or reserved ` +
				`(see "netsh interface ipv4 show excludedportrange tcp")`
		}
		return "allow this program in the firewall"
	case windows.WSAENOBUFS, windows.WSAEMFILE:
		return `this machine has run out of ports or sockets: stop the program that uses them (see "netstat -ano")`
	case windows.ERROR_TOO_MANY_OPEN_FILES:
		return "stop a program that has many open files"
	case windows.ERROR_SHARING_VIOLATION, windows.ERROR_LOCK_VIOLATION:
		return "close the program that uses that file, or exclude its directory from virus scans and backups"
	case windows.ERROR_ACCESS_DENIED:
		return "give this user access"
	case windows.ERROR_PATH_NOT_FOUND: // This is also syscall.ENOTDIR.
		return "a part of that path is a file or is missing: check the path"
	case windows.ERROR_FILE_TOO_LARGE:
		return "choose a directory on NTFS"
	case windows.ERROR_IO_DEVICE, windows.ERROR_CRC:
		return "check the disk and the system's event log"
	default:
		return ""
	}
}
