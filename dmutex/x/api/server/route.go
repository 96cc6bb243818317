package server

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/ui"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	// locksPath is the URL prefix of all locks. It is followed by the escaped name of a lock, and
	// usually by the name of a call, such as acquire.
	locksPath = "/v1/locks/"
	// lockPattern stands for the path of any lock in the table of routes.
	lockPattern    = locksPath + "{name}"
	acquirePattern = lockPattern + "/acquire"
)

// route is one operation of the API, and the permission that it needs.
type route struct {
	method, path string
	role         access.Role
	reach        auth.Reach
	serve        handler
}

// need returns what a caller must be permitted. A port beside a socket shows only the metrics, and what the
// status page reads.
func (to *route) need() auth.Need {
	isStatus := slices.Contains([]string{"/v1/cluster", "/v1/status", "/v1/jobs", "/v1/events", metricsPath}, to.path)
	return auth.Need{Role: to.role, Reach: to.reach, IsStatus: isStatus && to.role == access.RoleRead}
}

// handler serves a request that has been authorized. The name is that of the lock in the path.
type handler func(w http.ResponseWriter, r *http.Request, name string)

// newRoutes returns all routes. The server calls no handler that is not in this table.
func (s *Server) newRoutes() []route {
	const get, post, put = http.MethodGet, http.MethodPost, http.MethodPut
	const none, read, lock, admin = access.RoleNone, access.RoleRead, access.RoleLock, access.RoleAdmin
	updates := &s.pools.updates
	return []route{
		{post, acquirePattern, lock, auth.OneLease, s.serveAcquire},
		{post, lockPattern + "/renew", lock, auth.OneLease, withBody(validateRenew, s.renew)},
		{post, lockPattern + "/watch", lock, auth.OneLease, withBody(validateWatch, s.renewAndWait)},
		{post, wire.RenewAllPath, lock, auth.Leases, s.serveRenewAll},
		{post, lockPattern + "/release", lock, auth.OneLease, withBody(validateRelease, s.release)},
		{post, lockPattern + "/begin", lock, auth.OneLease, withStorage(s, writes, validateBegin, s.begin)},
		{post, lockPattern + "/finish", lock, auth.OneLease, withStorage(s, writes, validateFinish, s.finish)},
		{post, lockPattern + "/forget", lock, auth.OneLease, withStorage(s, writes, validateNothing, s.forget)},
		{post, lockPattern + "/pause", lock, auth.OneLock, withUnit(updates, withBody(validatePause, s.pause))},
		{post, lockPattern + "/resume", lock, auth.OneLock, withUnit(updates, withBody(validateNothing, s.resume))},
		{post, lockPattern + "/force", admin, auth.OneLock, withUnit(&s.pools.actions, s.force)},
		{post, lockPattern + "/step-down", admin, auth.OneLock, withUnit(&s.pools.actions, s.stepDown)},
		{put, lockPattern + "/value", lock, auth.OneValue, s.putValue},
		{get, lockPattern + "/value", read, auth.OneValue, s.getValue},
		{get, lockPattern + "/holders", read, auth.OneLock, s.getHolders},
		{get, lockPattern, read, auth.OneLock, withUnit(&s.pools.inspections, serveJSON(s.getLock))},
		{get, "/v1/values", read, auth.Listing, withUnit(&s.pools.scans, serveScan(s.listValues))},
		{get, "/v1/jobs", read, auth.Listing, withUnit(&s.pools.inspections, serveScan(s.listJobs))},
		{get, "/v1/cluster", read, auth.Listing, s.serveCluster},
		{get, "/v1/status", read, auth.NoLocks, serveJSON(s.getStatus)},
		{post, "/v1/init", admin, auth.AllLocks, withUnit(&s.pools.actions, withBody(validateNothing, s.found))},
		{post, "/v1/drain", admin, auth.AllLocks, withBody(validateDrain, s.drain)},
		{get, "/v1/events", read, auth.AllLocks, serveJSON(s.getHistory)},
		{get, metricsPath, read, auth.AllLocks, s.metrics},
		{get, healthPath, none, auth.NoLocks, s.health},
		{get, readyPath, none, auth.NoLocks, s.ready},
		{get, leaderPath, none, auth.NoLocks, s.leader},
		{get, ui.Path, none, auth.NoLocks, unnamed(ui.Handler())},
		{get, rootPath, none, auth.NoLocks, unnamed(http.HandlerFunc(ui.Redirect))},
	}
}

