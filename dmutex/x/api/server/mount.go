package server

import (
	"context"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/ui"
)

// This file serves the API on an HTTP server that belongs to the program. That server may have a
// reverse proxy in front of it, so no address is trusted: a request always needs a token, and its
// caller counts as remote. The server also has timeouts and middleware of its own.

// mount describes a request that has arrived on the program's server.
type mount struct {
	maxPoll time.Duration // How long a poll may block before the program's server would abort it.
}

// mountKey is the context key of a request's mount.
type mountKey struct{}

// mountOf returns nil unless ctx belongs to a request on the program's server.
func mountOf(ctx context.Context) *mount {
	m, _ := ctx.Value(mountKey{}).(*mount)
	return m
}

// ServeMounted serves a request that has arrived on the program's own server.
func (s *Server) ServeMounted(w http.ResponseWriter, r *http.Request) {
	if s.nodeStopped.Load() {
		writeError(w, status.CodeClosed.Errorf("the node has stopped"))
		return
	}
	m := &mount{maxPoll: liftTimeouts(w, r)}
	r = r.WithContext(context.WithValue(r.Context(), mountKey{}, m))
	if !strings.HasPrefix(r.URL.Path, "/") { // http.StripPrefix has also removed the slash.
		rooted := *r.URL
		rooted.Path = "/" + rooted.Path
		rooted.RawPath = "/" + rooted.RawPath // It is ignored unless it encodes Path.
		r.URL = &rooted
	}
	checkOrigin(http.HandlerFunc(s.dispatch), func() bool { return true }).ServeHTTP(w, r)
}

// liftTimeouts replaces the timeouts of the program's server with those of the API, and returns how
// long a poll may block. Middleware can hide the connection, or give the context a deadline. A poll
// then uses half of the time that remains.
func liftTimeouts(w http.ResponseWriter, r *http.Request) (maxPoll time.Duration) {
	control := http.NewResponseController(w)
	if r.ContentLength != 0 {
		_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // After an error, the program's limit applies.
	}
	limit := time.Duration(math.MaxInt64)
	lifted := control.SetWriteDeadline(time.Time{}) == nil
	server, _ := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !lifted && server != nil && server.WriteTimeout > 0 {
		limit = server.WriteTimeout
	}
	if deadline, ok := r.Context().Deadline(); ok {
		limit = min(limit, time.Until(deadline))
	}
	return max(time.Millisecond, limit/2)
}

// pollTime returns how long a poll blocks if its caller has asked for a number of milliseconds.
func pollTime(ctx context.Context, ms int64) time.Duration {
	if m := mountOf(ctx); m != nil {
		return min(milliseconds(ms), m.maxPoll)
	}
	return milliseconds(ms)
}

// isMountedPageFile reports whether a request on the program's server is for a file of the status
// page. The files are public, and their Origin cannot be checked, because a proxy may change Host.
func isMountedPageFile(r *http.Request) bool {
	return mountOf(r.Context()) != nil && ui.Serves(r.URL.Path)
}

func errNoTokens() error {
	return status.CodeUnauthorized.Errorf("this address requires an API token, but the program has set none: " +
		"it must set dmutexhttp.Options.Tokens")
}
