package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/treequorum/dmutex/transport/x/advice"
)

// check returns nil if the server at addr is up, and otherwise the reason for the failure.
type check func(ctx context.Context, addr netip.Addr) error

// runCheck runs a service's check once. The verdict is unknown if the check was canceled, or if it
// failed because of a problem at this site.
func (st *site) runCheck(ctx context.Context, s *service, addr netip.Addr) (seen verdict, why string) {
	limited, cancel := context.WithTimeout(ctx, st.cfg.Timeout)
	defer cancel()
	switch err := s.check(limited, addr); {
	case ctx.Err() != nil:
		return unknown, ""
	case err == nil:
		return up, "ok"
	case isLocalFailure(err, addr):
		return unknown, err.Error()
	default:
		return down, err.Error()
	}
}

// isLocalFailure reports whether a check of addr failed because of a problem at this site. Such a
// failure says nothing about the server.
func isLocalFailure(err error, addr netip.Addr) bool {
	if call, ok := errors.AsType[*os.SyscallError](err); ok && call.Syscall == "socket" {
		// Creating a socket fails only for local reasons, such as a lack of file descriptors.
		return true
	}
	switch {
	case advice.Is(err, syscall.EADDRNOTAVAIL, syscall.EADDRINUSE, syscall.ENOBUFS, syscall.ENOMEM, syscall.EPERM):
		return true
	case advice.Is(err, syscall.ENETUNREACH, syscall.EHOSTUNREACH):
		// A remote router causes the same errors when the server or its network is down.
		return !hasRoute(addr)
	default:
		return errors.As(err, new(x509.SystemRootsError))
	}
}

// hasRoute reports whether this host has a route to addr. Connecting a UDP socket looks up the
// route without sending a packet, so the port does not matter.
func hasRoute(addr netip.Addr) bool {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 9)))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// newCheck creates the check for a service's URL. The host in the URL is used only as the name for
// TLS and HTTP. It is never resolved, because a lookup would miss the addresses that were removed.
func newCheck(s *service) (check, error) {
	u, _ := url.Parse(s.Check)
	u = cmp.Or(u, new(url.URL)) // An invalid URL is rejected below, because its scheme is empty.
	defaultPort, known := map[string]string{"tcp": "", "tls": "443", "http": "80", "https": "443"}[u.Scheme]
	port, err := strconv.ParseUint(cmp.Or(u.Port(), defaultPort), 10, 16)
	switch { // The errors do not quote the URL, because it may contain a password.
	case !known || err != nil || port == 0:
		return nil, errors.New("check is invalid: " +
			"use tcp://:PORT, tls://:PORT, http://:PORT/PATH or https://:PORT/PATH")
	case u.User != nil && !strings.HasPrefix(u.Scheme, "http"):
		return nil, fmt.Errorf("a %s check cannot send a user or a password: remove them, or use https", u.Scheme)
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

// checkStatus sends a GET request over conn and checks the status. If want is zero, any status
// below 400 passes. Redirects are not followed, because they could lead to another server.
func checkStatus(ctx context.Context, conn net.Conn, u *url.URL, want int) error {
	request := http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}
	if u.User != nil {
		password, _ := u.User.Password()
		request.SetBasicAuth(u.User.Username(), password)
	}
	transport := http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	}
	response, err := transport.RoundTrip(request.WithContext(ctx))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch got := response.StatusCode; {
	case got == want, want == 0 && got < http.StatusBadRequest:
		return nil
	default:
		return fmt.Errorf("status %d", got)
	}
}
