package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file has the calls that tests make at the agent on n01. Most tests use the lock x.

// reply is the response to any call.
type reply struct {
	wire.LeaseResponse
	status.Error

	text     string    // The body.
	outcome  string    // The status, the code and the reason.
	deadline time.Time // The deadline of a caller whose clock is as slow as the drift allows.
}

func (r *reply) body() string { return fmt.Sprintf(`{"secret":%q}`, r.Secret) }

// with returns a body that has the secret and further fields.
func (r *reply) with(fields string) string { return fmt.Sprintf(`{"secret":%q,%s}`, r.Secret, fields) }

// call makes a call without the client package, and checks each error against openapi.json.
func (c *cluster) call(ctx context.Context, target, body string) *reply {
	sent, got := time.Now(), &reply{outcome: "no response"}
	if strings.HasSuffix(target, "/release") {
		c.forgetPromises(body)
	}
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+locksPath+target, strings.NewReader(body))
	response, err := (&http.Transport{DialContext: c.dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return got
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	err = json.Unmarshal(text, got)
	got.text = string(text)
	got.outcome = strings.TrimSpace(fmt.Sprintf("%d %s %s", response.StatusCode, string(got.Code), got.Reason))
	got.deadline = sent.Add(time.Duration(got.ValidMS) * time.Millisecond * 11 / 9)
	if err != nil || got.outcome != "200" && !c.spec.lists(r.URL.Path, response.StatusCode, got.Code) {
		c.t.Errorf("%s: openapi.json does not list %s (%v)", target, got.outcome, err)
	}
	c.checkResponse(target, body, response.Header, got, time.Since(sent))
	return got
}

func (c *cluster) want(outcome, target, body string) *reply {
	c.t.Helper()
	got := c.call(c.t.Context(), target, body)
	if got.outcome != outcome {
		c.t.Errorf("%s %.60s: got %s (%s), want %s", target, body, got.outcome, got.Message, outcome)
	}
	synctest.Wait()
	return got
}

func (c *cluster) waiter(ctx context.Context) <-chan *reply {
	return inBackground(func() *reply { return c.call(ctx, "x/acquire", `{"wait_ms":60000,"token":true}`) })
}

// lock acquires x with the client package.
func (c *cluster) lock(opts client.Options) *client.Lease {
	c.t.Helper()
	lease, err := c.client.Lock(c.t.Context(), "x", opts)
	if err != nil {
		c.t.Errorf("Lock: %v", err)
	}
	return lease
}

func (c *cluster) unlock(lease *client.Lease) {
	c.t.Helper()
	if err := lease.Unlock(c.t.Context()); err != nil {
		c.t.Errorf("Unlock: %v", err)
	}
}

// wantHeld checks whether the node of the agent holds x.
func (c *cluster) wantHeld(want bool, when string) {
	c.t.Helper()
	lease, err := c.nodes.Node("n01").Mutex("x").TryLock(c.t.Context())
	if err == nil {
		_ = lease.Unlock()
	}
	if held := err != nil; held != want {
		c.t.Errorf("%s: the lock is held: %v, want %v", when, held, want)
	}
}

// rival waits until a node has acquired x, and returns that time.
func (c *cluster) rival(node string) time.Time {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*testTTL)
	defer cancel()
	if err := c.nodes.Node(node).Mutex("x").Do(ctx, func(context.Context, *dmutex.Lease) error { return nil }); err != nil {
		c.t.Error(err)
	}
	return time.Now()
}

func inBackground[T any](f func() T) <-chan T {
	result := make(chan T, 1)
	go func() { result <- f() }()
	synctest.Wait()
	return result
}
