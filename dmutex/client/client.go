package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

// DefaultAddr is the address on which an agent listens by default.
const DefaultAddr = "127.0.0.1:7980"

const (
	maxResponseBytes = 64 << 20
	maxIdleConns     = 64
	idleConnTimeout  = 30 * time.Second // The agent closes idle connections after a minute.
)

// Config configures a [Client]. The zero value connects to the agent on this machine.
type Config struct {
	// Addr is the host:port of the agent's HTTP API, without "http://". The default is DefaultAddr.
	// Unlike the dmutex command, this package does not read DMUTEX_API.
	Addr string
	// ResolvedAddr is the IP address and port of Addr, if the caller has already resolved it.
	ResolvedAddr string
	// Token is the agent's API token. Leave it empty if the agent does not require one.
	Token string
	// Dial opens a connection to the agent. The default uses a [net.Dialer].
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Clock is the monotonic clock on which deadlines are measured. The default is the monotonic
	// clock of package time, which on most systems stops while the machine sleeps.
	Clock func() time.Duration
	// BootID is the content of /proc/sys/kernel/random/boot_id. Set it only if Clock reads
	// CLOCK_BOOTTIME. An agent on the same machine then reports exact deadlines, which are later
	// than the ones that allow for clock drift.
	BootID string
}

// Client is a client of one agent. It is safe for concurrent use. It keeps connections open, so a
// program should reuse it.
type Client struct {
	cfg       Config
	dialer    *dialer
	transport *http.Transport
	responded atomic.Bool // An agent has responded at least once, so the address is correct.
}

// New returns a client. It does not connect to the agent.
func New(cfg Config) *Client {
	cfg.Addr = cmp.Or(cfg.Addr, DefaultAddr)
	if cfg.Clock == nil {
		start := time.Now()
		cfg.Clock = func() time.Duration { return time.Since(start) }
	}
	d := newDialer(&cfg)
	// The transport ignores the proxy settings of the environment, because agents are local.
	return &Client{cfg: cfg, dialer: d, transport: &http.Transport{
		DialContext:         d.dial,
		DisableCompression:  true,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     idleConnTimeout,
	}}
}

// Close closes the idle connections. It does not release leases, and the client remains usable.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// lockPath returns the URL path of a lock.
func lockPath(name string) string {
	if name == "." || name == ".." { // These segments have a special meaning in a path.
		return "/v1/locks/" + strings.ReplaceAll(name, ".", "%2E")
	}
	return "/v1/locks/" + url.PathEscape(name)
}

// callLease makes one call of the lease protocol.
func (c *Client) callLease(ctx context.Context, name, call string, body, result any, timeout time.Duration) error {
	request, err := c.newRequest(lockPath(name)+"/"+call, body)
	if err != nil {
		return err
	}
	// All lease calls are idempotent. This header is not sent. It lets the transport repeat the
	// request if the agent has just closed an idle connection.
	request.Header["Idempotency-Key"] = nil
	return c.send(ctx, request, result, timeout)
}

// do sends one request and decodes the response. If secret is not empty, the request refers to the
// lease with that secret.
func (c *Client) do(ctx context.Context, method, target, secret string, body, result any, timeout time.Duration) error {
	request, err := c.newRequest(target, body)
	if err != nil {
		return err
	}
	request.Method = method
	if secret != "" {
		request.Header.Set("Lease-Secret", secret)
	}
	return c.send(ctx, request, result, timeout)
}

func (c *Client) newRequest(target string, body any) (*http.Request, error) {
	method, content := http.MethodGet, io.Reader(nil)
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		method, content = http.MethodPost, bytes.NewReader(text)
	}
	if strings.Contains(c.cfg.Addr, "/") {
		return nil, fmt.Errorf("the agent's address %q must have the form host:port, without http://", c.cfg.Addr)
	}
	request, err := http.NewRequest(method, "http://"+c.cfg.Addr+target, content)
	if err != nil {
		return nil, fmt.Errorf("the agent's address must have the form host:port: %w", err)
	}
	if c.cfg.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.cfg.Token)
	}
	return request, nil
}

func (c *Client) send(ctx context.Context, request *http.Request, result any, timeout time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := c.transport.RoundTrip(request.WithContext(limited))
	if err == nil {
		err = decodeResponse(response, result)
	}
	if _, fromAgent := errors.AsType[*Error](err); err == nil || fromAgent {
		c.responded.Store(true)
		return err
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case limited.Err() != nil:
		return &UnreachableError{Addr: c.cfg.Addr, Timeout: timeout.Round(time.Millisecond)}
	}
	return &UnreachableError{Addr: c.cfg.Addr, Err: err}
}

// decodeResponse decodes a successful response into result, or returns the agent's error.
func decodeResponse(response *http.Response, result any) error {
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	if response.StatusCode == http.StatusOK && json.Unmarshal(text, result) == nil {
		return nil
	}
	var failure Error
	if json.Unmarshal(text, &failure) == nil && failure.Code != "" {
		return &failure
	}
	return fmt.Errorf("the server is not an agent of this version: %s %.80q", response.Status, text)
}

// sleep waits for d and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
