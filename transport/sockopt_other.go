//go:build !linux

package transport

import (
	"net"
	"time"
)

// setUnackedTimeout does nothing on systems without such an option. The write deadline and
// keep-alive still detect a dead peer, but later.
func setUnackedTimeout(*net.TCPConn, time.Duration) {}
