package sockets

import "syscall"

// limitSegments sets the MSS. It ignores an error, because most networks work without the limit.
func limitSegments(fd uintptr) {
	_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, segmentSize)
}

// bindFreely lets an IPv4 or IPv6 socket bind any address. It ignores an error, because the bind
// then fails.
func bindFreely(fd uintptr) {
	_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_FREEBIND, 1)
}
