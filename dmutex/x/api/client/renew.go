package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// firstRenewalDelay postpones the first renewal of a lease. A lease that is released
	// sooner costs only an acquire and a release call on one connection.
	firstRenewalDelay = 25 * time.Millisecond
	// minRenewInterval limits the rate of renewals, however quickly the agent responds.
	minRenewInterval = 5 * time.Millisecond
	// maxPace is the longest TTL that sets the pace of renewals, as in package proxy. Frequent
	// renewals keep the caller's deadline close to the agent's, so both survive the same outages.
	maxPace = 3 * time.Second
)

// warningOf returns the problem that a successful response reports, or nil.
func warningOf(r *wire.LeaseResponse) error {
	switch {
	case r.Restarting:
		return status.CodeClosed.Errorf("the agent is restarting")
	case r.Losing != nil && r.Losing.Overloaded:
		message := "overloaded: " + explain.Overload
		return &status.Error{Code: status.CodeNoQuorum, Message: message, Waiting: *r.Losing}
	case r.Losing != nil:
		message := cmp.Or(r.Losing.Diagnosis, "too few members respond to extend the lease")
		return &status.Error{Code: status.CodeNoQuorum, Message: message, Waiting: *r.Losing}
	}
	return nil
}

// deadlineOf returns the deadline on the client's clock, given the times at which the request was
// sent and the response was received.
func deadlineOf(r *wire.LeaseResponse, sent, received time.Duration) time.Duration {
	// Equal boot IDs do not prove that the clocks are equal, because of time namespaces. The
	// agent's reading must also lie between the client's two readings.
	if now := time.Duration(r.NowNS); r.DeadlineNS != 0 && sent <= now && now <= received {
		return time.Duration(r.DeadlineNS)
	}
	return sent + time.Duration(r.ValidMS)*time.Millisecond
}

// update applies the response to a request that was sent at the given time. It reports whether the
// response is fresh, which means that more than half of the lease time that it reports still
// remains.
func (l *Lease) update(r *wire.LeaseResponse, sent time.Duration) (fresh bool) {
	now := l.client.cfg.Clock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = max(l.deadline, deadlineOf(r, sent, now))
	l.token = max(l.token, r.Token)
	l.observed = r.Observed
	if l.expiry != nil && !l.released {
		l.expiry.Reset(l.deadline - now)
	}
	if r.StepDown != (wire.StepDown{}) {
		l.stepDown = r.StepDown
		l.signalStepDown()
	}
	return l.deadline-now > time.Duration(r.ValidMS)*time.Millisecond/2
}

// hasAged reports whether the lease has lost more of its validity than it normally does between
// two renewals. Such a lease survives only shorter outages.
func (l *Lease) hasAged(r *wire.LeaseResponse) bool {
	return time.Duration(r.ValidMS)*time.Millisecond-l.untilDeadline() > l.pace()/8
}

// keepRenewing makes one renewal after another. Each one is a long poll, so that a loss is
// noticed immediately.
func (l *Lease) keepRenewing(ctx context.Context) {
	pause := min(firstRenewalDelay, l.ttl/64)
	fresh := true
	for async.Sleep(ctx, pause) {
		var request wire.WatchRequest
		if fresh {
			request.WaitMS = ceilMS(l.renewInterval())
		}
		began := time.Now()
		response, isFresh, err := l.renew(ctx, request)
		fresh = isFresh
		pause = minRenewInterval - time.Since(began)
		if err != nil {
			pause = min(retryPause, l.ttl/16)
		}
		if ctx.Err() != nil {
			return
		}
		if l.onRenewal != nil {
			l.onRenewal(errors.Join(err, warningOf(response)))
		}
		if reasonOf(err) == status.ReasonUnknown || errors.Is(err, ErrLoadBalancer) {
			// The agent has crashed and forgotten the lease, or the calls reach other agents. The
			// members honor the deadline anyway.
			return
		}
	}
}

// renewInterval returns how long the agent should wait before it answers a renewal. When the
// deadline is close, the caller must learn of its extension at once, so the client renews more
// often.
func (l *Lease) renewInterval() time.Duration {
	if l.untilDeadline() < l.ttl/2 {
		return l.pace() / 64
	}
	return l.pace() / 16
}

func (l *Lease) pace() time.Duration { return min(l.ttl, maxPace) }

// renew sends a renewal, and waits for its response for half of the TTL, because the link may be
// slow. The connection may also be stuck in the backoff of TCP after an outage. While the response
// is overdue, renew therefore tries other connections, and fails as soon as one of them works.
func (l *Lease) renew(
	ctx context.Context,
	request wire.WatchRequest,
) (response *wire.LeaseResponse, fresh bool, err error) {
	wait := time.Duration(request.WaitMS) * time.Millisecond
	if l.ttl > maxPace {
		var abandon context.CancelCauseFunc
		ctx, abandon = context.WithCancelCause(ctx)
		defer abandon(nil)
		overdue := wait + maxPace/2
		defer time.AfterFunc(overdue, func() {
			l.renewUntilAnswered(ctx)
			abandon(&UnreachableError{Addr: l.agent.String(), Timeout: overdue})
		}).Stop()
	}
	return l.sendRenewal(ctx, request, wait+max(l.ttl/2, time.Second))
}

