package api

import (
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/transport/advice"
	"github.com/treequorum/dmutex/transport/async"
)

const (
	// MaxLeases is the default limit on the callers that hold a lock or wait for one.
	MaxLeases = 10_000
	// maxExtraConns is the number of connections that blocking calls may not use, so that short
	// requests are still answered.
	maxExtraConns = 256
	// idleGrace is how long a connection may wait between requests, or before its first request,
	// while other connections are waiting to be accepted.
	idleGrace = 250 * time.Millisecond
	// minPollTime is how long a call must block to count as a poll.
	minPollTime = 3 * time.Millisecond
	// discardTimeout is how long the server reads the rest of a request that it has refused.
	discardTimeout = 50 * time.Millisecond
	// warnEvery is the shortest time between two warnings about the same limit.
	warnEvery = time.Minute
)

// limits divide the resources of a server. Long requests cannot use all connections, so health
// checks and error responses always get through.
type limits struct {
	leases  int // Callers that hold a lock or wait for one.
	conns   int // All connections.
	blocked int // Connections that are reserved for blocking acquire and watch calls.
}

// limits returns the current limits on leases and connections.
func (s *Server) limits() limits {
	conns := max(1, min(s.cfg.MaxConns(), 2*s.cfg.MaxLeases+maxExtraConns))
	blocked := conns - min(maxExtraConns, conns/3)
	return limits{leases: s.cfg.MaxLeases, conns: conns, blocked: blocked}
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
	failed rareWarning   // Used only by Accept.
	freed  chan struct{} // Signaled when a connection ends.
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

// closeWhenFull disables keep-alive for responses while all connections are in use. Clients that
// reuse their connections quickly are never idle for long, and would otherwise keep others out.
func (l *connLimiter) closeWhenFull(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		open := l.open
		l.mu.Unlock()
		if open >= l.limit() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// track records when a connection opens, becomes idle or active, and closes.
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
		async.Signal(l.freed)
	}
}
