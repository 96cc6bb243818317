package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// Write describes a change of a lock's value. The zero Write deletes the value.
type Write struct {
	// Data is the new data, at most 1,024 bytes. Empty data deletes the value.
	Data []byte
	// TTL is the time after which the value expires, at most [wire.MaxRetention]. Zero means never.
	TTL time.Duration
	// Expires is the alternative to TTL. It is a time by the clocks of the members.
	Expires time.Time
	// Compare makes the write a compare-and-swap, which succeeds only if the present data equals If.
	Compare bool
	// If is the data that a compare-and-swap expects. Empty data expects that there is no value.
	If []byte
	// Release lets the agent release the lock after the write, even if its response is lost. Stop all work under
	// the lease first. If the agent has released it, [Lease.Unlock] returns [ErrUnlocked] without a call.
	// [Client.SetValue] always releases the lock.
	Release bool
}

func (w *Write) request() *wire.WriteRequest {
	// The slices must not be nil, because nil means a missing field.
	r := &wire.WriteRequest{Data: append([]byte{}, w.Data...), TTLMS: ceilMS(w.TTL), Expires: w.Expires.UTC()}
	if w.Compare {
		r.IfData = append([]byte{}, w.If...)
	}
	return r
}

// PeekValue returns the value of a lock without acquiring the lock. The result includes every write
// that was acknowledged before the call. It may also show a failed write that later disappears, so
// use [Client.Value] or a compare-and-swap before you act on it.
//
// PeekValue blocks and fails like [Client.Status].
func (c *Client) PeekValue(ctx context.Context, name string) (status.Value, error) {
	response, err := read[wire.ValueResponse](ctx, c, c.admitter, admission.Single, lockPath(name)+"/value")
	if err := checkName(c.addr(), name, response.Lock); err != nil {
		return status.Value{}, err
	}
	return response.Value, err
}

// ListValues returns one page of the values whose names begin with prefix, without their data. The
// page begins after the name after, which is empty for the first page and the previous page's Next
// otherwise. Only an empty Next marks the last page. ListValues acquires no lock, and blocks and
// fails like [Client.PeekValue].
func (c *Client) ListValues(ctx context.Context, prefix, after string) (wire.ValueList, error) {
	query := url.Values{"prefix": {prefix}, "after": {after}, "limit": {"10000"}}
	return read[wire.ValueList](ctx, c, c.queries, admission.List, "/v1/values?"+query.Encode())
}

// Value acquires a lock, reads its value, and releases the lock. It waits for the lock for at most
// wait. If wait is zero, it waits until ctx is done. The lease has a TTL of 3 seconds, so that a
// caller that dies does not block the lock for long.
//
// If the agent is unavailable, Value retries for one second. Its error is a [*status.Error], an
// [*UnreachableError], or the cause of ctx. The error matches [status.CodeBusy] if another caller
// held the lock for the whole wait.
func (c *Client) Value(ctx context.Context, name string, wait time.Duration) (v status.Value, err error) {
	err = c.underLock(ctx, name, wait, func(l *Lease) (err error) {
		v, err = l.Value(ctx)
		return err
	})
	return v, err
}

// SetValue acquires a lock, changes its value, and releases the lock. It returns the new value once
// a majority of the members have stored it on disk. It waits and fails like [Client.Value].
//
// If a compare-and-swap finds other data, the error matches [status.CodeValueMismatch], and
// SetValue returns the present value. After that code or [status.CodeBusy], nothing has changed.
// After any other error the write may have happened, and a call of Value shows whether it did. That
// outcome is final.
func (c *Client) SetValue(ctx context.Context, name string, w Write, wait time.Duration) (v status.Value, err error) {
	w.Release = true
	err = c.underLock(ctx, name, wait, func(l *Lease) (err error) {
		v, err = l.SetValue(ctx, w)
		return err
	})
	return v, err
}

