package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

const (
	// DefaultLimit is the number of locks or history entries in a response, unless the request has a
	// limit.
	DefaultLimit = 200
	// MaxLimit is the highest limit that a request may have.
	MaxLimit = 10_000

	inspectTimeout = 2 * time.Second
	actionTimeout  = 3 * inspectTimeout // A step-down inspects the lock, and then waits for two nodes.
	scanTimeout    = 2 * inspectTimeout // The limit for a read of values or jobs without a lock.
)

// withOnlyTimeout limits an inspection or an action, but does not end it when its caller
// disconnects. Its result would then blame nodes that had no time to answer, in the audit log and
// in the response to a caller that has only half-closed its connection.
func withOnlyTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), timeout)
}

// serveJSON returns a handler that responds with the result of get.
func serveJSON[T any](get func(ctx context.Context, query url.Values, name string) (T, error)) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		ctx, cancel := withOnlyTimeout(r.Context(), inspectTimeout)
		defer cancel()
		result, err := get(ctx, r.URL.Query(), name)
		// An inspection without a quorum still has a result, whose fields say what is missing.
		if err != nil && !errors.Is(err, status.CodeNoQuorum) {
			writeError(w, err)
			return
		}
		writeJSON(w, http.StatusOK, result)
	}
}

// getStatus serves GET /v1/status.
func (s *Server) getStatus(context.Context, url.Values, string) (status.Node, error) {
	n := s.cfg.Node.Status()
	s.addRefusal(&n)
	return n, nil
}

// refusal returns why the server admits no caller although its node might, or nil.
func (s *Server) refusal() *status.Error {
	switch {
	case s.isClosing():
		return problem.New(problem.Stopping, "").Err(status.CodeClosed)
	case s.leases.isFull():
		return problem.New(problem.CallsFull, "").Err(status.CodeOverloaded)
	}
	return nil
}

// addRefusal adds the server's refusal to the status of its node, and reports whether there is one.
func (s *Server) addRefusal(n *status.Node) bool {
	refusal := s.refusal()
	if refusal == nil {
		return false
	}
	if n.Reason == nil || n.Reason.Problem != refusal.Problem {
		n.Warnings = append([]status.Problem{problem.New(refusal.Problem, "").Describe("")}, n.Warnings...)
	}
	n.Ready = false
	n.Reason = refusal
	return true
}

// getLock serves GET /v1/locks/{name}.
func (s *Server) getLock(ctx context.Context, _ url.Values, name string) (status.Lock, error) {
	return s.cfg.Node.InspectLock(ctx, name)
}

// serveCluster serves GET /v1/cluster within the share of the caller. The cache already limits the
// rate at which status pages query the members, so they count only until they have their response.
func (s *Server) serveCluster(w http.ResponseWriter, r *http.Request, name string) {
	pool := &s.pools.inspections
	if r.URL.Query().Has("cached") {
		pool = &s.pools.pages
	}
	withUnit(pool, serveJSON(s.getCluster))(w, r, name)
}

// getCluster returns the response to GET /v1/cluster.
func (s *Server) getCluster(ctx context.Context, query url.Values, _ string) (status.Cluster, error) {
	limit, err := parseLimit(query)
	if lock := query.Get("lock"); err == nil && lock != "" {
		err = auth.CallerOf(ctx).Require(access.RoleRead, lock)
	}
	if err != nil {
		return status.Cluster{}, err
	}
	cluster, err := s.inspect(ctx, query)
	if s.addRefusal(&cluster.Node) {
		cluster.Available = false
		problem.Assess(&cluster)
	}
	// Copy the locks, because the cache shares them with other requests.
	cluster.Locks = slices.DeleteFunc(append([]status.Lock{}, cluster.Locks...), func(l status.Lock) bool {
		return !selects(ctx, query, l.Name)
	})
	cluster.RunningJobs, _ = truncate(slices.DeleteFunc(slices.Clone(cluster.RunningJobs), func(name string) bool {
		return !selects(ctx, query, name)
	}), DefaultLimit)
	cluster.Locks, cluster.Omitted = truncate(cluster.Locks, limit)
	return cluster, err
}

// inspect reads the locks that a request selects, and perhaps others. The cache serves all prefixes with one
// inspection, and a prefix in the API token must not affect ok_to_stop. These prefixes therefore get their own
// inspection only if the first one has missed locks.
func (s *Server) inspect(ctx context.Context, query url.Values) (status.Cluster, error) {
	first := subject{lock: query.Get("lock"), prefix: query.Get("prefix")}
	read := func(ctx context.Context, of subject) (status.Cluster, error) {
		return s.cfg.Node.Inspect(ctx, of.lock, of.prefix)
	}
	if query.Has("cached") {
		read, first.prefix = s.inspectCached, ""
	}
	cluster, err := read(ctx, first)
	prefix, _ := commonNames(query.Get("prefix"), auth.CallerOf(ctx).Scope.Prefix)
	if err != nil || !cluster.Truncated || prefix == first.prefix {
		return cluster, err
	}
	if own, err := read(ctx, subject{prefix: prefix}); err == nil && !own.NoQuorum { // Otherwise it stays truncated.
		cluster.Locks, cluster.Truncated = own.Locks, own.Truncated
	}
	return cluster, nil
}

// inspectCached inspects the cluster through the cache, within the share of the caller.
func (s *Server) inspectCached(ctx context.Context, of subject) (status.Cluster, error) {
	claim := share.Claim{Prefix: auth.CallerOf(ctx).Share(), Lock: fmt.Sprintf("%q", of), Units: 1}
	free, err := s.pools.cached.Take(claim)
	if err != nil {
		return status.Cluster{}, err
	}
	defer free()
	return s.cache.inspect(ctx, of)
}

// getHistory serves GET /v1/events.
func (s *Server) getHistory(ctx context.Context, query url.Values, _ string) (wire.History, error) {
	if s.cfg.History == nil {
		return wire.History{}, errNoSuchPath()
	}
	limit, err := parseLimit(query)
	history := s.cfg.History(!auth.CallerOf(ctx).IsStatusOnly)
	history.Node = s.cfg.Node.Status().Name
	history.Entries, history.Omitted = truncate(history.Entries, limit)
	return history, err
}

// selects reports whether a name satisfies the parameters prefix and match, and is within the
// prefix of the caller's token.
func selects(ctx context.Context, query url.Values, name string) bool {
	return auth.CallerOf(ctx).Scope.Covers(name) && strings.HasPrefix(name, query.Get("prefix")) &&
		wire.Matches(name, query.Get("match"))
}

func parseLimit(query url.Values) (int, error) {
	text := query.Get("limit")
	if text == "" {
		return DefaultLimit, nil
	}
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > MaxLimit {
		return 0, badRequest("limit is %.20q: choose 1 to %d", text, MaxLimit)
	}
	return limit, nil
}

// truncate returns the first elements of a list, and the number of the others.
func truncate[T any](list []T, limit int) (first []T, omitted int) {
	return list[:min(limit, len(list))], max(0, len(list)-limit)
}
