package server

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file orders the storage calls, which read or write the value or the job record of a lock
// under a lease. A request can arrive long after its caller has abandoned it, and a proxy can
// repeat it. The lease prevents such a write from taking effect after a call of the next holder. A
// sequence number prevents it from taking effect after a later call under the same lease.

// storageMode is a set of flags that describe a storage call.
type storageMode uint8

const (
	reads   storageMode = 1 << iota
	writes              // The call may change something.
	ofValue             // The call is for the value, not for the job.
)

// storageWork is the part of a storage call that uses the node's lease.
type storageWork func(ctx context.Context, held proxy.Lease) (any, error)

// storageFunc serves a storage call whose body is valid, and returns the body of the response.
type storageFunc[B any] func(ctx context.Context, name string, held proxy.Lease, body *B) (any, error)

// withStorage returns the handler of a storage call.
func withStorage[B any](s *Server, mode storageMode, validate func(*B) error, call storageFunc[B]) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		serveCall(w, r, name, new(B), validate, func(ctx context.Context, name string, body *B) (any, error) {
			return s.inOrder(ctx, name, r.Header, mode, func(ctx context.Context, held proxy.Lease) (any, error) {
				return call(ctx, name, held, body)
			})
		})
	}
}

// validateNothing is the validation of a body that has no invalid values.
func validateNothing[B any](*B) error { return nil }

func parseStorageHeader(header http.Header) (secret string, sequence uint64, err error) {
	secret = header.Get(wire.SecretHeader)
	if secret == "" {
		return "", 0, badRequest("this call needs a lease: "+
			"acquire the lock, and send the secret of the response in the header %s", wire.SecretHeader)
	}
	sequence, err = strconv.ParseUint(header.Get(wire.SequenceHeader), 10, 64)
	if err != nil || sequence == 0 {
		return "", 0, badRequest("this call needs the header %s: "+
			"send 1 in the first call under a lease, and a higher number in each further one", wire.SequenceHeader)
	}
	return secret, sequence, nil
}

// inOrder calls work with the lease that the header names, unless the call is a write that another
// call has overtaken. The calls of one lease run one at a time. inOrder does not renew the lease.
func (s *Server) inOrder(
	ctx context.Context,
	name string,
	header http.Header,
	mode storageMode,
	work storageWork,
) (any, error) {
	secret, sequence, err := parseStorageHeader(header)
	if err != nil {
		return nil, err
	}
	l, err := s.leases.find(ticketOf(name, secret))
	if err != nil {
		return nil, err
	}
	ctx, cancel := withStorageTimeout(ctx, s.storageTimeout())
	defer cancel()
	return l.store(ctx, func() error { return l.advance(secret, sequence, mode) }, work)
}

// store waits until no other storage call of the lease runs. It then calls admit with l.mu held,
// and calls work if admit has returned nil.
func (l *lease) store(ctx context.Context, admit func() error, work storageWork) (any, error) {
	select {
	case l.writes.storing <- struct{}{}:
		defer func() { <-l.writes.storing }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	free, err := l.server.pools.updates.Await(ctx, l.prefix)
	if err != nil {
		return nil, err
	}
	defer free()
	l.mu.Lock()
	err = admit()
	held := l.held
	l.mu.Unlock()
	if err != nil {
		return nil, err
	}
	result, err := work(ctx, held)
	if err != nil {
		return nil, l.explain(err)
	}
	return result, nil
}

// advance records the sequence number of a storage call. A late read does no harm, so only a write
// is refused. The holder's numbers cannot be compared with those of delegated calls, so the holder
// must not use the value after the first of those. The caller must hold l.mu.
func (l *lease) advance(secret string, sequence uint64, mode storageMode) error {
	if err := l.checkSecret(secret); err != nil {
		return err
	}
	if mode&ofValue != 0 && l.terms.Delegated.Latest > 0 {
		return badRequest("the value secret of this lease has been used, so every call for the value must use it: "+
			"send it in the header %s", wire.ValueSecretHeader)
	}
	if mode&writes != 0 && sequence <= l.terms.Sequence {
		return status.CodeOutOfOrder.Errorf(
			"this write was ignored, because its %s %d is not above the %d of an earlier request: "+
				"read to see whether a copy of it took effect",
			wire.SequenceHeader, sequence, l.terms.Sequence)
	}
	l.terms.Sequence = max(l.terms.Sequence, sequence)
	l.saveIfStopping()
	return nil
}

// explain returns the reason why the lease has ended, or otherwise the cause of err.
func (l *lease) explain(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sync()
	if l.ended != nil {
		return l.ended
	}
	return l.server.explainNoQuorum(ErrorOf(err))
}

// storageTimeout returns the time limit of a storage call, which is at most
// [wire.StorageTimeout]. The TTL of the lease is irrelevant, because it makes no disk faster.
func (s *Server) storageTimeout() time.Duration { return 5 * s.pace() }

// withStorageTimeout limits a read or a write. A plain timeout would be reported as "busy", which
// tells the caller that nothing has changed.
func withStorageTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, errMembersTooSlow())
}
