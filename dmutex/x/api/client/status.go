package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// statusTimeout bounds the calls in this file. An agent waits 6 seconds at most for other nodes.
const statusTimeout = 8 * time.Second

// Query selects what [Client.Inspect] reports. The zero value lists the first 200 locks.
type Query struct {
	// Lock names a lock that the result describes in full, together with its quorum tree.
	Lock string
	// Prefix restricts the list of locks to the names that begin with it.
	Prefix string
	// Limit is the maximum number of locks to list, up to 10,000.
	Limit int
}

// Status returns what the agent knows without asking other nodes.
//
// Status, Inspect, InspectLock, History, ForceUnlock and RequestStepDown wait for a response for 8
// seconds at most, and do not retry. Before that, they may wait 5 seconds for the first lookup of a
// host name. If there are several agents, each silent one adds 200 ms, and a second is added if
// none is ready. If this Client has many inspections in progress, a further one first waits for
// admission, which only ctx limits. The error is a [*status.Error], an [*UnreachableError], or the cause of ctx.
func (c *Client) Status(ctx context.Context) (status.Node, error) {
	return call[status.Node](ctx, c, "/v1/status", nil)
}

// Init lets the agent found a cluster, as dmutex.Node.Init does, for 2 seconds at most. Unless
// before is zero, the agent begins no founding from that time on. If the agent knows a cluster, new
// or not, Init returns its status. Otherwise the error has [status.CodeNoQuorum] and says what is
// missing, and the caller may repeat the call. The other errors and the timeout are those of
// [Client.Status].
func (c *Client) Init(ctx context.Context, before time.Time) (status.Node, error) {
	return call[status.Node](ctx, c, "/v1/init", wire.InitRequest{Before: before})
}

// Inspect makes the agent ask all members for their state. It is not an error if too few members
// answer; the result then has NoQuorum set.
func (c *Client) Inspect(ctx context.Context, q Query) (status.Cluster, error) {
	query := url.Values{"lock": {q.Lock}, "prefix": {q.Prefix}}
	if q.Limit != 0 {
		query.Set("limit", strconv.Itoa(q.Limit))
	}
	return read[status.Cluster](ctx, c, c.statuses, admission.List, "/v1/cluster?"+query.Encode())
}

// InspectLock is like [Client.Inspect], but reports only one lock. The lock need not be in use.
func (c *Client) InspectLock(ctx context.Context, name string) (status.Lock, error) {
	lock, err := read[status.Lock](ctx, c, c.queries, admission.Single, lockPath(name))
	if err := checkName(c.addr(), name, lock.Name); err != nil {
		return status.Lock{}, err
	}
	return lock, err
}

// RepeatWhileBusy calls inspect, and calls it up to three more times while busy members refuse the
// inspection. Inspections share a rate limit with the status pages, which must not keep an operator
// from ending a lease. If ctx ends between two calls, RepeatWhileBusy returns the last result.
func RepeatWhileBusy(ctx context.Context, inspect func() (status.Lock, error)) (status.Lock, error) {
	const maxRetries = 3
	for retries := 0; ; retries++ {
		lock, err := inspect()
		if status.CodeOf(err) != status.CodeOverloaded || retries == maxRetries {
			return lock, err
		}
		if !async.Sleep(ctx, OverloadDelay(retries, maxWait)) {
			return lock, err
		}
	}
}

// History returns what has happened at the agent in the last hour.
func (c *Client) History(ctx context.Context) (wire.History, error) {
	return call[wire.History](ctx, c, "/v1/events?limit=1000", nil)
}

// ForceUnlock ends a lease on any node of the cluster. Take leaseID from [Client.InspectLock]. The
// who argument identifies the operator and the motive in 1 to 128 bytes. The error has
// [status.CodeNotHeld] if there is no such lease, and [status.CodeHolderSilent] if the holder's
// node does not answer.
func (c *Client) ForceUnlock(ctx context.Context, name, leaseID, who string) (wire.Forced, error) {
	return call[wire.Forced](ctx, c, lockPath(name)+"/force", wire.ForceRequest{Who: who, LeaseID: leaseID})
}

// RequestStepDown asks the holder of a lease to finish its work and unlock, and returns when the
// holder's node has confirmed the request. If successor is not empty, the waiter on that host
// acquires the lock next. The error has [status.CodeNoSuccessor] if there is no such waiter. The
// other arguments and errors are those of [Client.ForceUnlock].
func (c *Client) RequestStepDown(ctx context.Context, name, leaseID, who, successor string) error {
	request := wire.StepDownRequest{Who: who, LeaseID: leaseID, Successor: successor}
	_, err := call[wire.StepDown](ctx, c, lockPath(name)+"/step-down", request)
	return err
}

// call sends one request and decodes the response. The request is a GET if body is nil, and a POST
// otherwise.
func call[T any](ctx context.Context, c *Client, target string, body any) (result T, err error) {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	to, err := c.choose(ctx, new(round), dialTimeout)
	if err == nil {
		err = c.doAt(ctx, to, method, target, body, &result, statusTimeout)
	}
	return result, err
}
