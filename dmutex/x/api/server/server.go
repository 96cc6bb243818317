package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/api/ui"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

const (
	headerTimeout = 5 * time.Second // It also limits the time to write a response.
	bodyTimeout   = 5 * time.Second
	idleTimeout   = time.Minute
)

// PagePath is the URL path of the status page.
const PagePath = ui.Path

// These are the other paths outside of /v1.
const (
	healthPath  = "/healthz"
	leaderPath  = "/leaderz"
	metricsPath = "/metrics"
	readyPath   = "/readyz"
	rootPath    = "/"
)

// isProbe reports whether a path is one that load balancers check.
func isProbe(path string) bool { return path == healthPath || path == readyPath || path == leaderPath }

// Config configures a [Server]. Node, Clock and Log are required.
type Config struct {
	// Node acquires the locks, and answers the queries.
	Node proxy.Target
	// Drift is the cluster's dmutex.Config.MaxClockDrift.
	Drift float64
	// Clock reads the clock on which proxy.Lease.Deadline is measured.
	Clock func() time.Duration
	// BootID identifies the current boot of this machine, so that a caller with the same ID is
	// known to read the same Clock. If it is empty, the agent does not monitor the processes of
	// callers.
	BootID string
	// PIDNamespace identifies the PID namespace in which Processes looks up process IDs.
	PIDNamespace uint64
	// Processes reports whether callers and their commands are still running. If it is nil, the server
	// monitors no process.
	Processes Processes
	// IsOwnIP reports whether an IP address belongs to the agent's host. If it is nil, only loopback
	// addresses and the address that a caller has dialed do.
	IsOwnIP func(netip.Addr) bool
	// Log receives the server's log.
	Log logrus.FieldLogger
	// Metrics serves GET /metrics, unless it is nil.
	Metrics http.Handler
	// History returns the agent's last hour, without Node. Quotes are the texts that the work of
	// callers has produced. If History is nil, GET /v1/events fails.
	History func(withQuotes bool) wire.History
	// Tokens lists the API tokens, one of which a request must carry, unless the list is empty.
	Tokens []string
	// Certificate returns the current certificate of the API. If it is nil, the API does not use
	// TLS.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// AnyHost accepts any Host header, because other machines may use their own names for the agent.
	// It applies only while a token is set, because web pages do not have the token.
	AnyHost bool
	// DrainFile keeps the end of a drain for the next agent, with the BootID. It may be empty.
	DrainFile string
	// MaxLeases limits the callers that hold a lock or wait for one. The default is MaxLeases.
	MaxLeases int
	// MaxConns returns the limit on open connections. The default is the API's share of the limit of
	// open files.
	MaxConns func() int
}

// Server is the HTTP API of one node.
type Server struct {
	cfg          Config
	http         limitedServer
	routes       []route
	tokens       *auth.Tokens
	refusals     refusals
	leases       *leaseTable
	unadmitted   *share.Permits // The new requests that the node has not admitted, by prefix.
	pools        *pools
	cache        *inspectionCache
	jobs         jobCopies
	liveness     liveness
	socketIsLost atomic.Bool
	drainMu      sync.Mutex // It orders the writes of Config.DrainFile.

	exitMonitors atomic.Int64 // The number of leases that wait for the exit of a process.

	stop        atomic.Pointer[stopMode] // It is nil until the server begins to stop.
	closing     chan struct{}            // Closed when the server begins to stop.
	nodeStopped atomic.Bool              // Set by FollowNode.
}

// New returns a server that has resumed the leases of the previous agent. Call Serve to accept
// requests.
func New(cfg Config) *Server {
	cfg.MaxLeases = cmp.Or(cfg.MaxLeases, MaxLeases)
	if cfg.MaxConns == nil {
		cfg.MaxConns = sockets.MaxAPI
	}
	s := &Server{cfg: cfg, tokens: &auth.Tokens{Clock: cfg.Clock}, closing: make(chan struct{})}
	s.leases = newLeaseTable(s.limits, cfg.Log, cfg.Node)
	s.unadmitted = share.NewPermits(maxUnadmitted, cfg.Clock)
	s.pools = newPools()
	s.cache = newInspectionCache(cfg.Node)
	s.jobs.byPrefix = make(map[string]*jobCopy)
	s.routes = s.newRoutes()
	s.SetTokens(cfg.Tokens...)
	s.http = newLimitedServer(s.Handler(), func() int { return s.limits().conns }, cfg.Certificate, &s.cfg)
	s.http.limiter.api = s
	s.restoreDrain() // A running job would shorten the drain.
	s.restoreLeases()
	return s
}

