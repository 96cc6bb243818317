package server

import (
	"cmp"
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file holds back new acquire calls while the node has no room for them. Most calls that wait
// here have no lease yet, so they cost little if they give up. screen.go makes it cheaper still.

// maxUnadmitted limits the new requests of one prefix that the node has not admitted yet. A flood
// of one prefix therefore delays the other prefixes by only so many calls.
const maxUnadmitted = 16

// newCall is an acquire call that the node has not seen yet.
type newCall struct {
	name     string
	prefix   string
	patience time.Duration // How long the call may wait for admission.
	polls    bool          // The call must get a response before that time has passed.
}

// permit is the right of a new call to enter the node.
type permit struct {
	free   func() // It must be called when the node has admitted the request, or the call has ended.
	waited time.Duration
}

// blocker blocks a call until it has a permit.
type blocker interface {
	// wake ends the current or next call of await. It does not block.
	wake()
	// await reports whether wake is called before the timeout, and before the caller leaves.
	await(timeout time.Duration) bool
}

// hasBacklog reports whether calls wait for admission.
func (s *Server) hasBacklog() bool { return s.unadmitted.Waiting() > 0 }

// isRepetition reports whether an acquire call belongs to an existing lease.
func (s *Server) isRepetition(name string, request *wire.AcquireRequest) bool {
	return request.Secret != "" && s.leases.has(ticketOf(name, request.Secret))
}

// newCallOf describes an acquire call. The argument poll is the effective value of poll_ms.
func (s *Server) newCallOf(name, prefix string, request *wire.AcquireRequest, poll time.Duration) newCall {
	patience := cmp.Or(milliseconds(request.WaitMS), s.pace())
	return newCall{name: name, prefix: prefix, patience: patience, polls: 0 < poll && poll < patience}
}

// refuse counts a call that fails before its admission, and returns its error.
func (s *Server) refuse(call newCall) error {
	s.cfg.Node.Backlog().Refused.Add(1)
	return admission.Overloaded(call.name)
}

// requestPermit queues a new call, and returns its permit. If the call must wait, await is not nil.
// It blocks until the permit is valid, and frees the permit if it returns an error.
func (s *Server) requestPermit(call newCall, w blocker) (granted permit, await func() error) {
	// The goroutines of admitted calls could overtake each other, so the calls for one lock are
	// serial.
	queued := &admission.Call{Lock: call.name, Serial: true, Timeout: call.patience, Admit: w.wake}
	free, ok := s.unadmitted.Take(call.prefix, queued)
	if ok {
		return permit{free: free}, nil
	}
	return permit{free: free}, func() error {
		backlog := s.cfg.Node.Backlog()
		backlog.Waiting.Add(1)
		defer backlog.Waiting.Add(-1)
		if w.await(call.patience) {
			return nil
		}
		free()
		return s.refuse(call)
	}
}

// awaitPermit blocks until a new call has a permit, or returns the response that ends the call. It
// refuses a call at once if the calls that already wait need more than its patience.
//
// A call that polls gets no permit here. It must keep its place between its polls, so its lease
// waits instead.
func (s *Server) awaitPermit(call newCall, w blocker) (permit, error) {
	switch {
	case s.unadmitted.ExpectedWait(call.prefix) > call.patience:
		return permit{}, s.refuse(call)
	case call.polls:
		return permit{}, nil
	}
	granted, await := s.requestPermit(call, w)
	if await == nil {
		return granted, nil
	}
	if err := s.leases.takeConn(call.prefix); err != nil {
		granted.free()
		return permit{}, err
	}
	defer s.leases.freeConn(call.prefix)
	began := time.Now()
	if err := await(); err != nil {
		return permit{}, err
	}
	granted.waited = time.Since(began)
	return granted, nil
}

// awaitAdmission blocks until an acquire call may create its lease, and deducts that time from the
// request. The caller must free the permit, which may be zero.
func (s *Server) awaitAdmission(ctx context.Context, name string, request *wire.AcquireRequest) (permit, error) {
	granted := takeScreenedPermit(ctx)
	if granted.free == nil && !s.isRepetition(name, request) {
		from := auth.CallerOf(ctx)
		call := s.newCallOf(name, from.Scope.Prefix, request, pollTime(ctx, request.PollMS))
		var err error
		if granted, err = s.awaitPermit(call, newHandlerBlocker(ctx.Done(), from.Validity.Revoked())); err != nil {
			return permit{}, err
		}
	}
	if request.WaitMS > 0 {
		request.WaitMS = max(1, request.WaitMS-granted.waited.Milliseconds())
	}
	return granted, nil
}

// handlerBlocker is the blocker of a call that has reached its handler.
type handlerBlocker struct {
	woken         chan struct{}
	left, revoked <-chan struct{}
}

func newHandlerBlocker(left, revoked <-chan struct{}) *handlerBlocker {
	return &handlerBlocker{woken: make(chan struct{}), left: left, revoked: revoked}
}

func (w *handlerBlocker) wake() { close(w.woken) }

func (w *handlerBlocker) await(timeout time.Duration) bool {
	select {
	case <-w.woken:
		return true
	case <-time.After(timeout):
	case <-w.left:
	case <-w.revoked:
	}
	return false
}
