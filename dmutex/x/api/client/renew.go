package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/x/async"
)

// maxPace is the longest TTL that sets the pace of renewals, as in package proxy.
const maxPace = 3 * time.Second

// renewal is the result of a call for one lease.
type renewal struct {
	response wire.LeaseResponse
	err      error
	isFresh  bool // See [Lease.update].
}

// untilExtension returns [wire.LeaseResponse.ExtensionMS], or zero if the call has failed.
func (r *renewal) untilExtension() time.Duration {
	return time.Duration(r.response.ExtensionMS) * time.Millisecond
}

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

func (l *Lease) pace() time.Duration { return min(l.ttl, maxPace) }

// renew renews the leases of one batch, and waits for the response for half of the TTL, because the link
// may be slow. The connection may also be stuck in the backoff of TCP after an outage. While the response
// is overdue, renew therefore tries other connections, and fails as soon as one of them works.
func renew(ctx context.Context, leases []*Lease, request wire.WatchRequest) []renewal {
	wait := time.Duration(request.WaitMS) * time.Millisecond
	first := leases[0]
	if first.ttl > maxPace {
		var abandon context.CancelCauseFunc
		ctx, abandon = context.WithCancelCause(ctx)
		defer abandon(nil)
		overdue := wait + maxPace/2
		defer time.AfterFunc(overdue, func() {
			renewUntilAnswered(ctx, leases)
			abandon(&UnreachableError{Addr: first.agent.String(), Timeout: overdue})
		}).Stop()
	}
	return sendRenewal(ctx, leases, request, wait+max(first.ttl/2, time.Second))
}

// renewUntilAnswered makes short calls until the agent responds or ctx is done.
func renewUntilAnswered(ctx context.Context, leases []*Lease) {
	for {
		results := sendRenewal(ctx, leases, wire.WatchRequest{}, maxPace/2)
		if (attempt{err: results[0].err}).responded() || !async.Sleep(ctx, retryPause) {
			return
		}
	}
}

// sendRenewal makes one call, and applies its results to the leases. Only a request for one lease may have
// a token or a command.
func sendRenewal(ctx context.Context, leases []*Lease, request wire.WatchRequest, timeout time.Duration) []renewal {
	first := leases[0]
	sent := first.client.cfg.Clock()
	var results []renewal
	if len(leases) == 1 {
		request.Secret = first.secret
		results = make([]renewal, 1)
		results[0].err = first.callRenewal(ctx, lockPath(first.name)+"/watch", request, &results[0].response, timeout)
	} else {
		results = renewSeveral(ctx, leases, request.WaitMS, timeout)
	}
	for i, l := range leases {
		l.apply(&results[i], sent)
	}
	return results
}

// leaseSet is the agent's name for the leases of a call.
type leaseSet struct {
	name   string
	leases []*Lease
}

// callRenewAll makes one call of POST /v1/renew, and a second one if the set of the leases has ended.
func callRenewAll(
	ctx context.Context, leases []*Lease, waitMS int64, timeout time.Duration,
) (response wire.RenewAllResponse, _ error) {
	request, listed := wire.RenewAllRequest{WaitMS: waitMS}, leases
	if set := leases[0].set.Swap(nil); set != nil && slices.Equal(set.leases, leases) {
		request.Set, listed = set.name, leases[:1]
	}
	for _, l := range listed {
		request.Leases = append(request.Leases, wire.LeaseKey{Lock: l.name, Secret: l.secret})
	}
	err := leases[0].callRenewal(ctx, wire.RenewAllPath, request, &response, timeout)
	switch {
	case err != nil:
		return response, err
	case request.Set != "" && response.Common != nil:
		response.Leases = slices.Repeat([]wire.Renewal{{Lease: response.Common}}, len(leases))
	case request.Set != "" && len(response.Leases) == 0:
		return callRenewAll(ctx, leases, 0, timeout)
	case len(response.Leases) != len(leases):
		return response, &UnreachableError{Addr: leases[0].agent.String(), Err: errUnexpectedResponse}
	}
	if response.Set != "" {
		leases[0].set.Store(&leaseSet{response.Set, leases})
	}
	return response, nil
}

