package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file implements the four calls for a lease, which docs/reference/HTTP-REFERENCE.md
// describes.

const (
	// requiredTokenTime is how long acquire holds a lock while it waits for a required fencing
	// token.
	requiredTokenTime = 2 * time.Second
	// untilWaitEnds is the timeout of an acquire call without poll_ms. It exceeds the largest
	// wait_ms, so the wait for the lock always ends first.
	untilWaitEnds = 2 * maxWaitMS * time.Millisecond
)

// serveAcquire serves POST /v1/locks/{name}/acquire. It ignores the boot ID and the process of a
// caller on another machine. It also ignores a process in another PID namespace. Otherwise the exit
// of an unrelated process with the same ID could release the lock.
func (s *Server) serveAcquire(w http.ResponseWriter, r *http.Request, name string) {
	acquire := func(ctx context.Context, name string, request *wire.AcquireRequest) (any, error) {
		if s.hasRemoteAddress(r) {
			ip, _, _ := net.SplitHostPort(r.RemoteAddr)
			request.Host = cmp.Or(request.Host, ip)
		}
		remote := s.isRemote(r)
		if remote { // The clones of a running virtual machine have the same boot ID.
			request.BootID = ""
			request.Process = wire.Process{}
		}
		if request.Process.Namespace != s.cfg.PIDNamespace {
			request.Process = wire.Process{}
		}
		response, err := s.acquire(ctx, name, request, remote)
		if err == nil && prefers(r, wire.PreferValue) {
			response.Tentative = s.readTentative(ctx, name, response.Secret)
		}
		return response, err
	}
	serveCall(w, r, name, &wire.AcquireRequest{TTLMS: omittedTTLMS}, validateAcquire, acquire)
}

// isRemote reports whether a request may come from another host. That is true of every request on
// a program's own server, because a reverse proxy makes all callers seem local.
func (s *Server) isRemote(r *http.Request) bool {
	return mountOf(r.Context()) != nil || s.hasRemoteAddress(r)
}

// hasRemoteAddress reports whether the connection of a request comes from another host. A container
// with a network of its own counts as another host.
func (s *Server) hasRemoteAddress(r *http.Request) bool {
	local, overTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // An invalid address counts as remote.
	if !overTCP || from.Addr().IsLoopback() || from.Addr() == local.AddrPort().Addr().Unmap() {
		return false
	}
	return s.cfg.IsOwnIP == nil || !from.IsValid() || !s.cfg.IsOwnIP(from.Addr())
}

// acquire waits for the lock, and returns the lease. If remote is set, the caller runs on another
// host.
func (s *Server) acquire(
	ctx context.Context, name string, request *wire.AcquireRequest, remote bool,
) (*wire.LeaseResponse, error) {
	granted, err := s.awaitAdmission(ctx, name, request)
	if err != nil {
		return nil, err
	}
	secret := cmp.Or(request.Secret, rand.Text())
	l, err := s.openAndLockLease(auth.CallerOf(ctx), name, secret, request, granted)
	if err != nil {
		return nil, err
	}
	defer l.mu.Unlock()
	defer l.scheduleCheck()
	if err := l.noteCall(auth.CallerOf(ctx), request); err != nil {
		return nil, err
	}
	l.terms.Remote = remote
	if err := l.useToken(auth.CallerOf(ctx)); err != nil {
		l.abandon()
		return nil, err
	}
	err = l.await(ctx, cmp.Or(pollTime(ctx, request.PollMS), untilWaitEnds), func() bool {
		queued := request.UntilQueued && request.WaitMS > 0 && l.wait.status.Holder != "" && !l.isBeginning()
		news := l.wait.hasNews || queued
		endsPoll := request.PollMS > 0 && news
		return l.held != nil || endsPoll
	})
	if err == nil && l.held != nil {
		err = l.awaitToken(ctx, request)
	}
	l.sync()
	if l.ended != nil {
		return nil, l.ended
	}
	if err = cmp.Or(err, ctx.Err(), auth.CallerOf(ctx).Validity.Check()); err != nil {
		l.abandon()
		return nil, err
	}
	if l.held == nil {
		l.extend(s.ttl())
		if l.wait.job != nil && l.wait.job.isAwaited { // The request blocks the lock, and no response has promised it.
			l.shorten(l.pace())
		}
		return nil, l.stillWaiting()
	}
	// An HTTP proxy may accept this response although the caller has disconnected. A long ttl_ms
	// would then block the lock for nothing, so it takes effect only with the first renewal.
	if !l.hold.reported {
		l.terms.Expires = 0
	}
	// A caller that keeps repeating the call does not receive the responses in time. It cannot use
	// the lock, so it must not keep it.
	if !l.hold.reported || s.cfg.Clock() < l.hold.adoptedAt+l.ttl() {
		l.extend(l.ttl())
	}
	return l.grant(secret, request), nil
}

