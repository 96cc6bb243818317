package access

import "golang.org/x/sys/unix"

// SystemDir is the directory of the socket of the machine's agent. Only root can create it.
const SystemDir = "/run/dmutex"

// peerUID returns the user who has connected to a Unix socket.
func peerUID(fd int) int {
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return UnknownUID
	}
	return int(peer.Uid)
}
