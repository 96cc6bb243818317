package server

import (
	"net"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/async"
)

// The pause between two attempts to open a port that is taken doubles from the first value to the
// second.
const (
	firstPortPause = 250 * time.Millisecond
	maxPortPause   = 4 * time.Second
)

// socketCheckInterval is the time between two checks that the socket's file exists.
const socketCheckInterval = time.Second

// Listeners are the open endpoints of an API.
type Listeners struct {
	// Socket is nil if the API has no socket.
	Socket access.Socket
	// Port is nil if the API has no port, or if another process has taken the port.
	Port net.Listener

	endpoints  access.Endpoints
	listenPort func() (net.Listener, error)
}

// Listen opens the endpoints of an API, and calls listenPort to open the port. Beside a socket, a
// port that is taken is no error, because any user of the machine can take a port. The caller must
// pass the result to [Server.ServeAll], or close it.
func Listen(e access.Endpoints, listenPort func() (net.Listener, error)) (_ *Listeners, err error) {
	l := &Listeners{endpoints: e, listenPort: listenPort}
	if e.Socket != "" {
		if l.Socket, err = access.ListenSocket(e.Socket); err != nil {
			return nil, advice.Add(err)
		}
	}
	if e.Port == "" {
		return l, nil
	}
	switch port, err := listenPort(); {
	case err == nil:
		l.Port = port
	case l.Socket == nil, !advice.Is(err, syscall.EADDRINUSE):
		l.Close()
		return nil, err
	}
	return l, nil
}

// Close closes the listeners.
func (l *Listeners) Close() {
	for _, listener := range []net.Listener{l.Socket, l.Port} {
		if listener != nil {
			_ = listener.Close() // Nothing is left to do about an error.
		}
	}
}

// ServeAll is like [Server.Serve] for all endpoints of the API, and returns when one of them fails.
// It opens a port that was taken as soon as that is free. If there is a socket and no API token,
// the port only shows the status.
func (s *Server) ServeAll(l *Listeners) error {
	defer l.Close()
	if l.Socket == nil {
		return s.Serve(l.Port)
	}
	s.tokens.HasSocket.Store(true)
	returned := make(chan struct{})
	defer close(returned)
	results := make(chan error, 2)
	go func() { results <- s.Serve(l.Socket) }()
	go s.keepSocket(l.Socket, returned)
	if l.endpoints.Port != "" {
		go func() {
			if port := s.awaitPort(l, returned); port != nil {
				results <- s.Serve(port)
			}
		}()
	}
	return <-results
}

// keepSocket restores the socket's file until canceled is closed. The agent is unhealthy while that
// fails, because systemd or a container runtime creates the directory anew at a restart.
func (s *Server) keepSocket(socket access.Socket, canceled <-chan struct{}) {
	for !async.Wait(socketCheckInterval, canceled) {
		err := socket.Restore()
		switch wasLost := s.socketIsLost.Swap(err != nil); {
		case err != nil:
			s.cfg.Node.Report(problem.SocketLost, err.Error())
		case wasLost:
			s.cfg.Node.Resolve(problem.SocketLost)
		}
	}
}

// awaitPort returns the listener of the port, or nil if canceled is closed before the port is free.
func (s *Server) awaitPort(l *Listeners, canceled <-chan struct{}) net.Listener {
	if l.Port != nil {
		return l.Port
	}
	s.cfg.Node.Report(problem.PortTaken, l.endpoints.Port)
	for pause := firstPortPause; !async.Wait(pause, canceled); pause = min(2*pause, maxPortPause) {
		if port, err := l.listenPort(); err == nil {
			s.cfg.Node.Resolve(problem.PortTaken)
			return port
		}
	}
	return nil
}
