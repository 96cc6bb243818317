package api

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// locksPath is the URL prefix of all locks. It is followed by the escaped name of a lock, and in a
// POST by the name of a call, such as acquire.
const locksPath = "/v1/locks/"

// post routes POST /v1/locks/{name}/{call}.
func (s *Server) post(w http.ResponseWriter, r *http.Request) {
	call := callName(r)
	name, ok := lockName(r, "/"+call)
	switch {
	case !ok:
		writeError(w, errBadPath())
	case call == "acquire":
		serveCall(w, r, name, &acquireRequest{TTLMS: s.cfg.TTL.Milliseconds()}, s.acquire)
	case call == "renew":
		serveCall(w, r, name, &renewRequest{}, s.renew)
	case call == "watch":
		serveCall(w, r, name, &watchRequest{}, s.watch)
	case call == "release":
		serveCall(w, r, name, &releaseRequest{}, s.release)
	case call == "due":
		serveCall(w, r, name, &dueRequest{}, s.due)
	case call == "done":
		serveCall(w, r, name, &doneRequest{}, s.done)
	case call == "forget":
		serveCall(w, r, name, &forgetRequest{}, s.forget)
	case call == "force":
		s.force(w, r, name)
	case call == "value": // curl sends a POST if it has a body but no -X.
		writeError(w, withStatus(http.StatusNotFound, badRequest("use PUT to write a value, as in curl -X PUT, and GET to read it")))
	default:
		writeError(w, errBadPath())
	}
}

// get routes GET /v1/locks/{name}, and the paths /value and /holders below it.
func (s *Server) get(w http.ResponseWriter, r *http.Request) {
	call := callName(r)
	switch name, ok := lockName(r, "/"+call); {
	case ok && call == "value":
		s.getValue(w, r, name)
	case ok && call == "holders":
		s.getHolders(w, r, name)
	default:
		serveJSON(s.getLock)(w, r)
	}
}

// callName returns the part of the path that follows the name of the lock.
func callName(r *http.Request) string {
	_, call, _ := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), locksPath), "/")
	return call
}

// lockName returns the name of the lock in a path that ends with suffix. It parses the escaped path,
// because a pattern's wildcard does not distinguish "%2F" from "/".
func lockName(r *http.Request, suffix string) (string, bool) {
	segment := strings.TrimSuffix(strings.TrimPrefix(r.URL.EscapedPath(), locksPath), suffix)
	name, err := url.PathUnescape(segment)
	return name, err == nil && name != "" && !strings.Contains(segment, "/")
}

// serveCall decodes the request into body, which holds the defaults, and responds with the result of
// call.
func serveCall[B requestBody](w http.ResponseWriter, r *http.Request, name string, body B, call func(context.Context, string, B) (any, error)) {
	if err := readBody(w, r, body); err != nil {
		writeError(w, err)
		return
	}
	began := time.Now()
	result, err := call(r.Context(), name, body)
	if time.Since(began) >= minPollTime {
		// A polling caller keeps its connection even if all connections are in use. Otherwise each
		// renewal would have to wait behind new connections.
		w.Header().Del("Connection")
	}
	if err != nil {
		writeJSON(w, statusOf(err), ErrorOf(err))
		return
	}
	writeJSON(w, http.StatusOK, result)
}
