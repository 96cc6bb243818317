package api

import (
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/transport/advice"
)

const (
	// idleGrace is how long a connection may wait between requests, or before its first request,
	// while other connections are waiting to be accepted.
	idleGrace = 250 * time.Millisecond
	// drainTimeout is how long the server reads the rest of a request that it has refused.
	drainTimeout = 50 * time.Millisecond
	// warnEvery is the shortest time between two warnings about the same limit.
	warnEvery = time.Minute
)

// limits divide the connections of a server. Long requests cannot use all connections, so that
// probes and refusals are always answered.
type limits struct {
	conns    int  // All connections.
	holds    int  // Callers that hold a lock or wait for one.
	watchers int  // Streams of snapshots.
	byFiles  bool // The limit of open files has lowered holds.
}

// limits returns the current limits.
func (s *Server) limits() limits {
	conns := max(1, min(s.cfg.MaxConns(), s.cfg.MaxHolds+maxExtraConns))
	holds := min(s.cfg.MaxHolds, conns-min(maxExtraConns, conns/3))
	return limits{conns: conns, holds: holds, watchers: min(maxListeners, (conns-holds)/4), byFiles: holds < s.cfg.MaxHolds}
}

// enter counts a caller that holds a lock or waits for one, unless there are too many. It keeps a
// place free for each lease of the previous agent, which only a caller with claims may take.
func (s *Server) enter(claims bool) error {
	limit, reserved := s.limits(), 0
	if !claims && s.unclaimed.Load() {
		reserved = len(s.cfg.Node.Unclaimed())
		s.unclaimed.Store(reserved > 0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holds+reserved < limit.holds {
		s.holds++
		return nil
	}
	text := fmt.Sprintf("the agent has reached its limit of %d callers that hold a lock or wait for one; try again later", limit.holds)
	if limit.byFiles {
		text += ", or " + advice.RaiseFileLimit + " for the agent"
	}
	s.overloaded.warn(s.cfg.Log, "callers are refused: "+text)
	return &Error{Code: CodeOverloaded, Message: text}
}

func (s *Server) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds--
}

// rareWarning logs a warning at most once in warnEvery. It is not safe for concurrent use.
type rareWarning struct{ last time.Time }

func (w *rareWarning) warn(log logrus.FieldLogger, text string) {
	if time.Since(w.last) >= warnEvery {
		w.last = time.Now()
		log.Warn(text)
	}
}

// connLimiter is a listener that limits the connections of an [http.Server]. At the limit, it ends
// idle connections, and new connections wait in the backlog of the socket. The wait is short,
// because [limits] leaves some connections to requests that have a timeout.
type connLimiter struct {
	net.Listener

	limit  func() int
	log    logrus.FieldLogger
	failed rareWarning   // Only Accept uses it.
	freed  chan struct{} // It receives a value when a connection ends.
	closed chan struct{}
	once   sync.Once

	mu   sync.Mutex
	open int
	idle map[net.Conn]time.Time // The time since which each connection has waited for a request.
}

// newConnLimiter wraps a listener. The server must use the method track as its ConnState.
func newConnLimiter(listener net.Listener, limit func() int, log logrus.FieldLogger) *connLimiter {
	return &connLimiter{
		Listener: listener, limit: limit, log: log,
		freed: make(chan struct{}, 1), closed: make(chan struct{}), idle: make(map[net.Conn]time.Time),
	}
}

// Accept returns the next connection as soon as there is room for it.
func (l *connLimiter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		if advice.For(err) != "" {
			l.failed.warn(l.log, "the API cannot accept connections: "+advice.Add(err).Error())
		}
		return nil, err
	}
	for !l.makeRoom() {
		select {
		case <-l.freed:
		case <-time.After(idleGrace / 10):
		case <-l.closed:
			_ = conn.Close()
			return nil, net.ErrClosed
		}
	}
	return conn, nil
}

// Close closes the listener and ends a blocked Accept.
func (l *connLimiter) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// makeRoom reports whether there is room for another connection. If there is none, it ends the
// connections that have been idle for idleGrace.
func (l *connLimiter) makeRoom() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open < l.limit() {
		return true
	}
	for conn, since := range l.idle {
		if time.Since(since) >= idleGrace {
			_ = conn.SetReadDeadline(time.Now()) // The server closes the connection when its read fails.
		}
	}
	return false
}

// track follows the state of a connection.
func (l *connLimiter) track(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.idle, conn)
	switch state {
	case http.StateNew:
		l.open++
		l.idle[conn] = time.Now()
	case http.StateIdle:
		l.idle[conn] = time.Now()
	case http.StateActive:
	case http.StateClosed, http.StateHijacked:
		l.open--
		select {
		case l.freed <- struct{}{}:
		default:
		}
	}
}
