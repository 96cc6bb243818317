package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file implements the calls that read and write the value of a lock.

// maxRetentionMS limits the TTL of a value.
const maxRetentionMS = int64(wire.MaxRetention / time.Millisecond)

func validateWrite(r *wire.WriteRequest) error {
	switch size := max(len(r.Data), len(r.IfData)); {
	case r.Data == nil:
		return badRequest(`data is missing: send the new value in base64, or "" to delete the value`)
	case size > proxy.MaxValueBytes:
		return badRequest("the data has %d bytes, but a value has at most %d", size, proxy.MaxValueBytes)
	case r.TTLMS < 0 || r.TTLMS > maxRetentionMS:
		return badRequest("ttl_ms is %d: use 1 to %d milliseconds, or omit it for a value that never expires",
			r.TTLMS, maxRetentionMS)
	case r.TTLMS != 0 && !r.Expires.IsZero():
		return badRequest("both ttl_ms and expires are set: send only one of them")
	}
	return nil
}

// getValue serves GET /v1/locks/{name}/value. Without the headers of a storage call, it only peeks.
func (s *Server) getValue(w http.ResponseWriter, r *http.Request, name string) {
	from := auth.CallerOf(r.Context())
	peeks := r.Header[wire.SecretHeader] == nil && r.Header[wire.SequenceHeader] == nil
	denied := from.Require(access.RoleLock, name)
	switch {
	case r.URL.RawQuery != "":
		writeError(w, badRequest("this call takes no query: "+
			"to read under the lock, send the headers %s and %s", wire.SecretHeader, wire.SequenceHeader))
	case isDelegated(r):
		withValueSecret(s, reads, validateNothing, s.readOrPeek)(w, r, name)
	case peeks && from.IsRetired:
		writeError(w, auth.UnauthorizedError())
	case peeks:
		withUnit(&s.pools.scans, withBody(validateNothing, s.peek))(w, r, name)
	case denied != nil:
		writeError(w, denied)
	default:
		withStorage(s, reads|ofValue, validateNothing, s.read)(w, r, name)
	}
}

// putValue serves PUT /v1/locks/{name}/value.
func (s *Server) putValue(w http.ResponseWriter, r *http.Request, name string) {
	if isDelegated(r) {
		withValueSecret(s, writes, validateWrite, s.write)(w, r, name)
		return
	}
	write := func(ctx context.Context, name string, held proxy.Lease, request *wire.WriteRequest) (any, error) {
		response, err := s.write(ctx, name, held, request)
		if err == nil && prefers(r, wire.PreferRelease) {
			_, lost := s.release(ctx, name, &wire.ReleaseRequest{Secret: r.Header.Get(wire.SecretHeader)})
			response.(*wire.ValueResponse).Released = lost == nil // The write stands, even if the lease is lost.
		}
		return response, err
	}
	withStorage(s, writes|ofValue, validateWrite, write)(w, r, name)
}

// prefers reports whether a request has a preference.
func prefers(r *http.Request, preference string) bool {
	listed := strings.Split(strings.Join(r.Header.Values(wire.PreferHeader), ","), ",")
	return slices.ContainsFunc(listed, func(p string) bool {
		return strings.EqualFold(strings.TrimSpace(p), preference)
	})
}

// readTentative returns [wire.LeaseResponse.Tentative]. The value has usually arrived with the token. Otherwise
// its read continues, and serves the caller's next call.
func (s *Server) readTentative(ctx context.Context, name, secret string) *status.Value {
	ctx, cancel := context.WithTimeout(ctx, s.pace()/32)
	defer cancel()
	l, err := s.leases.find(ticketOf(name, secret))
	if err != nil {
		return nil
	}
	read := func(ctx context.Context, held proxy.Lease) (any, error) { return held.Tentative(ctx) }
	value, err := l.store(ctx, func() error { return l.checkSecret(secret) }, read)
	if err != nil {
		return nil
	}
	return valueResponse(value.(status.Value))
}

func (s *Server) peek(ctx context.Context, name string, _ *struct{}) (any, error) {
	ctx, cancel := withStorageTimeout(ctx, scanTimeout)
	defer cancel()
	value, err := s.cfg.Node.PeekValue(ctx, name)
	return &wire.ValueResponse{Value: *valueResponse(value), Lock: name}, err
}

