package api

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/apitoken"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file implements the calls that read and write the value of a lock.

const (
	// secretHeader carries the secret of the lease under which a value is read or written. A GET has
	// no body, and a URL may end up in a log.
	secretHeader = "Lease-Secret"
	// defaultWaitMS is how long a call waits for a lock that the agent acquires for that call alone.
	defaultWaitMS = 5000
	// maxRetentionMS limits the TTL of a value and the window of a job.
	maxRetentionMS = int64(client.MaxRetention / time.Millisecond)
)

func validateWrite(r *status.WriteRequest) error {
	switch size := max(len(r.Data), len(r.IfData)); {
	case r.Data == nil:
		return badRequest(`data is missing: send the new value in base64, or "" to delete the value`)
	case size > dmutex.MaxValueBytes:
		return badRequest("the data has %d bytes, but a value has at most %d", size, dmutex.MaxValueBytes)
	case r.TTLMS < 0 || r.TTLMS > maxRetentionMS:
		return badRequest("ttl_ms is %d: use 1 to %d milliseconds, or omit it for a value that never expires", r.TTLMS, maxRetentionMS)
	}
	return validateWait("wait_ms", r.WaitMS)
}

// getValue serves GET /v1/locks/{name}/value.
func (s *Server) getValue(w http.ResponseWriter, r *http.Request, name string) {
	settled, waitMS, err := parseValueQuery(r)
	if err != nil {
		writeError(w, err)
		return
	}
	var value dmutex.Value
	if secret := r.Header.Get(secretHeader); settled || secret != "" || callerOf(r.Context()).retired {
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // The call may block for longer than limitBody allows.
		value, err = s.update(r.Context(), name, secret, waitMS, func(old dmutex.Value) dmutex.Value { return old })
	} else {
		ctx, cancel := withStorageTimeout(r.Context(), scanTimeout)
		defer cancel()
		value, err = s.cfg.Node.PeekValue(ctx, name)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, valueResponse(value))
}

// parseValueQuery rejects unknown parameters, because a misspelled "settled" would silently weaken
// the read.
func parseValueQuery(r *http.Request) (settled bool, waitMS int64, err error) {
	for key, values := range r.URL.Query() {
		switch key {
		case "settled":
			settled, err = strconv.ParseBool(values[0])
		case "wait_ms":
			waitMS, err = strconv.ParseInt(values[0], 10, 64)
		default:
			err = errors.ErrUnsupported
		}
		if err != nil {
			return false, 0, badRequest("the parameter %.20q is invalid: use settled=true, and optionally wait_ms=MILLISECONDS", key+"="+values[0])
		}
	}
	return settled, waitMS, validateWait("wait_ms", waitMS)
}

// putValue serves PUT /v1/locks/{name}/value.
func (s *Server) putValue(w http.ResponseWriter, r *http.Request, name string) {
	secret := r.Header.Get(secretHeader)
	write := func(ctx context.Context, name string, request *status.WriteRequest) (any, error) {
		return s.write(ctx, name, secret, request)
	}
	serveCall(w, r, name, &status.WriteRequest{}, validateWrite, write)
}

func (s *Server) write(ctx context.Context, name, secret string, request *status.WriteRequest) (any, error) {
	var mismatch bool
	value, err := s.update(ctx, name, secret, request.WaitMS, func(old dmutex.Value) dmutex.Value {
		mismatch = request.IfData != nil && !bytes.Equal(old.Data, request.IfData)
		if mismatch {
			return old
		}
		next := dmutex.Value{Data: request.Data}
		if request.TTLMS > 0 && len(request.Data) > 0 {
			next.Expires = s.cfg.Node.Now().Add(milliseconds(request.TTLMS))
		}
		return next
	})
	if err == nil && mismatch {
		err = &client.Error{Code: client.CodeMismatch, Message: fmt.Sprintf("the value of %q is not the expected one", name), Value: valueResponse(value)}
	}
	return valueResponse(value), err
}

func valueResponse(v dmutex.Value) *status.Value {
	return &status.Value{Data: append([]byte{}, v.Data...), Expires: v.Expires.UTC()} // A nil slice would be encoded as null.
}

// update replaces the value of a lock by the result of f, and returns that result. It uses the
// lease with the secret. Without a secret, it acquires the lock for this call alone. Either way it
// excludes other callers, so even a read needs the role lock.
func (s *Server) update(ctx context.Context, name, secret string, waitMS int64, f func(dmutex.Value) dmutex.Value) (next dmutex.Value, err error) {
	from := callerOf(ctx)
	if from.retired && secret == "" {
		return next, errUnauthorized()
	}
	if err := from.require(apitoken.Lock, name); err != nil {
		return next, err
	}
	if secret == "" {
		err = s.underLock(ctx, waitMS, func(ctx context.Context, opts ...dmutex.Option) error {
			return s.cfg.Node.Update(ctx, name, func(old dmutex.Value) dmutex.Value {
				next = f(old)
				return next
			}, opts...)
		})
		return next, err
	}
	err = s.underLease(ctx, name, secret, func(ctx context.Context, held proxy.Lease) error {
		return held.Update(ctx, func(data []byte, expires time.Time) ([]byte, time.Time) {
			next = f(dmutex.Value{Data: data, Expires: expires})
			return next.Data, next.Expires
		})
	})
	return next, err
}

// underLease calls work with the lease that has the given secret. It does not renew that lease.
func (s *Server) underLease(ctx context.Context, name, secret string, work func(context.Context, proxy.Lease) error) error {
	l, err := s.leases.find(ticketOf(name, secret))
	if err != nil {
		return err
	}
	l.mu.Lock()
	held := l.held
	reported := l.reported
	l.mu.Unlock()
	if !reported {
		return errNotAcquired()
	}
	ctx, cancel := withStorageTimeout(ctx, client.StorageTTLs*s.cfg.TTL)
	defer cancel()
	if err = work(ctx, held); err == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sync()
	if l.ended != nil {
		return l.ended
	}
	return err
}

// underLock calls work, which acquires a lock with the given options and releases it again.
func (s *Server) underLock(ctx context.Context, waitMS int64, work func(context.Context, ...dmutex.Option) error) error {
	if s.isClosing() {
		return errClosing()
	}
	if err := s.leases.takeConn(); err != nil {
		return err
	}
	defer s.leases.freeConn()
	wait := milliseconds(cmp.Or(waitMS, defaultWaitMS))
	ctx, cancel := withStorageTimeout(ctx, wait+client.StorageTTLs*s.cfg.TTL)
	defer cancel()
	err := work(ctx, dmutex.WithMaxWait(wait), dmutex.WithLabel("value"))
	if errors.Is(err, dmutex.ErrLost) {
		return lossOf(err)
	}
	return err
}

// withStorageTimeout limits a read or a write. A plain timeout would be reported as "busy", which
// tells the caller that nothing has changed.
func withStorageTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, errMembersTooSlow())
}
