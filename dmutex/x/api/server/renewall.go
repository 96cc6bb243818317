package server

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file implements POST /v1/renew. A process with many leases needs one connection and one poll
// for all of them.

const (
	// maxRenewAllBytes has room for [wire.MaxRenewed] names in any encoding.
	maxRenewAllBytes = 1 << 20
	// maxRenewAllReads limits the calls with a prefix whose bodies are in memory.
	maxRenewAllReads = 32
	// keptConns is how many leases of one call keep their reserved connections. The call needs only one.
	// With a single reservation, however, the release of that lease would let a flood take the call's connection.
	keptConns = 4
)

// follower is a call that waits for news of several leases. A lease has at most one, so the memory of
// all followers is bounded by the number of leases.
type follower struct {
	news  chan struct{}
	conns int          // The connections that its leases have reserved. Only the call itself uses this field.
	held  atomic.Int64 // The number of leases that their caller has not released.
}

// renewal is one lease of a call. Either lease or err is nil.
type renewal struct {
	lease *lease
	err   error
}

func validateRenewAll(r *wire.RenewAllRequest) error {
	if len(r.Leases) == 0 || len(r.Leases) > wire.MaxRenewed {
		return badRequest(`leases has %d entries: send 1 to %d, each as {"lock": "...", "secret": "..."}`,
			len(r.Leases), wire.MaxRenewed)
	}
	if r.Set != "" && len(r.Leases) > 1 {
		return badRequest("a call with set lists only the first lease of that set")
	}
	return validateWait("wait_ms", r.WaitMS)
}

// renewAllCall is a call that has renewed its leases. It has none if it has named a set that has ended.
type renewAllCall struct {
	follower

	renewals []renewal
	set      *leaseSet
	namesSet bool
	wait     time.Duration
}

// serveRenewAll serves POST /v1/renew.
func (s *Server) serveRenewAll(w http.ResponseWriter, r *http.Request, _ string) {
	arrived := s.cfg.Clock()
	call, err := s.renewAll(w, r)
	if err != nil {
		writeError(w, err)
		return
	}
	response := wire.RenewAllResponse{Leases: make([]wire.Renewal, len(call.renewals))}
	if len(call.renewals) > 0 {
		s.awaitNews(r.Context(), &call.follower, call.wait)
		call.conclude(&response, arrived, s.pace()/256)
	}
	if err := auth.CallerOf(r.Context()).Validity.Check(); err != nil {
		writeError(w, err)
		return
	}
	keepIfPolling(w, s.cfg.Clock()-arrived)
	writeJSON(w, http.StatusOK, response)
}

// renewAll reads the request, and renews its leases. The call keeps no reference to its body while it waits.
func (s *Server) renewAll(w http.ResponseWriter, r *http.Request) (*renewAllCall, error) {
	from := auth.CallerOf(r.Context())
	ctx, cancel := context.WithTimeout(r.Context(), bodyTimeout)
	defer cancel()
	free, err := s.pools.renewals.Await(ctx, from.Share())
	if err != nil {
		return nil, err
	}
	defer free()
	var request wire.RenewAllRequest
	if err := readBody(w, r, maxRenewAllBytes, &request, validateRenewAll); err != nil {
		return nil, err
	}
	// If the token permits none of the leases, the whole call fails, so that the caller tries its previous token.
	isPermitted := func(key wire.LeaseKey) bool { return from.Require(access.RoleLock, key.Lock) == nil }
	if !slices.ContainsFunc(request.Leases, isPermitted) {
		return nil, from.Require(access.RoleLock, request.Leases[0].Lock)
	}
	call := &renewAllCall{namesSet: request.Set != "", wait: pollTime(r.Context(), request.WaitMS)}
	call.news = make(chan struct{}, 1)
	if call.namesSet {
		s.renewSet(call, from, request.Leases[0], request.Set)
	} else {
		s.renewListed(call, from, request.Leases)
	}
	return call, nil
}