// dispatch authorizes a request before its body is read, and passes it to the handler of its route.
// A caller without a valid token does not learn which paths exist.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request) {
	from := s.identify(r)
	to, name, err := s.findRoute(r)
	switch {
	case err == nil && to.reach == auth.OneValue && isDelegated(r) && !from.IsStatusOnly:
	case err == nil:
		err = cmp.Or(from.Authorize(to.need(), name), checkQuery(r.URL))
	case !from.IsCurrent() && !ui.Serves(r.URL.Path):
		err = auth.UnauthorizedError()
	}
	if err != nil {
		s.refuseRequest(w, r, from, err)
		return
	}
	if to.role != access.RoleNone && from.Scope.Role != access.RoleNone && !from.IsStatusOnly {
		authenticateConn(w, r, from.Scope.Prefix)
	}
	if to.reach.IsOfLease() {
		w.Header().Set(wire.AgentHeader, url.PathEscape(s.cfg.Node.Name()))
	}
	if err := s.pools.awaitTurn(r.Context(), from.Share()); err != nil {
		writeError(w, err)
		return
	}
	to.serve(w, from.Attach(r), name)
}

// identify returns what the user or the token of a request permits.
func (s *Server) identify(r *http.Request) auth.Caller {
	var user auth.Caller
	if c := connOf(r); c != nil {
		user = c.user
	}
	return s.tokens.Identify(r, user, mountOf(r.Context()) != nil)
}

// checkQuery rejects a malformed query. Ignoring a parameter such as a prefix would widen the call.
func checkQuery(u *url.URL) error {
	if _, err := url.ParseQuery(u.RawQuery); err != nil {
		return badRequest("the query is malformed (%.80v): percent-encode its values", err)
	}
	return nil
}

// findRoute returns the route of a request, and the name of the lock in its path.
func (s *Server) findRoute(r *http.Request) (*route, string, error) {
	pattern, name := patternOf(r.URL)
	method := r.Method
	probesWithOptions := method == http.MethodOptions && isProbe(pattern) // It is the default of HAProxy.
	if method == http.MethodHead || probesWithOptions {
		method = http.MethodGet
	}
	if i := slices.IndexFunc(s.routes, func(to route) bool {
		return to.path == pattern && to.method == method
	}); i >= 0 {
		return &s.routes[i], name, nil
	}
	other := slices.IndexFunc(s.routes, func(to route) bool { return to.path == pattern })
	switch ofLock := strings.HasPrefix(r.URL.Path+"/", locksPath); {
	// The call is missing.
	case pattern == lockPattern && slices.Contains([]string{http.MethodPost, http.MethodPut}, method):
		return nil, "", errBadPath()
	case other >= 0:
		return nil, "", withStatus(http.StatusMethodNotAllowed,
			badRequest("this path does not support the method %.20s: use %s", method, s.routes[other].method))
	case ofLock:
		return nil, "", errBadPath()
	}
	return nil, "", errNoSuchPath()
}

// patternOf returns the path of a URL as the table of routes writes it, and the name of the lock in
// that path. It parses the escaped path, because a name may contain "/" as "%2F".
func patternOf(u *url.URL) (pattern, name string) {
	rest, ofLock := strings.CutPrefix(u.EscapedPath(), locksPath)
	switch {
	case ui.Serves(u.Path):
		return ui.Path, ""
	case !ofLock:
		return rest, ""
	}
	segment, _, _ := strings.Cut(rest, "/")
	name, err := url.PathUnescape(segment)
	if err != nil || name == "" {
		return "", ""
	}
	return lockPattern + rest[len(segment):], name
}

func unnamed(h http.Handler) handler {
	return func(w http.ResponseWriter, r *http.Request, _ string) {
		limitWriteTime(w)
		h.ServeHTTP(w, r)
	}
}

// callFunc serves a call whose body is valid, and returns the body of the response.
type callFunc[B any] func(ctx context.Context, name string, body *B) (any, error)

// withBody returns the handler of a call whose body has no defaults.
func withBody[B any](validate func(*B) error, call callFunc[B]) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		serveCall(w, r, name, new(B), validate, call)
	}
}

// serveCall decodes the request into body, which holds the defaults, and responds with the result
// of call.
func serveCall[B any](
	w http.ResponseWriter,
	r *http.Request,
	name string,
	body *B,
	validate func(*B) error,
	call callFunc[B],
) {
	if err := readBody(w, r, maxBodyBytes, body, validate); err != nil {
		writeError(w, err)
		return
	}
	began := time.Now()
	result, err := call(r.Context(), name, body)
	keepIfPolling(w, time.Since(began))
	if err != nil {
		writeJSON(w, statusOf(err), bodyOf(err))
		return
	}
	writeJSON(w, http.StatusOK, result)
}

// keepIfPolling lets a polling caller keep its connection even if all connections are in use. Otherwise
// each renewal would have to wait behind new connections.
func keepIfPolling(w http.ResponseWriter, took time.Duration) {
	if took >= minPollTime {
		w.Header().Del("Connection")
	}
}