// renewUntilAnswered makes short calls until the agent responds or ctx is done.
func (l *Lease) renewUntilAnswered(ctx context.Context) {
	for {
		_, _, err := l.sendRenewal(ctx, wire.WatchRequest{}, maxPace/2)
		if (attempt{l.agent, err}).responded() || !async.Sleep(ctx, retryPause) {
			return
		}
	}
}

// sendRenewal makes one call of POST /watch, which is a renewal with a long poll. It ends the lease
// if the agent reports that the lease has ended.
func (l *Lease) sendRenewal(
	ctx context.Context,
	request wire.WatchRequest,
	timeout time.Duration,
) (response *wire.LeaseResponse, fresh bool, err error) {
	request.Secret = l.secret
	response = &wire.LeaseResponse{}
	sent := l.client.cfg.Clock()
	err = l.client.callLease(ctx, l.agent, l.name, "watch", request, response, timeout)
	l.checkDeadline()
	if err == nil {
		return response, l.update(response, sent), nil
	}
	switch {
	case errors.Is(err, status.CodeLost) && reasonOf(err) != status.ReasonUnknown:
		l.lose(err)
	case errors.Is(err, ErrLoadBalancer) && !l.supervised: // A command must keep its grace period.
		lost := status.CodeLost.Errorf("lock %q was lost", l.name).WithCause(errors.Unwrap(err))
		lost.Reason = status.ReasonExpired
		l.lose(lost)
	}
	return &wire.LeaseResponse{}, false, err
}

// renewReliably repeats a renewal until the agent responds, the lease ends, or ctx is done.
func (l *Lease) renewReliably(ctx context.Context, request wire.WatchRequest) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(context.Cause(l.ctx)) })()
	for ctx.Err() == nil {
		if _, _, err := l.renew(ctx, request); !isTemporary(err) {
			return err
		}
		async.Sleep(ctx, retryPause)
	}
	return context.Cause(ctx)
}

// Register reports the command that is about to run under the lease. The command must not start
// until Register has returned nil. Otherwise the agent could release the lock when the caller dies,
// while the command is still running. Register retries until the lease ends or ctx is done.
func (l *Lease) Register(ctx context.Context, command wire.Command) error {
	return l.renewReliably(ctx, wire.WatchRequest{Command: command})
}

// apiToken returns the API token for a call that cannot be repeated with another token. If the
// client knows several, a renewal shows which of them the agent accepts for this lease.
func (l *Lease) apiToken(ctx context.Context) (token string) {
	ctx, cancel := context.WithTimeout(ctx, responseSlack)
	defer cancel()
	known, _ := l.client.creds.currentTokens(ctx, false) // There is no error, because a token has acquired the lease.
	request, err := newRequest(l.agent, http.MethodPost, lockPath(l.name)+"/watch", wire.WatchRequest{Secret: l.secret})
	if len(known) == 1 || err != nil {
		return known[0].text
	}
	// After an error, the last candidate is the best guess.
	_ = l.client.creds.authenticate(ctx, func(candidate string) error {
		token = candidate
		return l.client.exchange(ctx, l.agent, withToken(ctx, request, token), &struct{}{}, responseSlack)
	})
	return token
}

// Monitor returns a connection that the agent closes when the lease ends or the agent stops. A
// caller that is about to be suspended passes it to another process, which wakes the caller when
// the connection is closed. The caller must not read from the connection, and must close it.
func (l *Lease) Monitor(ctx context.Context) (net.Conn, error) {
	body := wire.WatchRequest{Secret: l.secret, WaitMS: maxWait.Milliseconds()}
	request, err := newRequest(l.agent, http.MethodPost, lockPath(l.name)+"/watch", body)
	if err != nil {
		return nil, err
	}
	request = withToken(ctx, request, l.apiToken(ctx))
	request.Close = true
	conn, err := l.agent.address.dial(ctx, "tcp", l.agent.ipPort)
	if err != nil {
		return nil, err
	}
	sent := l.client.cfg.Clock()
	if err := request.Write(conn); err != nil {
		_ = conn.Close()
		return nil, err
	}
	// If the agent stops for a restart, its response carries the lease's final deadline. The
	// restarted agent must renew the lease before then.
	go func() {
		var last wire.LeaseResponse
		response, err := http.ReadResponse(bufio.NewReader(conn), request)
		if err == nil && decodeResponse(response, &last) == nil {
			l.update(&last, sent)
		}
	}()
	if secure, ok := conn.(*tls.Conn); ok {
		return secure.NetConn(), nil // The other process needs the socket itself.
	}
	return conn, nil
}