// renewListed renews the leases of a call, and makes them a set.
func (s *Server) renewListed(c *renewAllCall, from auth.Caller, keys []wire.LeaseKey) {
	leases := make([]*lease, len(keys))
	c.set = newLeaseSet(leases) // Nobody knows its name before the response.
	c.held.Store(int64(len(keys)))
	for i, key := range keys {
		err := from.Require(access.RoleLock, key.Lock)
		if err == nil {
			leases[i], err = s.leases.find(ticketOf(key.Lock, key.Secret))
		}
		if err == nil {
			err = c.follow(leases[i], func(l *lease) error { return l.renew(from, key.Secret) })
		}
		c.add(leases[i], err)
	}
}

// renewSet renews the leases of a set, unless it has ended.
func (s *Server) renewSet(c *renewAllCall, from auth.Caller, first wire.LeaseKey, name string) {
	var leases []*lease
	c.set, leases = s.findSet(first, name)
	c.held.Store(int64(len(leases)))
	c.renewals = make([]renewal, 0, len(leases))
	for _, l := range leases {
		err := from.Require(access.RoleLock, l.name)
		if err == nil {
			err = c.follow(l, func(l *lease) error { return l.renewFor(from) })
		}
		c.add(l, err)
	}
}

// add records the renewal of a lease. A failure ends the wait of the call, and its set.
func (c *renewAllCall) add(l *lease, err error) {
	if err != nil {
		l = nil
		c.set.leases.Store(nil)
		async.Signal(c.news)
	}
	c.renewals = append(c.renewals, renewal{lease: l, err: err})
}

// follow renews a lease, and makes the call its follower.
func (c *renewAllCall) follow(l *lease, renew func(*lease) error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.scheduleCheck()
	if err := renew(l); err != nil {
		return err
	}
	if l.hold.follower != nil {
		async.Signal(l.hold.follower.news)
	}
	l.hold.follower = &c.follower
	if !c.namesSet {
		l.moveTo(c.set)
	}
	c.shareConn(l)
	l.tellFollower()
	return nil
}

// conclude sets the results of a call that has arrived at a reading of Config.Clock.
func (c *renewAllCall) conclude(response *wire.RenewAllResponse, arrived, tolerance time.Duration) {
	for i, renewed := range c.renewals {
		response.Leases[i] = renewed.conclude(&c.follower, arrived)
	}
	if c.namesSet {
		response.Common = commonResult(response.Leases, tolerance)
	}
	if response.Common != nil {
		response.Leases = []wire.Renewal{}
	}
	if c.set.leases.Load() != nil {
		response.Set = c.set.name
	}
}

// shareConn counts the reserved connection of a lease, or frees it if f has enough. The caller must hold l.mu.
func (f *follower) shareConn(l *lease) {
	switch {
	case !l.terms.Polls:
	case f.conns < keptConns:
		f.conns++
	case l.calls == 0:
		l.terms.Polls = false
		l.server.leases.freeConn(l.prefix)
	}
}

// tellFollower ends the wait of the lease's follower if there is news. The caller knows of its own
// release, so that counts only if no lease is left. The caller must hold l.mu.
func (l *lease) tellFollower() {
	f := l.hold.follower
	switch {
	case f == nil:
	case l.ended != nil:
		l.hold.follower = nil
		if l.ended.Reason != status.ReasonReleased || f.held.Add(-1) == 0 {
			async.Signal(f.news)
		}
	case l.stepDown() != l.hold.reportedStepDown:
		async.Signal(f.news)
	}
}

// awaitNews blocks like [lease.await]. If too many calls are blocking already, it returns at once.
func (s *Server) awaitNews(ctx context.Context, f *follower, wait time.Duration) {
	from := auth.CallerOf(ctx)
	if wait == 0 {
		return
	}
	if f.conns == 0 {
		if s.leases.takeConn(from.Scope.Prefix) != nil {
			return
		}
		defer s.leases.freeConn(from.Scope.Prefix)
	}
	select {
	case <-f.news:
	case <-time.After(wait):
	case <-ctx.Done():
	case <-from.Validity.Revoked():
	}
}

// conclude returns the result for a call that has arrived at a reading of Config.Clock.
func (r renewal) conclude(f *follower, arrived time.Duration) wire.Renewal {
	l := r.lease
	if l == nil {
		return wire.Renewal{Error: bodyOf(r.err)}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hold.follower == f {
		l.hold.follower = nil
	}
	if err := l.endOfWatch(); err != nil {
		return wire.Renewal{Error: bodyOf(err)}
	}
	return wire.Renewal{Lease: l.report(arrived)}
}
