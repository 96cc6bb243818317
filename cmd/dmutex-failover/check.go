package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
)

// check returns why the server at addr is down, or nil.
type check func(ctx context.Context, addr netip.Addr) error

// look runs a service's check once.
func (a *agent) look(ctx context.Context, s *service, addr netip.Addr) (seen verdict, why string) {
	limited, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	switch err := s.check(limited, addr); {
	case ctx.Err() != nil:
		return unsure, ""
	case err != nil:
		return down, err.Error()
	}
	return up, "ok"
}

// newCheck makes the check for a URL. Its host is only a name for TLS and HTTP, and is never looked up: that
// would find only the addresses that are in the DNS.
func newCheck(s *service) (check, error) {
	u, _ := url.Parse(s.Check)
	u = cmp.Or(u, new(url.URL)) // what is no URL has no scheme
	usual, known := map[string]string{"tcp": "", "tls": "443", "http": "80", "https": "443"}[u.Scheme]
	port, err := strconv.ParseUint(cmp.Or(u.Port(), usual), 10, 16)
	if !known || err != nil || port == 0 {
		return nil, fmt.Errorf("check = %q: write tcp://:PORT, tls://:PORT, http://:PORT/PATH or https://:PORT/PATH", s.Check)
	}
	if u.Hostname() == "" {
		u.Host = s.Name + u.Host
	}
	return func(ctx context.Context, addr netip.Addr) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(addr, uint16(port)).String())
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		switch u.Scheme {
		case "tcp":
			return nil
		case "tls":
			return tls.Client(conn, &tls.Config{ServerName: u.Hostname()}).HandshakeContext(ctx)
		}
		return checkStatus(ctx, conn, u, s.Status)
	}, nil
}

// checkStatus follows no redirect, which would lead to another server.
func checkStatus(ctx context.Context, conn net.Conn, u *url.URL, want int) error {
	request := http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}
	once := http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
	response, err := once.RoundTrip(request.WithContext(ctx))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if got := response.StatusCode; got != want && (want != 0 || got >= http.StatusBadRequest) {
		return fmt.Errorf("status %d", got)
	}
	return nil
}
