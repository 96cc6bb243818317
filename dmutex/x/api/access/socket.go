package access

import (
	"errors"
	"net"
	"syscall"
)

// UnknownUID stands for a user whom the kernel does not report.
const UnknownUID = -1

// Conn is a connection that a listener of [ListenSocket] has accepted. The mode of the socket has
// admitted its peer.
type Conn struct {
	net.Conn

	// UID is the effective user ID that the peer had when it connected, or [UnknownUID].
	UID int
}

// CloseWrite is like [net.UnixConn.CloseWrite].
func (c *Conn) CloseWrite() error { return c.Conn.(interface{ CloseWrite() error }).CloseWrite() }

// SyscallConn is like [net.UnixConn.SyscallConn].
func (c *Conn) SyscallConn() (syscall.RawConn, error) {
	if socket, ok := c.Conn.(syscall.Conn); ok {
		return socket.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// DeniedError means that this process may not connect to a socket. A retry cannot succeed.
type DeniedError struct {
	// Message names the socket, and says how to get access to it.
	Message string
}

func (e *DeniedError) Error() string { return e.Message }

// Socket is the listener of [ListenSocket].
type Socket interface {
	net.Listener
	// Restore creates the socket's file again if it was deleted or replaced, as by a cleanup of its
	// directory. After an error, no new caller can connect.
	Restore() error
}
