package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/ui"
	"github.com/treequorum/dmutex/transport/fdlimit"
)

// How long a client may take for what it sends at once.
const (
	headerTimeout = 5 * time.Second
	helloTimeout  = 5 * time.Second
	idleTimeout   = time.Minute
)

// ServerConfig says what a server serves. All fields down to Log but
// MaxHolds must be set.
type ServerConfig struct {
	Node      Node
	TTL       time.Duration        // T, the length of a lease
	Drift     float64              // how far the rate of a clock may be off, see dmutex.Config.MaxClockDrift
	Clock     func() time.Duration // the clock of Lease.BootDeadline
	BootID    string               // of that clock; empty: unknown
	Processes Processes
	MaxHolds  int // 0: MaxHolds
	Log       logrus.FieldLogger
	Metrics   http.Handler   // answers GET /metrics; nil: nothing is there
	Events    func() []Event // what happened at the node recently, the latest first; nil: GET /v1/events is not there
	// Token is what requests must carry; empty: none. See [Server.SetToken].
	Token string
	// AnyHost takes requests for any Host, for an address that other machines
	// reach by names of their own. It counts only while there is a token, which
	// web pages do not have.
	AnyHost bool
	// Suspends says that the node, when it closes, leaves the calls that have a ticket to its next process.
	Suspends bool
	// MaxConns returns how many connections may be open. Nil means the API's share of the limit of
	// open files. A low value also lowers MaxHolds.
	MaxConns func() int
}

// Server is the HTTP interface of one node.
type Server struct {
	cfg     ServerConfig
	http    *http.Server
	door    *door
	closing chan struct{} // closed when the server shuts down
	watch   *watch
	pulse   pulse // of the node
	timed   timedHolds

	notes  map[string]note // of the former agent, by ticket; read only
	saving atomic.Bool     // the node may have written its leases

	unclaimed atomic.Int64 // Upper bound on the unclaimed leases of the previous agent.

	settings atomic.Pointer[Settings]

	mu       sync.Mutex // left does not grow once closing is closed
	holds    int
	detached int            // number of holds that have no connection
	left     sync.WaitGroup // the holds that end with this agent

	overloaded rareWarning // Guarded by mu.
}

// NewServer returns a server that serves nothing yet.
func NewServer(cfg ServerConfig) *Server {
	if cfg.MaxHolds == 0 {
		cfg.MaxHolds = MaxHolds
	}
	if cfg.MaxConns == nil {
		cfg.MaxConns = fdlimit.API
	}
	s := &Server{cfg: cfg, door: &door{log: cfg.Log}, closing: make(chan struct{}), notes: readNotes(cfg.Node, cfg.Processes)}
	s.unclaimed.Store(int64(cfg.MaxHolds))
	s.watch = newWatch(s)
	s.SetToken(cfg.Token)
	s.http = &http.Server{
		Handler:           s.Handler(),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          log.New(logWriter{cfg.Log}, "", 0),
	}
	return s
}

// SetToken changes the token that requests must carry. Holds that are there go on.
func (s *Server) SetToken(token string) { s.door.setToken(token) }

// SetSettings changes the settings that GET /v1/status shows. The server keeps them.
func (s *Server) SetSettings(settings *Settings) { s.settings.Store(settings) }

// Handler returns the handler of all requests.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+locksPath+"{name...}", s.post)
	mux.HandleFunc("GET "+locksPath+"{name...}", s.oneLock)
	mux.HandleFunc("GET /v1/locks", looking(s.locks))
	mux.HandleFunc("GET /v1/members", looking(s.members))
	mux.HandleFunc("GET /v1/tree", looking(s.tree))
	mux.HandleFunc("GET /v1/snapshot", looking(s.snapshot))
	mux.HandleFunc("GET /v1/watch", s.stream)
	mux.HandleFunc("GET /v1/status", s.status)
	mux.Handle("GET "+ui.Path, ui.Handler()) // the status page
	mux.Handle("GET "+ui.Path+"/", ui.Handler())
	mux.Handle("GET "+rootPath+"{$}", http.RedirectHandler(ui.Path, http.StatusFound))
	if s.cfg.Events != nil {
		mux.HandleFunc("GET /v1/events", looking(s.events))
	}
	if s.cfg.Metrics != nil {
		mux.HandleFunc("GET "+metricsPath, s.metrics)
	}
	mux.HandleFunc("GET "+healthPath, s.health)
	mux.HandleFunc("GET "+readyPath, s.ready)
	return limitBody(checkOrigin(s.door.checkToken(needName(mux)), func() bool { return s.cfg.AnyHost && s.door.wantsToken() }))
}

// needName refuses an empty name, which the mux would redirect: //acquire to the lock "acquire".
func needName(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.EscapedPath(), locksPath+"/") {
			writeError(w, notALock())
			return
		}
		next.ServeHTTP(w, r)
	})
}

