package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// These limits are part of the agent's API.
const (
	// StorageTTLs is the number of lease TTLs within which an agent answers a call that reads or
	// writes a value, once it holds the lock.
	StorageTTLs = 5
	// MaxRetention is the longest TTL of a value and the longest window of a job: ten years.
	MaxRetention = 3650 * 24 * time.Hour
)

// maxTTL is the longest lease TTL that a cluster can have.
const maxTTL = 5 * time.Minute

// Write describes a change of a lock's value. The zero Write deletes the value.
type Write struct {
	// Data is the new data, at most 1,024 bytes. Empty data deletes the value.
	Data []byte
	// TTL is the time after which the value expires, at most [MaxRetention]. Zero means never.
	TTL time.Duration
	// Compare makes the write a compare-and-swap, which succeeds only if the present data equals If.
	Compare bool
	// If is the data that a compare-and-swap expects. Empty data expects that there is no value.
	If []byte
}

func (w *Write) request(waitMS int64) *status.WriteRequest {
	// The slices must not be nil, because nil means a missing field.
	r := &status.WriteRequest{Data: append([]byte{}, w.Data...), TTLMS: ceilMS(w.TTL), WaitMS: waitMS}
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
	return call[status.Value](ctx, c, lockPath(name)+"/value", nil)
}

// Value acquires a lock, reads its value, and releases the lock. It waits for the lock for at most
// wait. If wait is zero, it waits until ctx is done, but no longer than a day.
//
// Value does not retry. Its error is an [*Error], an [*UnreachableError], or the cause of ctx. The
// error matches [ErrBusy] if another caller held the lock for the whole wait.
func (c *Client) Value(ctx context.Context, name string, wait time.Duration) (v status.Value, err error) {
	waitMS, timeout := lockWait(wait)
	target := lockPath(name) + "/value?settled=true&wait_ms=" + strconv.FormatInt(waitMS, 10)
	err = c.do(ctx, http.MethodGet, target, nil, &v, timeout)
	return v, err
}

// SetValue acquires a lock, changes its value, and releases the lock. It returns the new value once
// a majority of the members have stored it on disk. It waits and fails like [Client.Value].
//
// If a compare-and-swap finds other data, the error matches [ErrMismatch], and SetValue returns the
// present value. After ErrMismatch or [ErrBusy], nothing has changed. After any other error the
// write may have happened, and a call of Value shows whether it did.
func (c *Client) SetValue(ctx context.Context, name string, w Write, wait time.Duration) (v status.Value, err error) {
	waitMS, timeout := lockWait(wait)
	err = c.do(ctx, http.MethodPut, lockPath(name)+"/value", w.request(waitMS), &v, timeout)
	return presentValue(v, err), err
}

// Value returns the value of the lock. It blocks for five lease TTLs at most and does not retry.
// Its error is an [*Error], an [*UnreachableError], or the cause of ctx. The error matches
// [ErrLost] if the lease has ended. For a shared lease or a slot it has [CodeBadRequest]; use
// [Client.PeekValue] instead.
func (l *Lease) Value(ctx context.Context) (v status.Value, err error) {
	err = l.client.doAt(ctx, l.agent, http.MethodGet, lockPath(l.name)+"/value", l.secret, nil, &v, l.storageTimeout())
	return v, err
}

// SetValue is like [Client.SetValue], but uses this lease and does not release it. It blocks and
// fails like [Lease.Value].
func (l *Lease) SetValue(ctx context.Context, w Write) (v status.Value, err error) {
	err = l.client.doAt(ctx, l.agent, http.MethodPut, lockPath(l.name)+"/value", l.secret, w.request(0), &v, l.storageTimeout())
	return presentValue(v, err), err
}

func (l *Lease) storageTimeout() time.Duration { return StorageTTLs*l.ttl + responseSlack }

// lockWait returns the field wait_ms and the timeout of a call for which the agent acquires a lock.
// The client does not know the lease TTL, so the timeout allows for the longest one.
func lockWait(wait time.Duration) (waitMS int64, timeout time.Duration) {
	wait = min(cmp.Or(max(wait, 0), maxWait), maxWait)
	return ceilMS(wait), wait + StorageTTLs*maxTTL
}

// presentValue returns the value that a failed compare-and-swap has found, and otherwise v.
func presentValue(v status.Value, err error) status.Value {
	if e, ok := errors.AsType[*Error](err); ok && e.Value != nil {
		return *e.Value
	}
	return v
}
