package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Client asks the agent at one address. Its methods may be called by several
// goroutines.
type Client struct {
	addr   string
	clock  func() time.Duration
	bootID string
	token  string
	http   *http.Client
	dialer *agentDialer
}

// UnreachableError says that no agent answers at an address.
type UnreachableError struct {
	Addr   string
	Err    error         // nil when Silent is set
	Silent time.Duration // how long nothing came on a connection that was accepted
}

// Error names the address.
func (e *UnreachableError) Error() string {
	if e.Silent > 0 {
		return fmt.Sprintf("no agent answers at %s within %v: it is stopped or overloaded, "+
			"or another program listens there (is it the members' port?)", e.Addr, e.Silent)
	}
	return fmt.Sprintf("no agent answers at %s: %v", e.Addr, e.Err)
}

// Unwrap returns the network's error.
func (e *UnreachableError) Unwrap() error { return e.Err }

// NewClient returns a client of the agent at addr (host:port). Deadlines are told
// as readings of clock, whose boot has bootID (empty: unknown).
func NewClient(addr string, clock func() time.Duration, bootID string) *Client {
	c := &Client{
		addr: addr, clock: clock, bootID: bootID, dialer: &agentDialer{connect: new(net.Dialer).DialContext},
		http: &http.Client{
			Transport: &http.Transport{ // no proxy: the agent is on this machine
				DisableKeepAlives:  true,
				DisableCompression: true,
			},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	return c.WithDial(c.dialer.dial)
}

// WithResolved gives the client the IP address and port that its address resolves to, and returns
// the client. An empty address has no effect. Call WithResolved before the other methods.
func (c *Client) WithResolved(addr string) *Client {
	if addr != "" {
		c.dialer.known.Store(&addr)
	}
	return c
}

// WithToken makes the client send a token, unless that is empty, and returns it. It
// is to be called before the other methods.
func (c *Client) WithToken(token string) *Client {
	c.token = token
	return c
}

// WithDial makes the client connect by dial, and returns it. It is to be called before
// the other methods.
func (c *Client) WithDial(dial func(ctx context.Context, network, addr string) (net.Conn, error)) *Client {
	if transport, ok := c.http.Transport.(*http.Transport); ok {
		transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			closed, tell := context.WithCancel(context.Background())
			return &watchedConn{Conn: conn, closed: closed.Done(), tell: tell}, nil
		}
	}
	return c
}

// escapeSegment escapes a lock's name so that it is one segment of a path, also
// when it is one that paths give a meaning to.
func escapeSegment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}
