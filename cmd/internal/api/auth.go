package api

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/ui"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// bearerPrefix precedes the token in the Authorization header.
const bearerPrefix = "Bearer "

// firstLogInterval is the initial time between two log lines about refused requests. It doubles
// while the refusals continue, up to an hour.
const firstLogInterval = 10 * time.Second

// maxRetiredTokens is the number of replaced API tokens that remain valid for existing leases.
const maxRetiredTokens = 16

type tokenHash = [sha256.Size]byte

// retiredTokenKey is the context key that marks a request with an API token that has since been
// replaced.
type retiredTokenKey struct{}

// authenticator checks API tokens. It is safe for concurrent use.
type authenticator struct {
	log     logrus.FieldLogger
	current atomic.Pointer[tokenHash] // It is nil if no token is required.

	mu       sync.Mutex
	retired  []tokenHash   // The replaced API tokens, oldest first.
	refused  int           // The number of refused requests since the last log line.
	loggedAt time.Time     // The time of the last log line.
	interval time.Duration // The time until the next log line is allowed.
}

// rotate replaces the API token, and keeps the previous one valid for the leases that already
// exist.
func (a *authenticator) rotate(token string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if previous := a.current.Load(); previous != nil && !slices.Contains(a.retired, *previous) {
		a.retired = append(a.retired[max(0, len(a.retired)-maxRetiredTokens+1):], *previous)
	}
	a.setToken(token)
}

// setToken sets the API token. If it is empty, no token is required.
func (a *authenticator) setToken(token string) {
	if token == "" {
		a.current.Store(nil)
		return
	}
	a.current.Store(new(sha256.Sum256([]byte(token))))
}

// hashOf returns the hash of the request's API token. A malformed Authorization header counts as an
// empty token. Comparing hashes keeps the timing independent of the correct token.
func hashOf(r *http.Request) tokenHash {
	values := r.Header.Values("Authorization")
	if len(values) != 1 || len(values[0]) < len(bearerPrefix) || !strings.EqualFold(values[0][:len(bearerPrefix)], bearerPrefix) {
		return sha256.Sum256(nil)
	}
	return sha256.Sum256([]byte(strings.TrimSpace(values[0][len(bearerPrefix):])))
}

// accepts reports whether the request carries the current token, or no token is required.
func (a *authenticator) accepts(r *http.Request) bool {
	want := a.current.Load()
	if want == nil {
		return true
	}
	got := hashOf(r)
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// acceptsRetired reports whether the request is a call that the holder of a lease may need, and
// carries a replaced API token.
func (a *authenticator) acceptsRetired(r *http.Request) bool {
	leaseCall := r.Method == http.MethodPost && slices.Contains([]string{"acquire", "renew", "watch", "release", "due", "done"}, callName(r))
	valueCall := strings.HasPrefix(r.URL.EscapedPath(), locksPath) && callName(r) == "value" && r.Header.Get(secretHeader) != ""
	if !leaseCall && !valueCall {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.retired, hashOf(r))
}

func (a *authenticator) requiresToken() bool { return a.current.Load() != nil }

// isPublic reports whether a path needs no API token. These paths reveal only whether the agent is
// running, ready, and the leader for a given lock. The files of the status page contain no data.
func isPublic(path string) bool {
	return path == rootPath || path == healthPath || path == readyPath || path == leaderPath || ui.Serves(path)
}

// checkToken refuses unauthenticated requests before their bodies are read.
func (a *authenticator) checkToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case isPublic(r.URL.Path) || a.accepts(r):
			next.ServeHTTP(w, r)
		case a.acceptsRetired(r):
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), retiredTokenKey{}, true)))
		default:
			a.logRefusal(r.RemoteAddr)
			w.Header().Set("WWW-Authenticate", strings.TrimSpace(bearerPrefix))
			writeError(w, errUnauthorized())
		}
	})
}

func hasRetiredToken(ctx context.Context) bool { return ctx.Value(retiredTokenKey{}) != nil }

func errUnauthorized() error {
	return &client.Error{
		Code: client.CodeUnauthorized,
		Message: "this agent requires its API token: pass --api-token-file or set DMUTEX_API_TOKEN_FILE, " +
			`or send the header "Authorization: Bearer TOKEN"`,
	}
}

// logRefusal counts a refused request, and logs the count at increasing intervals.
func (a *authenticator) logRefusal(remote string) {
	a.mu.Lock()
	a.refused++
	now, count := time.Now(), a.refused
	elapsed := now.Sub(a.loggedAt)
	due := elapsed >= a.interval
	if due {
		if elapsed >= 2*a.interval { // The refusals had stopped, so the backoff starts again.
			a.interval = firstLogInterval / 2
		}
		a.loggedAt, a.refused, a.interval = now, 0, min(2*a.interval, time.Hour)
	}
	a.mu.Unlock()
	if due {
		a.log.WithFields(logrus.Fields{logfield.From: remote, logfield.Requests: count}).Warn("the API refused requests without the right token")
	}
}
