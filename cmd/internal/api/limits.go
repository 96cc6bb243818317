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
	conns    int // All connections.
	holds    int // Callers that keep a connection open while they hold a lock or wait for one.
	watchers int // Streams of snapshots.
}

// limits returns the current limits.
func (s *Server) limits() limits {
	conns := max(1, min(s.cfg.MaxConns(), s.cfg.MaxHolds+maxExtraConns))
	holds := min(s.cfg.MaxHolds, conns-min(maxExtraConns, conns/3))
	return limits{conns: conns, holds: holds, watchers: min(maxListeners, (conns-holds)/4)}
}

// enter admits a caller that holds a lock or waits for one, unless a limit is reached. It reserves
// one slot for each unclaimed lease of the previous agent. A caller that claims a lease was
// admitted before, so only MaxHolds applies to it.
func (s *Server) enter(claiming bool) error {
	limit, reserved := s.limits(), 0
	if !claiming {
		reserved = s.reserved(limit.holds)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var text string
	switch {
	case s.holds+reserved >= s.cfg.MaxHolds:
		text = fmt.Sprintf("the agent has reached its limit of %d callers that hold a lock or wait for one; "+
			"try again later", s.cfg.MaxHolds)
	case !claiming && s.holds-s.detached+reserved >= limit.holds:
		text = fmt.Sprintf("the agent has reached its limit of %d callers with an open connection; "+
			"try again later, or %s for the agent", limit.holds, advice.RaiseFileLimit)
	default:
		s.holds++
		return nil
	}
	s.overloaded.warn(s.cfg.Log, "callers are refused: "+text)
	return &Error{Code: CodeOverloaded, Message: text}
}

// countDetached adds delta to the number of admitted callers that hold a lock without a connection.
func (s *Server) countDetached(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.detached += delta
}

// reserved returns an upper bound on the number of unclaimed leases. Counting them is expensive,
// so reserved counts them again only if the previous bound would cause a refusal.
func (s *Server) reserved(limit int) int {
	s.mu.Lock()
	holds := s.holds
	s.mu.Unlock()
	if bound := int(s.unclaimed.Load()); bound > 0 && holds+bound >= limit {
		s.unclaimed.Store(int64(len(s.cfg.Node.Unclaimed())))
	}
	return int(s.unclaimed.Load())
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
