package transport

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setUnackedTimeout limits how long sent data may remain unacknowledged. It also makes the first
// retransmissions linear instead of exponential. Traffic is light, and a prompt retransmission
// after a short partition can save a lease.
func setUnackedTimeout(c *net.TCPConn, d time.Duration) {
	raw, err := c.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1)
	})
}
