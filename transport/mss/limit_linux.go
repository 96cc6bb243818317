package mss

import "syscall"

// limit sets the MSS. It ignores an error, because most networks work without the limit.
func limit(fd uintptr) {
	_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, size)
}
