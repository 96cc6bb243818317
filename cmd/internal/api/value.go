package api

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/apitoken"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file implements the calls that read and write the value of a lock.

// maxRetentionMS limits the TTL of a value and the window of a job.
const maxRetentionMS = int64(client.MaxRetention / time.Millisecond)

func validateWrite(r *status.WriteRequest) error {
	switch size := max(len(r.Data), len(r.IfData)); {
	case r.Data == nil:
		return badRequest(`data is missing: send the new value in base64, or "" to delete the value`)
	case size > dmutex.MaxValueBytes:
		return badRequest("the data has %d bytes, but a value has at most %d", size, dmutex.MaxValueBytes)
	case r.TTLMS < 0 || r.TTLMS > maxRetentionMS:
		return badRequest("ttl_ms is %d: use 1 to %d milliseconds, or omit it for a value that never expires", r.TTLMS, maxRetentionMS)
	}
	return nil
}

// getValue serves GET /v1/locks/{name}/value. Without the headers of a storage call, it only peeks.
func (s *Server) getValue(w http.ResponseWriter, r *http.Request, name string) {
	from := callerOf(r.Context())
	peeks := r.Header[secretHeader] == nil && r.Header[sequenceHeader] == nil
	denied := from.require(apitoken.Lock, name)
	switch {
	case r.URL.RawQuery != "":
		writeError(w, badRequest("this call takes no query: "+
			"to read under the lock, send the headers %s and %s", secretHeader, sequenceHeader))
	case peeks && from.retired:
		writeError(w, errUnauthorized())
	case peeks:
		withBody(validateNothing, s.peek)(w, r, name)
	case denied != nil:
		writeError(w, denied)
	default:
		withStorage(s, reads, validateNothing, s.read)(w, r, name)
	}
}

func (s *Server) peek(ctx context.Context, name string, _ *struct{}) (any, error) {
	ctx, cancel := withStorageTimeout(ctx, scanTimeout)
	defer cancel()
	value, err := s.cfg.Node.PeekValue(ctx, name)
	return valueResponse(value.Data, value.Expires), err
}

func (*Server) read(ctx context.Context, _ string, held proxy.Lease, _ *struct{}) (value any, err error) {
	err = held.Update(ctx, func(data []byte, expires time.Time) ([]byte, time.Time) {
		value = valueResponse(data, expires)
		return data, expires
	})
	return value, err
}

// write serves PUT /v1/locks/{name}/value.
func (s *Server) write(ctx context.Context, name string, held proxy.Lease, request *status.WriteRequest) (any, error) {
	var value *status.Value
	var mismatch bool
	err := held.Update(ctx, func(data []byte, expires time.Time) ([]byte, time.Time) {
		mismatch = request.IfData != nil && !bytes.Equal(data, request.IfData)
		if !mismatch {
			data = request.Data
			expires = s.expiryOf(request)
		}
		value = valueResponse(data, expires)
		return data, expires
	})
	if err == nil && mismatch {
		err = &client.Error{Code: client.CodeMismatch, Message: fmt.Sprintf("the value of %q is not the expected one", name), Value: value}
	}
	return value, err
}

// expiryOf returns the time at which the value of a write expires, or zero.
func (s *Server) expiryOf(request *status.WriteRequest) time.Time {
	if request.TTLMS == 0 || len(request.Data) == 0 {
		return time.Time{}
	}
	return s.cfg.Node.Now().Add(milliseconds(request.TTLMS))
}

func valueResponse(data []byte, expires time.Time) *status.Value {
	return &status.Value{Data: append([]byte{}, data...), Expires: expires.UTC()} // A nil slice would be encoded as null.
}
