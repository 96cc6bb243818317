package transport

import (
	"net"
	"time"
)

// These values control how quickly the kernel detects a dead connection. An idle connection is
// probed three times after ten seconds. Unacknowledged data closes the connection after
// unackedTimeout. By default TCP would back off until its retransmissions are minutes apart,
// whereas a new connection works as soon as a partition has healed.
const (
	keepAliveIdle     = 10 * time.Second
	keepAliveInterval = 2 * time.Second
	keepAliveCount    = 3
	unackedTimeout    = 5 * time.Second
)

// setSocketOptions disables Nagle's algorithm and enables the detection of dead connections. It
// ignores errors, because a connection without these options still works and is only slower to
// detect failures.
func setSocketOptions(c net.Conn) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	_ = tcp.SetNoDelay(true)
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable:   true,
		Idle:     keepAliveIdle,
		Interval: keepAliveInterval,
		Count:    keepAliveCount,
	})
	setUnackedTimeout(tcp, unackedTimeout)
}
