package transport

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/async"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// addressPoll is how often a lateListener checks whether its address has appeared.
const addressPoll = 250 * time.Millisecond

// lateListener listens on an address that this machine does not have yet, such as that of a VPN
// that is still starting. Only one goroutine may call Accept, and Close may be called only once.
type lateListener struct {
	addr     net.Addr
	listen   func(network, address string) (net.Listener, error)
	appeared atomic.Bool
	closed   chan struct{}

	mu     sync.Mutex
	socket net.Listener // nil until the address has appeared, unless the system has reserved it
}

// listenLate reserves the port at once if the system can do that, so that a second process fails
// as it would if the address were present.
func listenLate(addr *net.TCPAddr, cfg *PortConfig) (*lateListener, error) {
	l := &lateListener{addr: addr, listen: cfg.Listen, closed: make(chan struct{})}
	if cfg.Listen != nil {
		return l, nil
	}
	l.listen = sockets.Listen
	socket, err := cfg.Keeper.Wrap(sockets.ListenAhead)("tcp", addr.String())
	switch {
	case err == nil:
		l.socket = socket
		l.addr = socket.Addr()
	case !advice.Is(err, syscall.EADDRNOTAVAIL):
		return nil, err
	}
	return l, nil
}

// Accept waits for the address, and then for a connection.
func (l *lateListener) Accept() (net.Conn, error) {
	for !l.appeared.Load() {
		if async.Wait(addressPoll, l.closed) {
			return nil, net.ErrClosed
		}
		if err := l.poll(); err != nil {
			return nil, err
		}
	}
	return l.socket.Accept()
}

// poll tries to listen, which reveals whether the address has appeared.
func (l *lateListener) poll() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if async.IsClosed(l.closed) {
		return net.ErrClosed
	}
	socket, err := l.listen("tcp", l.addr.String())
	switch {
	case advice.Is(err, syscall.EADDRNOTAVAIL):
		return nil
	case l.socket != nil && advice.Is(err, syscall.EADDRINUSE): // The reservation has the port.
	case err != nil:
		return err
	default:
		l.socket = socket
	}
	l.appeared.Store(true)
	return nil
}

func (l *lateListener) Addr() net.Addr { return l.addr }

func (l *lateListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.closed)
	if l.socket == nil {
		return nil
	}
	return l.socket.Close()
}