// grant returns the response to an acquire call that has succeeded. The caller must hold l.mu.
func (l *lease) grant(secret string, request *wire.AcquireRequest) *wire.LeaseResponse {
	s, name := l.server, l.name
	response := l.report(s.cfg.Clock())
	if l.wait.job != nil {
		response.Warning = l.wait.job.warning
	}
	if admitted := time.Duration(l.wait.admittedAt.Load()); request.UntilQueued && admitted != 0 {
		response.ServiceMS = (s.cfg.Clock() - admitted).Milliseconds()
	}
	response.Lock = name
	response.Secret = secret + l.secretSuffix()
	response.ValueSecret = derive(name, secret) + l.secretSuffix()
	return response
}

// openAndLockLease returns the lease for an acquire call, with its mutex held. It creates the lease
// unless the call repeats an earlier one. It frees the permit, or passes it to the new lease.
func (s *Server) openAndLockLease(
	from auth.Caller,
	name, secret string,
	request *wire.AcquireRequest,
	granted permit,
) (*lease, error) {
	created := s.newLease(name, ticketOf(name, secret), terms{
		TTL:       milliseconds(max(0, request.TTLMS)),
		Shared:    request.Shared,
		Polls:     request.PollMS > 0,
		Job:       request.Job != nil,
		SameClock: request.BootID != "" && request.BootID == s.cfg.BootID,
	})
	created.prefix = from.Scope.Prefix
	created.wait.retriable = request.Secret != ""
	if created.terms.SameClock && s.canSee(request.Process) {
		created.terms.Caller = request.Process
	}
	created.mu.Lock() // Other calls must not see the lease before it has started to wait.
	l, err := s.leases.admit(created, from)
	if l == created {
		l.extend(s.ttl())
		l.startWaiting(request, granted)
		return l, nil
	}
	if granted.free != nil {
		granted.free()
	}
	created.mu.Unlock()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	if l.ended == nil && l.held == nil && l.wait.timer != nil {
		l.wait.timer.Reset(milliseconds(request.WaitMS))
	}
	return l, nil
}

func (s *Server) newLease(name, ticket string, t terms) *lease {
	return &lease{
		server:  s,
		name:    name,
		ticket:  ticket,
		terms:   t,
		mu:      async.NewMutex(),
		writes:  writeOrder{storing: make(chan struct{}, 1), gate: make(chan struct{}, 1)},
		changed: make(chan struct{}),
	}
}

// awaitToken waits for the fencing token if the acquire call asks for one. If a required token does
// not arrive, awaitToken releases the lock. The caller must hold l.mu.
func (l *lease) awaitToken(ctx context.Context, request *wire.AcquireRequest) error {
	timeout := min(milliseconds(request.TokenWaitMS), l.pace()/4)
	if request.Token {
		timeout = requiredTokenTime
	}
	if timeout == 0 || l.terms.Shared {
		return nil
	}
	l.fetchToken()
	if err := l.await(ctx, timeout, l.tokenDecided); err != nil || l.hasToken() || !request.Token || ctx.Err() != nil {
		return err
	}
	if err := auth.CallerOf(ctx).Validity.Check(); err != nil {
		return err
	}
	noQuorum := status.CodeNoQuorum.Errorf(
		`too few members responded to issue a fencing token; try again, and check "dmutex members"`)
	failure := cmp.Or(l.hold.tokenRefusal, l.server.explainNoQuorum(noQuorum))
	if l.hold.reported { // The caller may already be working under the lease.
		return failure
	}
	l.refuse(failure)
	return nil
}

// refuse ends a request whose caller has not yet been told that it holds the lock, and releases the
// lock if it was acquired. The caller must hold l.mu.
func (l *lease) refuse(response *status.Error) {
	if l.ended == nil && l.held != nil {
		_ = l.held.End(proxy.Ending{Unstarted: true}) // Nobody works under the lease, so a loss is harmless.
	}
	l.end(response)
}

