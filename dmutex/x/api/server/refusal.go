package server

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// firstLogInterval is the initial time between two log lines about refused requests. It doubles
// while the refusals continue, up to an hour.
const firstLogInterval = 10 * time.Second

// refusals limits the log of refused requests. It is safe for concurrent use.
type refusals struct {
	mu       sync.Mutex
	refused  int           // The number of refused requests since the last log line.
	loggedAt time.Time     // The time of the last log line.
	interval time.Duration // The time until the next log line is allowed.
}

// refuseRequest responds to a request that reaches no handler.
func (s *Server) refuseRequest(w http.ResponseWriter, r *http.Request, from auth.Caller, err error) {
	code := status.CodeOf(err)
	if code == status.CodeUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	denied := code == status.CodeUnauthorized || code == status.CodePermissionDenied
	if denied && !isRoutineRead(r, from) {
		s.refusals.add(from.AddTo(s.cfg.Log))
	}
	if code == status.CodeUnauthorized && !s.tokens.AreRequired() {
		err = errNoTokens()
	}
	writeError(w, err)
}

// isRoutineRead reports whether a request only reads, and carries either no token or a valid one.
// Its refusal is routine: that is how the status page learns that it needs a token, and what its
// token permits.
func isRoutineRead(r *http.Request, from auth.Caller) bool {
	reads := slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions}, r.Method)
	wrongToken := len(r.Header.Values("Authorization")) > 0 && !from.IsCurrent()
	return reads && !wrongToken
}

// add counts a refused request, and logs the count at increasing intervals.
func (a *refusals) add(log logrus.FieldLogger) {
	a.mu.Lock()
	a.refused++
	now := time.Now()
	count := a.refused
	elapsed := now.Sub(a.loggedAt)
	due := elapsed >= a.interval
	if due {
		if elapsed >= 2*a.interval { // The refusals had stopped, so the backoff starts again.
			a.interval = firstLogInterval / 2
		}
		a.loggedAt = now
		a.refused = 0
		a.interval = min(2*a.interval, time.Hour)
	}
	a.mu.Unlock()
	if due {
		log = log.WithField(logging.RequestsKey, count)
		problem.Log(log, problem.Unauthorized, "the API refused requests without a valid API token or permission")
	}
}
