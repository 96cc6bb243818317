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
	reach        reach
	serve        handler
}

// isOfLease reports whether the route serves the holder of a lease.
func (to *route) isOfLease() bool {
	return to.reach == oneLease || to.reach == leases || to.reach == oneValue
}

// handler serves a request that has been authorized. The name is that of the lock in the path.
type handler func(w http.ResponseWriter, r *http.Request, name string)

// reach describes which locks a route can reveal or change.
type reach int

const (
	allLocks reach = iota // The route is refused to a token with a prefix.
	listing               // The handler omits the names that are outside the token's prefix.
	oneLock               // The name in the path must be within the token's prefix.
	oneLease              // Like oneLock, but a retired token is accepted for an existing lease.
	leases                // Like oneLease, but the handler checks the names in the body.
	oneValue              // Like oneLease, but a value secret replaces the token. The handler checks that secret.
	noLocks               // The route reveals no name of a lock.
)

// newRoutes returns all routes. The server calls no handler that is not in this table.
func (s *Server) newRoutes() []route {
	const get, post, put = http.MethodGet, http.MethodPost, http.MethodPut
	return []route{
		{post, acquirePattern, access.RoleLock, oneLease, s.serveAcquire},
		{post, lockPattern + "/renew", access.RoleLock, oneLease, withBody(validateRenew, s.renew)},
		{post, lockPattern + "/watch", access.RoleLock, oneLease, withBody(validateWatch, s.renewAndWait)},
		{post, wire.RenewAllPath, access.RoleLock, leases, s.serveRenewAll},
		{post, lockPattern + "/release", access.RoleLock, oneLease, withBody(validateRelease, s.release)},
		{post, lockPattern + "/begin", access.RoleLock, oneLease, withStorage(s, writes, validateBegin, s.begin)},
		{post, lockPattern + "/finish", access.RoleLock, oneLease, withStorage(s, writes, validateFinish, s.finish)},
		{post, lockPattern + "/forget", access.RoleLock, oneLease, withStorage(s, writes, validateNothing, s.forget)},
		{post, lockPattern + "/force", access.RoleAdmin, oneLock, s.pools.actions.serve(s.force)},
		{post, lockPattern + "/step-down", access.RoleAdmin, oneLock, s.pools.actions.serve(s.stepDown)},
		{put, lockPattern + "/value", access.RoleLock, oneValue, s.putValue},
		{get, lockPattern + "/value", access.RoleRead, oneValue, s.getValue},
		{get, lockPattern + "/holders", access.RoleRead, oneLock, s.getHolders},
		{get, lockPattern, access.RoleRead, oneLock, s.pools.inspections.serve(serveJSON(s.getLock))},
		{get, "/v1/values", access.RoleRead, listing, s.pools.scans.serve(serveScan(s.listValues))},
		{get, "/v1/jobs", access.RoleRead, listing, s.pools.inspections.serve(serveScan(s.listJobs))},
		{get, "/v1/cluster", access.RoleRead, listing, s.serveCluster},
		{get, "/v1/status", access.RoleRead, noLocks, serveJSON(s.getStatus)},
		{post, "/v1/init", access.RoleAdmin, allLocks, s.pools.actions.serve(withBody(validateNothing, s.found))},
		{get, "/v1/events", access.RoleRead, allLocks, serveJSON(s.getHistory)},
		{get, metricsPath, access.RoleRead, allLocks, s.metrics},
		{get, healthPath, access.RoleNone, noLocks, s.health},
		{get, readyPath, access.RoleNone, noLocks, s.ready},
		{get, leaderPath, access.RoleNone, noLocks, s.leader},
		{get, ui.Path, access.RoleNone, noLocks, unnamed(ui.Handler())},
		{get, rootPath, access.RoleNone, noLocks, unnamed(http.HandlerFunc(ui.Redirect))},
	}
}

// dispatch authorizes a request before its body is read, and passes it to the handler of its route.
// A caller without a valid token does not learn which paths exist.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request) {
	from := s.auth.identify(r)
	to, name, err := s.findRoute(r)
	switch {
	case err == nil && to.reach == oneValue && isDelegated(r) && !from.statusOnly:
	case err == nil:
		err = cmp.Or(from.authorize(to, name), checkQuery(r.URL))
	case !from.isCurrent() && !ui.Serves(r.URL.Path):
		err = errUnauthorized()
	}
	if err != nil {
		s.auth.refuse(w, r, err)
		return
	}
	if to.role != access.RoleNone && from.scope.Role != access.RoleNone && !from.statusOnly {
		authenticateConn(w, r, from.scope.Prefix)
	}
	if to.isOfLease() {
		w.Header().Set(wire.AgentHeader, url.PathEscape(s.cfg.Node.Name()))
	}
	if err := s.pools.awaitTurn(r.Context(), from.share()); err != nil {
		writeError(w, err)
		return
	}
	to.serve(w, from.attach(r), name)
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