// limitBody bounds for how long a body is waited for, whoever sends it: net/http reads what a
// handler leaves, and has no limit of its own. Handlers of long requests lift the bound.
func limitBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(helloTimeout))
		if err == nil || errors.Is(err, http.ErrNotSupported) { // there is no connection in some tests
			next.ServeHTTP(w, r)
		}
	})
}

// Serve answers requests until Shutdown, and returns nil after it.
func (s *Server) Serve(listener net.Listener) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go s.pulse.take(ctx, s.cfg.Node.Ready)
	go s.adoptOrphans(ctx)
	limiter := newConnLimiter(listener, func() int { return s.limits().conns }, s.cfg.Log)
	s.http.ConnState, s.http.Handler = limiter.track, limiter.closeWhenFull(s.http.Handler)
	err := s.http.Serve(limiter)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Shutdown takes no new holds, asks the callers to end, and blocks until each
// hold was released, its processes are dead, or the deadline that its caller was
// told last has passed; that is a lease's length at most. Resumable holds and waits
// go on meanwhile, new ones too: they lose nothing by the stop.
// Then it calls closeNode, and ends all connections. The end of ctx cuts
// the wait short, and leaves the node open: its locks may still be in use.
func (s *Server) Shutdown(ctx context.Context, closeNode func() error) error {
	s.mu.Lock()
	if !s.isClosing() {
		close(s.closing)
	}
	s.mu.Unlock()
	idle := make(chan struct{})
	go func() {
		s.left.Wait()
		close(idle)
	}()
	var err error
	select {
	case <-idle:
		s.saving.Store(true)
		err = closeNode()
	case <-ctx.Done():
		err = fmt.Errorf("holds were still there when the time for closing was over: %w; members keep its locks until their leases are over", ctx.Err())
	}
	lastAnswers := time.Second
	if s.cfg.Suspends { // jobs are waiting for the next agent
		lastAnswers = 100 * time.Millisecond
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastAnswers)
	defer cancel()
	if s.http.Shutdown(last) != nil { // some client does not read its answer
		_ = s.http.Close()
	}
	return err
}

func (s *Server) isClosing() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

func errClosing() *Error { return &Error{Code: CodeClosed, Message: "the agent is shutting down"} }

// admit makes Shutdown wait for done, or refuses a hold that comes too late for that. A resumable
// one is not waited for, and it is up to the node to refuse it.
func (s *Server) admit(resumable bool) (done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case resumable:
		return func() {}, nil
	case s.isClosing():
		return nil, errClosing()
	}
	s.left.Add(1)
	return s.left.Done, nil
}

// resumable reports whether a call outlives a restart.
func (s *Server) resumable(hello Hello) bool { return s.cfg.Suspends && hello.Secret != "" }

// lockName returns the lock that a path with this suffix names. It reads the path as it came: the
// wildcard of a pattern does not tell "%2F" from "/", and a name may be just that.
func lockName(r *http.Request, suffix string) (string, bool) {
	segment := strings.TrimSuffix(strings.TrimPrefix(r.URL.EscapedPath(), locksPath), suffix)
	name, err := url.PathUnescape(segment)
	return name, err == nil && name != "" && !strings.Contains(segment, "/")
}

// lock serves one hold: a new one, or with claimSuffix one of the former agent.
func (s *Server) lock(w http.ResponseWriter, r *http.Request, suffix string) {
	name, ok := lockName(r, suffix)
	if !ok {
		writeError(w, notALock())
		return
	}
	if err := s.enter(suffix == claimSuffix); err != nil {
		writeError(w, err)
		return
	}
	session, err := s.serve(w, r, name, suffix == claimSuffix)
	if err != nil {
		writeError(w, err)
		return
	}
	session.linger()
}

// serve serves one hold from its first line to its last, or returns why the caller is turned away.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, name string, claims bool) (*session, error) {
	defer s.leave()
	control, lines := http.NewResponseController(w), newLineReader(r.Body, MaxRequestLine)
	hello, err := readHello(control, lines)
	if err != nil {
		return nil, err
	}
	done, err := s.admit(s.resumable(hello))
	if err != nil {
		return nil, err
	}
	defer done()
	var lease Lease
	ticket := ticketOf(name, hello)
	if claims {
		if lease, err = s.claim(r.Context(), name, ticket); err != nil {
			return nil, err
		}
	}
	w.Header().Set("Connection", "close")
	header(w, "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	gone := control.SetReadDeadline(time.Time{}) != nil || control.Flush() != nil
	session := newSession(s, r, name, hello, lines, &lineWriter{w: w, control: control, broken: gone})
	switch {
	case claims: // with or without a connection: work goes on under it
		session.resume(lease, s.notes[ticket])
	case !gone:
		session.run(r.Context())
	}
	return session, nil
}

