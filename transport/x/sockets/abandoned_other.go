//go:build !linux

package sockets

import "net"

// PeekAbandoned reports false. It can detect that a peer has left only on Linux.
func PeekAbandoned(net.Conn) (input []byte, abandoned bool) { return nil, false }
