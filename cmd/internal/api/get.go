package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

const (
	getTime   = forceTime + 4*time.Second // for an answer of an agent that is busy
	maxAnswer = 64 << 20                  // bytes
)

// Locks returns the locks that begin with prefix, limit at most, as the agent sees them. It
// blocks for 8 s at most, as all that look; their errors are an *UnreachableError, or an
// *Error of the agent.
func (c *Client) Locks(ctx context.Context, prefix string, limit int) (Locks, error) {
	return getJSON[Locks](ctx, c, "/v1/locks", url.Values{"prefix": {prefix}, "limit": {fmt.Sprint(limit)}})
}

// OneLock returns what is known of one lock.
func (c *Client) OneLock(ctx context.Context, name string) (LockAnswer, error) {
	return call[LockAnswer](ctx, c, http.MethodGet, c.lockURL(name, ""), nil)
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
	body, err := json.Marshal(wish)
	if err != nil {
		return Forced{}, err
	}
	return call[Forced](ctx, c, http.MethodPost, c.lockURL(name, forceSuffix), append(body, '\n'))
}

func (c *Client) lockURL(name, suffix string) *url.URL {
	return &url.URL{Scheme: "http", Host: c.addr, Path: locksPath + name + suffix, RawPath: locksPath + escapeSegment(name) + suffix}
}

func getJSON[T any](ctx context.Context, c *Client, path string, query url.Values) (T, error) {
	return call[T](ctx, c, http.MethodGet, &url.URL{Scheme: "http", Host: c.addr, Path: path, RawQuery: query.Encode()}, nil)
}

// request is one that carries the token.
func (c *Client) request(ctx context.Context, method string, target *url.URL, body io.Reader) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, method, target.String(), body)
	if err != nil {
		return nil, c.failure(err)
	}
	if c.token != "" {
		request.Header.Set("Authorization", bearer+c.token)
	}
	return request, nil
}

// call sends a request and decodes its answer.
func call[T any](ctx context.Context, c *Client, method string, target *url.URL, body []byte) (answer T, err error) {
	ctx, cancel := context.WithTimeout(ctx, getTime)
	defer cancel()
	request, err := c.request(ctx, method, target, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	response, err := c.http.Do(request)
	if errors.Is(err, context.DeadlineExceeded) {
		return answer, &UnreachableError{Addr: c.addr, Silent: getTime}
	}
	if err != nil {
		return answer, c.failure(err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
	if err == nil && (response.StatusCode != http.StatusOK || json.Unmarshal(text, &answer) != nil) {
		err = readError(response.Status, text)
	}
	if err != nil {
		return answer, c.failure(err)
	}
	return answer, nil
}

// failure is err when the agent has said it; else no agent answers.
func (c *Client) failure(err error) error {
	if said, ok := errors.AsType[*Error](err); ok {
		return said
	}
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // without what net/http puts around it
	}
	return &UnreachableError{Addr: c.addr, Err: err}
}

// readError reads the error in an answer.
func readError(status string, text []byte) error {
	failure := &Error{}
	if json.Unmarshal(text, failure) == nil && failure.Code != "" {
		return failure
	}
	return fmt.Errorf("what answers there is not an agent of this version: %s %.80q", status, text)
}
