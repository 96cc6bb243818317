package server

import (
	"bytes"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
)

// The monitoring listener serves four routes of the API to anyone who can reach it. It has its own
// connections, and each of them carries one request without a body.

const (
	// maxMonitoringConns limits the connections of the monitoring listener.
	maxMonitoringConns = 256
	// metricsAge is how long the monitoring listener reuses a page of metrics.
	metricsAge = time.Second
)

// monitoringConns returns the limit on the connections of the monitoring listener. They use at most
// a quarter of the file descriptors that package sockets keeps in reserve.
func (s *Server) monitoringConns() int { return max(2, min(maxMonitoringConns, s.cfg.MaxConns()/8)) }

// ServeMonitoring serves /metrics, /healthz, /readyz and /leaderz without TLS and without a token.
// It returns nil when the caller closes the listener. Shutdown does not affect it.
func (s *Server) ServeMonitoring(listener net.Listener) error {
	m := &monitoring{server: s, scrapes: make(chan struct{}, s.monitoringConns()/2)}
	server := newLimitedServer(checkOrigin(m, func() bool { return true }), s.monitoringConns, nil, &s.cfg)
	// Otherwise a client could occupy its connection with requests whose responses it never reads.
	server.server.SetKeepAlivesEnabled(false)
	defer func() { _ = server.server.Close() }()
	err := server.Serve(listener)
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// monitoring is the handler of the monitoring listener.
type monitoring struct {
	server *Server
	// scrapes has one element for each request for the metrics. Clients that read the metrics slowly
	// thus leave connections to the health checks.
	scrapes chan struct{}

	mu   sync.Mutex
	page *page // The latest page of metrics, or nil.
}

// ServeHTTP implements [http.Handler].
func (m *monitoring) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.URL.EscapedPath()
	if path != metricsPath && !isProbe(path) {
		writeError(w, withStatus(http.StatusNotFound,
			badRequest("this is the monitoring address, which serves only /metrics, /healthz, /readyz and /leaderz")))
		return
	}
	to, _, err := m.server.findRoute(r)
	switch {
	case err != nil:
		writeError(w, err)
	case r.ContentLength != 0:
		writeError(w, badRequest("this request must have no body"))
	case path == metricsPath:
		m.serveMetrics(w, r)
	default:
		// The role reveals the reason of /readyz. The metrics name the members anyway.
		to.serve(w, auth.Caller{Scope: access.Scope{Role: access.RoleRead}}.Attach(r), "")
	}
}

func (m *monitoring) serveMetrics(w http.ResponseWriter, r *http.Request) {
	select {
	case m.scrapes <- struct{}{}:
		defer func() { <-m.scrapes }()
	default:
		writeError(w, status.CodeOverloaded.Errorf("too many callers are reading the metrics; try again later"))
		return
	}
	p := m.currentPage(r)
	setHeaders(w, p.header.Get("Content-Type"))
	limitWriteTime(w)
	w.WriteHeader(p.code)
	_, _ = w.Write(p.body.Bytes()) // An error means that the client has disconnected.
}

// currentPage returns the metrics. Collecting them briefly blocks the node, so it does that at most
// once in metricsAge, however many requests arrive.
func (m *monitoring) currentPage(r *http.Request) *page {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.page == nil || time.Since(m.page.created) >= metricsAge {
		plain := r.Clone(r.Context())
		clear(plain.Header) // Every client accepts uncompressed text.
		m.page = &page{header: make(http.Header), code: http.StatusOK}
		m.server.metrics(m.page, plain, "")
		m.page.created = time.Now()
	}
	return m.page
}

// page is an [http.ResponseWriter] that stores its response.
type page struct {
	created time.Time
	header  http.Header
	code    int
	body    bytes.Buffer
}

func (p *page) Header() http.Header            { return p.header }
func (p *page) WriteHeader(code int)           { p.code = code }
func (p *page) Write(body []byte) (int, error) { return p.body.Write(body) }
