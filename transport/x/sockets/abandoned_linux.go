package sockets

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxPeekedBytes limits the input that [PeekAbandoned] returns.
const maxPeekedBytes = 1 << 10

// PeekAbandoned reports whether the peer has closed the connection or shut down its sending side.
// If so, it also returns the beginning of the unread input, which remains unread. It does not
// block, and reports false unless conn implements [syscall.Conn].
func PeekAbandoned(conn net.Conn) (input []byte, abandoned bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return nil, false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, false
	}
	_ = raw.Control(func(fd uintptr) { input, abandoned = peekAbandoned(int(fd)) }) // It fails only after Close.
	return input, abandoned
}

func peekAbandoned(fd int) (input []byte, abandoned bool) {
	hangup := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
	if ready, err := unix.Poll(hangup, 0); err != nil || ready == 0 {
		return nil, false
	}
	input = make([]byte, maxPeekedBytes)
	n, _, err := unix.Recvfrom(fd, input, unix.MSG_PEEK|unix.MSG_DONTWAIT)
	if err != nil {
		return nil, errors.Is(err, unix.ECONNRESET) // The peer has reset the connection without any input.
	}
	return input[:n], true
}
