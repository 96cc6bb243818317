package sockets

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
)

// segmentSize leaves room for the headers within 1,280 bytes, the smallest MTU that IPv6 allows.
const segmentSize = 1200

// Dial is like [net.Dialer.DialContext].
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Control: control}
	return dialer.DialContext(ctx, network, address)
}

// ListenFunc is the type of [Listen].
type ListenFunc = func(network, address string) (net.Listener, error)

// Keeper wraps a ListenFunc, to keep its ports open for the next process.
type Keeper func(ListenFunc) ListenFunc

// Wrap calls k, or returns listen if k is nil.
func (k Keeper) Wrap(listen ListenFunc) ListenFunc {
	if k == nil {
		return listen
	}
	return k(listen)
}

// Listen is like [net.Listen].
func Listen(network, address string) (net.Listener, error) { return listen(network, address, control) }

// ListenAhead is like [Listen], but on Linux it accepts an IP address that this machine does not
// have. The port is then taken, and connections arrive once the address has appeared.
func ListenAhead(network, address string) (net.Listener, error) {
	return listen(network, address, func(network, address string, socket syscall.RawConn) error {
		return errors.Join(socket.Control(bindFreely), control(network, address, socket))
	})
}

func listen(network, address string, control func(string, string, syscall.RawConn) error) (net.Listener, error) {
	config := net.ListenConfig{Control: control}
	config.SetMultipathTCP(false) // Most kernels do not support the limit for Multipath TCP.
	return config.Listen(context.Background(), network, address)
}

// control limits the segments of a socket, unless its address is a loopback address.
func control(_, address string, socket syscall.RawConn) error {
	if parsed, err := netip.ParseAddrPort(address); err == nil && parsed.Addr().IsLoopback() {
		return nil
	}
	return socket.Control(limitSegments)
}