// abandon handles an acquire call that ends without a lease in its response, usually because the
// caller has disconnected. The caller must hold l.mu.
func (l *lease) abandon() {
	switch {
	case l.hold.reported || l.calls > 0: // Another call has received the lease, or is waiting for it.
	case l.wait.retriable:
		l.terms.Expires = l.server.cfg.Clock() + min(l.server.pace()/4, l.ttl())
	default:
		l.unlock(status.ReasonReleased, proxy.Ending{})
	}
}

// renew serves POST /v1/locks/{name}/renew.
func (s *Server) renew(ctx context.Context, name string, request *wire.RenewRequest) (any, error) {
	return s.renewAndWait(ctx, name, &wire.WatchRequest{Secret: request.Secret})
}

// renewAndWait serves POST /v1/locks/{name}/watch. It renews the lease, and then delays its
// response until the lease changes or wait_ms has passed.
func (s *Server) renewAndWait(ctx context.Context, name string, request *wire.WatchRequest) (any, error) {
	arrived := s.cfg.Clock()
	l, err := s.leases.find(ticketOf(name, request.Secret))
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	grace := nextCallTime
	defer func() { l.expectCallWithin(grace) }()
	if err := l.renew(auth.CallerOf(ctx), request.Secret); err != nil {
		return nil, err
	}
	if request.Token && l.terms.Shared {
		return nil, errSharedToken()
	}
	if request.Command != (wire.Command{}) {
		if err := l.register(request.Command); err != nil {
			return nil, err
		}
	}
	if request.Token {
		l.fetchToken()
	}
	known := l.hold.reportedStepDown
	changed := func() bool {
		tokenDecided := request.Token && l.tokenDecided()
		return tokenDecided || l.stepDown() != known
	}
	// The error means that too many calls are blocking already. This call then responds at once,
	// like a plain renewal.
	_ = l.await(ctx, pollTime(ctx, request.WaitMS), changed)
	if hasPolled := s.cfg.Clock()-arrived > nextPollTime && ctx.Err() == nil; hasPolled {
		grace = nextPollTime
	}
	if err := cmp.Or(l.endOfWatch(), auth.CallerOf(ctx).Validity.Check()); err != nil {
		return nil, err
	}
	if request.Token && l.hold.tokenRefusal != nil {
		return nil, l.hold.tokenRefusal
	}
	return l.report(arrived), nil
}

// endOfWatch returns the error for a lease that has ended since its renewal. The deadline of a lease that
// was saved for the next agent still holds. The caller must hold l.mu.
func (l *lease) endOfWatch() error {
	l.sync()
	if l.ended != nil && !l.suspended {
		return l.ended
	}
	return nil
}

// renew restarts the TTL of the lease for a caller that has its secret. The caller must hold l.mu.
func (l *lease) renew(from auth.Caller, secret string) error {
	if err := l.checkSecret(secret); err != nil {
		return err
	}
	return l.renewFor(from)
}

// renewFor is renew for a caller that has proved that it has the secret. The caller must hold l.mu.
func (l *lease) renewFor(from auth.Caller) error {
	if err := l.useToken(from); err != nil {
		return err
	}
	l.sync()
	switch {
	case l.ended != nil:
		return l.ended
	case l.server.stopIsOver():
		return errClosing()
	case l.server.isStopFinal():
		l.extend(l.ttl())
	default:
		l.extend(l.terms.TTL)
	}
	return nil
}

// release serves POST /v1/locks/{name}/release. It also accepts the secret of a request, whose
// caller may not know yet whether the lock has been acquired.
func (s *Server) release(_ context.Context, name string, request *wire.ReleaseRequest) (any, error) {
	if request.Unstarted {
		defer s.discardLostAttempt(name, request.Secret) // The call may be the first to notice the loss.
	}
	l, err := s.leases.withdraw(ticketOf(name, request.Secret))
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.checkSecret(request.Secret); err != nil && namesLease(request.Secret) {
		return nil, err
	}
	ending := proxy.Ending{Detail: request.Detail, GaveUp: request.GaveUp, Unstarted: request.Unstarted}
	ending.ByHolder = namesLease(request.Secret)
	if !l.unlock(status.ReasonReleased, ending) {
		return nil, cmp.Or(l.ended, errClosing())
	}
	return &wire.ReleaseResponse{Released: true}, nil
}