// SetTokens changes the API tokens that the server accepts. The leases of a token that is no longer
// listed end unless another token renews them; see package auth.
func (s *Server) SetTokens(tokens ...string) { s.tokens.Set(tokens) }

// RequiresToken reports whether the server has API tokens.
func (s *Server) RequiresToken() bool { return s.tokens.AreRequired() }

// Handler returns the handler of all requests on the server's own listeners. See also
// [Server.ServeMounted].
func (s *Server) Handler() http.Handler {
	anyHost := func() bool { return s.cfg.AnyHost && s.tokens.AreRequired() }
	return checkOrigin(http.HandlerFunc(s.dispatch), anyHost)
}

// limitBody sets a deadline for reading the body of every request. net/http reads whatever a
// handler leaves unread, and has no limit of its own. Handlers of long requests clear the deadline.
func limitBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
		if err == nil || errors.Is(err, http.ErrNotSupported) { // Some tests have no connection.
			next.ServeHTTP(w, r)
		}
	})
}

// Serve accepts requests until the server has stopped, and then returns nil. It closes the
// listener.
func (s *Server) Serve(listener net.Listener) error { return s.http.Serve(listener) }

// ProbeNode checks for /healthz whether the node responds. It blocks until ctx is done.
func (s *Server) ProbeNode(ctx context.Context) { s.liveness.run(ctx, s.cfg.Node.Ready) }

// metrics serves GET /metrics with the same write deadline as other responses.
func (s *Server) metrics(w http.ResponseWriter, r *http.Request, _ string) {
	if s.cfg.Metrics == nil {
		writeError(w, errNoSuchPath())
		return
	}
	setHeaders(w, "text/plain; charset=utf-8")
	limitWriteTime(w)
	s.cfg.Metrics.ServeHTTP(w, r)
}

// health serves GET /healthz. It responds with 503 if the agent must be restarted.
func (s *Server) health(w http.ResponseWriter, _ *http.Request, _ string) {
	switch {
	case s.liveness.hangs():
		writeJSON(w, http.StatusServiceUnavailable, readiness{Status: "the node hangs"})
	case s.socketIsLost.Load():
		writeJSON(w, http.StatusServiceUnavailable, readiness{Status: "the socket is lost"})
	default:
		writeJSON(w, http.StatusOK, readiness{Status: "ok"})
	}
}

// ready serves GET /readyz. It responds with 503 while dmutex.Node.Ready returns an error. The
// reason names members, so only a request with an API token receives it.
func (s *Server) ready(w http.ResponseWriter, r *http.Request, _ string) {
	err := s.cfg.Node.Ready()
	if refusal := s.refusal(); refusal != nil {
		err = refusal
	}
	if err == nil {
		writeJSON(w, http.StatusOK, readiness{Status: "ready"})
		return
	}
	body := readiness{Status: "not ready"}
	if auth.CallerOf(r.Context()).IsCurrent() {
		body.Reason = ErrorOf(err).Message
		body.Problem = ErrorOf(err).Problem
	}
	writeJSON(w, http.StatusServiceUnavailable, body)
}

// readiness is the response to GET /healthz, GET /readyz and GET /leaderz.
type readiness struct {
	Status  string `json:"status"`
	Reason  string `json:"reason,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// writeError responds with an error and closes the connection, because the body may be unread.
func writeError(w http.ResponseWriter, err error) {
	w.Header().Set("Connection", "close")
	// net/http reads the rest of the body before it closes the connection. A caller that keeps its
	// body open must not occupy the connection for long.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(discardTimeout))
	writeJSON(w, statusOf(err), bodyOf(err))
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	setHeaders(w, "application/json")
	limitWriteTime(w)
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // An error means that the client has disconnected.
}

func setHeaders(w http.ResponseWriter, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
}

// logWriter forwards the log of net/http.
type logWriter struct{ log logrus.FieldLogger }

func (l logWriter) Write(p []byte) (int, error) {
	l.log.Debug("http: " + strings.TrimSpace(string(p)))
	return len(p), nil
}

// ttl returns the lease TTL of the members, which can change at a client.
func (s *Server) ttl() time.Duration { return s.cfg.Node.LeaseTTL() }

// pace returns the time from which the server derives the timeouts that no promise depends on.
func (s *Server) pace() time.Duration { return proxy.Pace(s.ttl()) }

// limitWriteTime keeps a caller that does not read the response from blocking its handler.
func limitWriteTime(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(headerTimeout))
}