// readHello opens the connection in both directions, and reads the first line.
func readHello(control *http.ResponseController, lines *lineReader) (hello Hello, err error) {
	err = errors.Join(control.EnableFullDuplex(), control.SetWriteDeadline(time.Now().Add(helloTimeout+headerTimeout)))
	if err != nil {
		return hello, err
	}
	if err = lines.next(&hello); err != nil {
		return hello, firstLineError(err)
	}
	return hello, hello.check()
}

// check reports a wish that cannot be meant.
func (h *Hello) check() error {
	switch {
	case h.WaitMS != nil && *h.WaitMS < 0:
		return badRequest("wait_ms is %d; leave it out to wait for ever", *h.WaitMS)
	case h.Try && h.WaitMS != nil:
		return badRequest("try and wait_ms exclude each other")
	case h.OnceMS < 0:
		return badRequest("once_ms is %d; a time cannot be negative", h.OnceMS)
	case h.Secret != "" && len(h.Secret) < minSecret:
		return badRequest("the secret is too short: use at least %d random bytes", minSecret)
	case h.PID < 0:
		return badRequest("pid is %d; it cannot be negative", h.PID)
	}
	return nil
}

// firstLineError says what is wrong with a first line that cannot be used.
func firstLineError(err error) *Error {
	failure, ok := errors.AsType[*Error](err)
	switch {
	case ok:
		return failure
	case errors.Is(err, io.EOF):
		return badRequest(`the body is empty; its first line says what is wanted, {} at least`)
	}
	return badRequest("no first line within %v: %v", helloTimeout, err).with(http.StatusRequestTimeout)
}

func (s *Server) status(w http.ResponseWriter, _ *http.Request) {
	status := s.cfg.Node.Status()
	status.Version, status.Settings = Version, s.settings.Load()
	if err := s.cfg.Node.Ready(); err != nil {
		status.Reason = err.Error()
	} else {
		status.Ready = true
	}
	s.mu.Lock()
	status.Holds = s.holds
	s.mu.Unlock()
	answer(w, http.StatusOK, status)
}

// metrics gives a scrape its time to write, as answer does.
func (s *Server) metrics(w http.ResponseWriter, r *http.Request) {
	header(w, "text/plain; charset=utf-8")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(headerTimeout))
	s.cfg.Metrics.ServeHTTP(w, r)
}

// health answers 503 when the node hangs, and has to be started again.
func (s *Server) health(w http.ResponseWriter, _ *http.Request) {
	if s.pulse.hangs() {
		answer(w, http.StatusServiceUnavailable, map[string]string{"status": "the node hangs"})
		return
	}
	answer(w, http.StatusOK, map[string]string{"status": "ok"})
}

// ready answers 503 while the node cannot get locks. The reason, and how far a change of the
// members has come, name members, and so are for those who have the token.
func (s *Server) ready(w http.ResponseWriter, r *http.Request) {
	err := s.cfg.Node.Ready()
	if s.isClosing() {
		err = errClosing()
	}
	code, said := http.StatusOK, readiness{Status: "ready"}
	if err != nil {
		code, said = http.StatusServiceUnavailable, readiness{Status: "not ready", Reason: err.Error()}
	}
	if !s.door.opens(r) {
		answer(w, code, readiness{Status: said.Status})
		return
	}
	lists := s.cfg.Node.Status().Lists
	said.Lists, said.Advice = lists.Summary, lists.Advice
	answer(w, code, said)
}

// readiness is the answer of GET /readyz.
type readiness struct {
	Status string `json:"status"`
	Reason string `json:"reason,omitempty"`
	Lists  string `json:"lists,omitempty"`
	Advice string `json:"advice,omitempty"`
}

// writeError answers a request that gets nothing else.
func writeError(w http.ResponseWriter, err error) {
	failure := ErrorOf(err)
	w.Header().Set("Connection", "close")
	// net/http reads the rest of the body before it closes the connection. A caller that keeps its
	// body open must not occupy the connection for long.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(drainTimeout))
	answer(w, cmp.Or(failure.status, statusOf(failure.Code)), failure)
}

func statusOf(code Code) int {
	switch code {
	case CodeInvalidName, CodeBadRequest:
		return http.StatusBadRequest
	case CodeUnauthorized:
		return http.StatusUnauthorized
	case CodeForbidden:
		return http.StatusForbidden
	case CodeNotHeld:
		return http.StatusConflict
	case CodeInternal:
		return http.StatusInternalServerError
	case CodeHolderSilent:
		return http.StatusGatewayTimeout
	case CodeBusy, CodeNoQuorum, CodePeersDiffer, CodeOverloaded, CodeClosed:
	}
	return http.StatusServiceUnavailable
}

func answer(w http.ResponseWriter, status int, v any) {
	header(w, "application/json")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(headerTimeout))
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // a client that is gone needs no answer
}

func header(w http.ResponseWriter, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
}

// logWriter passes the HTTP server's own complaints on.
type logWriter struct{ log logrus.FieldLogger }

func (l logWriter) Write(p []byte) (int, error) {
	l.log.Debug("http: " + strings.TrimSpace(string(p)))
	return len(p), nil
}