// renewSeveral returns the result of a renewal for each lease.
func renewSeveral(ctx context.Context, leases []*Lease, waitMS int64, timeout time.Duration) []renewal {
	response, err := callRenewAll(ctx, leases, waitMS, timeout)
	results := make([]renewal, len(leases))
	for i := range results {
		switch {
		case err != nil:
			results[i].err = err
		case response.Leases[i].Error != nil:
			results[i].err = asLoss(response.Leases[i].Error)
		case response.Leases[i].Lease == nil:
			results[i].err = &UnreachableError{Addr: leases[0].agent.String(), Err: errUnexpectedResponse}
		default:
			results[i].response = *response.Leases[i].Lease
		}
	}
	renewRefused(ctx, leases, results, timeout)
	return results
}

// renewRefused repeats the renewal of those leases that the API token of a call has not permitted. The
// agent refuses that call as a whole, so the client tries its other tokens.
func renewRefused(ctx context.Context, leases []*Lease, results []renewal, timeout time.Duration) {
	var refused []*Lease
	var places []int
	for i, l := range leases {
		if rejectsToken(results[i].err) {
			refused = append(refused, l)
			places = append(places, i)
		}
	}
	if len(refused) == 0 || len(refused) == len(leases) {
		return
	}
	for i, result := range renewSeveral(ctx, refused, 0, timeout) {
		results[places[i]] = result
	}
}

// callRenewal makes a call on the connections for renewals, which no other calls can occupy.
func (l *Lease) callRenewal(ctx context.Context, path string, body, result any, timeout time.Duration) error {
	request, err := newRequest(l.agent, http.MethodPost, path, body)
	if err != nil {
		return err
	}
	ctx = context.WithValue(ctx, renewalKey{}, true)
	return l.client.sendToOneAgent(ctx, l.agent, l.name, request, result, timeout)
}

// renewalKey marks the context of a renewal.
type renewalKey struct{}

// transportFor returns the transport of a call, which must call done at its end. No flood of other calls
// may take the connection of the renewals. While there are none, one call at a time uses that connection,
// so that the first renewal need not wait for a new one.
func (c *Client) transportFor(ctx context.Context, to *address) (_ *http.Transport, done func()) {
	switch {
	case ctx.Value(renewalKey{}) != nil:
		return to.renewals, func() {}
	case c.batches.renewing.Load() == 0 && c.batches.isLent.CompareAndSwap(false, true):
		return to.renewals, func() { c.batches.isLent.Store(false) }
	}
	return to.transport, func() {}
}

// apply updates the lease, or ends it if the agent reports that it has ended.
func (l *Lease) apply(r *renewal, sent time.Duration) {
	l.checkDeadline()
	switch {
	case r.err == nil:
		r.isFresh = l.update(&r.response, sent)
		return
	case l.noteReleaseByWrite(r.err): // The write's response is on its way.
		l.stopRenewing()
	case errors.Is(r.err, status.CodeLost) && reasonOf(r.err) != status.ReasonUnknown:
		l.lose(r.err)
	case reasonOf(r.err) == status.ReasonUnknown:
		r.err = cmp.Or(l.checkAgentName(), r.err)
	case errors.Is(r.err, ErrLoadBalancer) && !l.supervised: // A command must keep its grace period.
		lost := status.CodeLost.Errorf("lock %q was lost", l.name).WithCause(errors.Unwrap(r.err))
		lost.Reason = status.ReasonExpired
		l.lose(lost)
	}
	r.response = wire.LeaseResponse{}
}

// renewReliably repeats a renewal until the agent responds, the lease ends, or ctx is done.
func (l *Lease) renewReliably(ctx context.Context, request wire.WatchRequest) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(context.Cause(l.ctx)) })()
	for ctx.Err() == nil {
		if err := renew(ctx, []*Lease{l}, request)[0].err; !isTemporary(err) {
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
