package api

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
)

const getTime = forceTime + 4*time.Second // for an answer of an agent that is busy

// Locks returns the locks that begin with prefix, limit at most, as the agent sees them. It
// blocks for 8 s at most, as all that look; their errors are an *UnreachableError, or an
// *Error of the agent.
func (c *Client) Locks(ctx context.Context, prefix string, limit int) (Locks, error) {
	return getJSON[Locks](ctx, c, "/v1/locks", url.Values{"prefix": {prefix}, "limit": {fmt.Sprint(limit)}})
}

// OneLock returns what is known of one lock.
func (c *Client) OneLock(ctx context.Context, name string) (LockAnswer, error) {
	return call[LockAnswer](ctx, c, client.LockPath(name), nil)
}

// Members returns the members.
func (c *Client) Members(ctx context.Context) (Members, error) {
	return getJSON[Members](ctx, c, "/v1/members", nil)
}

// Tree returns the tree of a lock, or of none.
func (c *Client) Tree(ctx context.Context, lock string) (Tree, error) {
	return getJSON[Tree](ctx, c, "/v1/tree", url.Values{"lock": {lock}})
}

// Snapshot returns all at once, and limit locks at most.
func (c *Client) Snapshot(ctx context.Context, lock string, limit int) (Snapshot, error) {
	return getJSON[Snapshot](ctx, c, "/v1/snapshot", url.Values{"lock": {lock}, "limit": {fmt.Sprint(limit)}})
}

// Events returns what happened at the node in the last hour.
func (c *Client) Events(ctx context.Context) (Events, error) {
	return getJSON[Events](ctx, c, "/v1/events", url.Values{"limit": {fmt.Sprint(MaxEvents)}})
}

// Status returns what the node knows without asking others.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return getJSON[Status](ctx, c, "/v1/status", nil)
}

// Force ends a hold, see [Force].
func (c *Client) Force(ctx context.Context, name string, wish Force) (Forced, error) {
	return call[Forced](ctx, c, client.LockPath(name)+"/force", wish)
}

func getJSON[T any](ctx context.Context, c *Client, path string, query url.Values) (T, error) {
	return call[T](ctx, c, path+"?"+query.Encode(), nil)
}

// call sends a request and decodes its answer.
func call[T any](ctx context.Context, c *Client, target string, body any) (answer T, err error) {
	err = c.Call(ctx, target, body, &answer, getTime)
	return answer, err
}