// underLock acquires a lock, calls work, and releases the lock. The lease has a short TTL, unless a
// link is too slow for that.
func (c *Client) underLock(ctx context.Context, name string, wait time.Duration, work func(*Lease) error) error {
	opts := Options{Label: "value", MaxWait: wait, Brief: true, PrefetchToken: true}
	start := time.Now()
	acquire := func(maxTTL time.Duration) (*Lease, error) {
		return (&acquisition{client: c, name: name, opts: opts, hurried: true, maxTTL: maxTTL, start: start}).run(ctx)
	}
	lease, err := acquire(maxPace)
	if isUnusable(err) {
		lease, err = acquire(0)
	}
	if err != nil {
		return err
	}
	defer func() { _ = lease.discard(ctx, false) }()
	return work(lease)
}

// Value returns the value of the lock. It blocks for 15 seconds at most and does not retry.
// Its error is a [*status.Error], an [*UnreachableError], or the cause of ctx. The error matches
// [status.CodeLost] if the lease has ended. For a shared lease or a slot it has
// [status.CodeBadRequest]; use [Client.PeekValue] instead. The calls of one lease that use its
// value or its job run one at a time.
func (l *Lease) Value(ctx context.Context) (v status.Value, err error) {
	err = l.callStorage(ctx, http.MethodGet, "value", nil, &v)
	return v, err
}

// Tentative returns [wire.LeaseResponse.Tentative].
func (l *Lease) Tentative() *status.Value { return l.tentative }

// SetValue is like [Client.SetValue], but uses this lease. It blocks and fails like [Lease.Value].
func (l *Lease) SetValue(ctx context.Context, w Write) (status.Value, error) {
	request, err := newRequest(l.agent, http.MethodPut, lockPath(l.name)+"/value", w.request())
	if err != nil {
		return status.Value{}, err
	}
	if w.Release {
		request.Header.Set(wire.PreferHeader, wire.PreferRelease)
	}
	var response wire.ValueResponse
	err = l.sendInOrder(ctx, request, &response)
	if e, ok := errors.AsType[*status.Error](err); ok && e.Value != nil {
		return *e.Value, err
	}
	if response.Released {
		l.Abandon()
	}
	return response.Value, err
}

// callStorage makes one call that reads or writes the value or the job record.
func (l *Lease) callStorage(ctx context.Context, method, call string, body, result any) error {
	request, err := newRequest(l.agent, method, lockPath(l.name)+"/"+call, body)
	if err != nil {
		return err
	}
	return l.sendInOrder(ctx, request, result)
}

// sendInOrder sends a storage call. The calls of a lease run one at a time and are numbered, so the agent
// ignores an abandoned write that arrives late.
func (l *Lease) sendInOrder(ctx context.Context, request *http.Request, result any) error {
	select {
	case l.storing <- struct{}{}:
		defer func() { <-l.storing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	l.client.admitter.addOperations(1)
	defer l.client.admitter.addOperations(-1)
	l.sequence++
	request.Header.Set(wire.SecretHeader, l.secret)
	request.Header.Set(wire.SequenceHeader, strconv.FormatUint(l.sequence, 10))
	asks := request.Header.Get(wire.PreferHeader) == wire.PreferRelease
	l.setReleaseAsked(asks)
	err := l.client.sendToOneAgent(ctx, l.agent, l.name, request, result, wire.StorageTimeout+responseSlack)
	if asks && l.noteReleaseByWrite(err) { // net/http has sent the write again, because its connection broke.
		err = status.CodeOutOfOrder.Errorf("the response to this write was lost: read to see whether it took effect")
	}
	l.setReleaseAsked(false)
	if l.hasSeenRelease() {
		l.Abandon()
	}
	return err
}

func (l *Lease) setReleaseAsked(asked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseAsked = asked
}

func (l *Lease) hasSeenRelease() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.releaseSeen
}

// noteReleaseByWrite reports whether err shows the release that a write of this lease has requested.
func (l *Lease) noteReleaseByWrite(err error) bool {
	if reasonOf(err) != status.ReasonReleased {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseSeen = l.releaseSeen || l.releaseAsked
	return l.releaseSeen
}