// serveScan returns the handler of a call that lists values or jobs.
func serveScan[T any](scan func(context.Context, url.Values) (T, error)) handler {
	return func(w http.ResponseWriter, r *http.Request, _ string) {
		ctx, cancel := withStorageTimeout(r.Context(), scanTimeout)
		defer cancel()
		list, err := scan(ctx, r.URL.Query())
		if err != nil {
			writeError(w, err)
			return
		}
		writeJSON(w, http.StatusOK, list)
	}
}

// listValues joins the pages of the node until it has enough values, or its time is running out.
func (s *Server) listValues(ctx context.Context, query url.Values) (wire.ValueList, error) {
	list := wire.ValueList{Values: []status.ValueInfo{}, Next: query.Get("after")}
	limit, err := parseLimit(query)
	// Omitting other names would not be enough, because Next could reveal one.
	prefix, overlaps := commonNames(query.Get("prefix"), auth.CallerOf(ctx).Scope.Prefix)
	if err != nil || !overlaps {
		return wire.ValueList{Values: list.Values}, err
	}
	for began := time.Now(); ; {
		page, err := s.cfg.Node.ListValues(ctx, prefix, list.Next)
		if err != nil {
			return list, err
		}
		list.Values = append(list.Values, page.Values...)
		list.Next = page.Next
		if len(list.Values) > limit {
			return wire.ValueList{Values: list.Values[:limit], Next: list.Values[limit-1].Name}, nil
		}
		if list.Next == "" || len(list.Values) == limit || time.Since(began) >= scanTimeout/4 {
			return list, nil
		}
	}
}

// commonNames returns the prefix of the names that begin with both a and b, if there are any.
func commonNames(a, b string) (prefix string, ok bool) {
	return max(a, b), strings.HasPrefix(max(a, b), min(a, b))
}

func (*Server) read(ctx context.Context, _ string, held proxy.Lease, _ *struct{}) (value any, err error) {
	err = held.Update(ctx, func(v status.Value) status.Value {
		value = valueResponse(v)
		return v
	})
	return value, err
}

// readOrPeek reads the value, or peeks if the lease is shared or a slot. A process that has only
// the value secret could not peek otherwise.
func (s *Server) readOrPeek(ctx context.Context, name string, held proxy.Lease, body *struct{}) (any, error) {
	value, err := s.read(ctx, name, held, body)
	if !errors.Is(err, status.CodeBadRequest) {
		return value, err
	}
	value, err = s.peek(ctx, name, body)
	if held.Remaining() == 0 {
		return nil, errUnknownLease()
	}
	return value, err
}

// write changes the value, unless the request compares it and finds other data.
func (s *Server) write(ctx context.Context, name string, held proxy.Lease, request *wire.WriteRequest) (any, error) {
	var value *status.Value
	var mismatch bool
	err := held.Update(ctx, func(v status.Value) status.Value {
		mismatch = request.IfData != nil && !bytes.Equal(v.Data, request.IfData)
		if !mismatch {
			v = status.Value{Data: request.Data, Expires: s.expiryOf(request)}
		}
		value = valueResponse(v)
		return v
	})
	switch {
	case err != nil:
		return nil, err
	case mismatch:
		return nil, &status.Error{
			Code:    status.CodeValueMismatch,
			Message: fmt.Sprintf("the value of %q is not the expected one", name),
			Value:   value,
		}
	}
	return &wire.ValueResponse{Value: *value}, nil
}

// expiryOf returns the time at which the value of a write expires, or zero.
func (s *Server) expiryOf(request *wire.WriteRequest) time.Time {
	switch {
	case len(request.Data) == 0:
		return time.Time{}
	case request.TTLMS == 0:
		return request.Expires
	}
	return s.cfg.Node.Now().Add(milliseconds(request.TTLMS))
}

func valueResponse(v status.Value) *status.Value {
	// A nil slice would be encoded as null.
	return &status.Value{Data: append([]byte{}, v.Data...), Expires: v.Expires.UTC()}
}
