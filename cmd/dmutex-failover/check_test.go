package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

func checkListener(ctx context.Context, t *testing.T, l net.Listener, url string, status int, timeout time.Duration) string {
	at := netip.MustParseAddrPort(l.Addr().String())
	s := &service{Name: "example.com", Check: strings.Replace(url, "PORT", fmt.Sprint(at.Port()), 1), Status: status}
	var err error
	s.check, err = newCheck(s)
	must(t, err)
	seen, why := (&site{cfg: &config{Timeout: timeout}}).runCheck(ctx, s, at.Addr())
	return string(seen) + ": " + why
}

func TestChecksSupportTCPTLSAndHTTP(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the test needs SSL_CERT_FILE")
	}
	pages := http.NewServeMux()
	pages.HandleFunc("example.com/ok", func(http.ResponseWriter, *http.Request) {})
	pages.Handle("/moved", http.RedirectHandler("/missing", http.StatusFound))
	plain, secure, closed := httptest.NewServer(pages), httptest.NewTLSServer(pages), httptest.NewServer(pages)
	defer plain.Close()
	defer secure.Close()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"ca": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))})
	t.Setenv("SSL_CERT_FILE", filepath.Join(dir, "ca"))
	closed.Close()
	for _, tt := range []struct {
		server *httptest.Server
		url    string
		status int
		want   string
	}{
		{closed, "tcp://:PORT", 0, "down: dial"},
		{plain, "tcp://:PORT", 0, "up"},
		{secure, "tls://:PORT", 0, "up"},
		{secure, "tls://other.invalid:PORT", 0, "down: tls: failed to verify"},
		{plain, "tls://:PORT", 0, "down: tls"},
		{plain, "http://:PORT/ok", 0, "up"},
		{plain, "http://other.invalid:PORT/ok", 0, "down: status 404"},
		{plain, "http://:PORT/missing", 404, "up"},
		{plain, "http://:PORT/moved", 0, "up"},
		{plain, "http://:PORT/moved", 200, "down: status 302"},
		{secure, "http://:PORT/ok", 0, "down: status 400"},
		{secure, "https://:PORT/ok", 0, "up"},
		{secure, "https://:PORT", 0, "down: status 404"},
		{secure, "https://other.invalid:PORT/ok", 0, "down: tls: failed to verify"},
	} {
		if got := checkListener(t.Context(), t, tt.server.Listener, tt.url, tt.status, opTimeout); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s, status %d: %q, want %q", tt.url, tt.status, got, tt.want)
		}
	}
}

func TestASilentServerIsDownUnlessTheCheckIsCanceled(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, url := range []string{"tls://:PORT", "http://:PORT", "https://:PORT"} {
		if got := checkListener(t.Context(), t, silent, url, 0, 30*time.Millisecond); !strings.HasPrefix(got, "down") {
			t.Errorf("%s: %q, want down", url, got)
		}
		if got := checkListener(ended, t, silent, url, 0, opTimeout); got != ": " {
			t.Errorf("%s: %q, want no verdict from a canceled check", url, got)
		}
	}
}

func dialError(call string, errno syscall.Errno) error {
	return &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError(call, errno)}
}

func TestLocalFailuresAreNotVotesAgainstTheServer(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the test uses the error numbers and the routing rules of Linux")
	}
	// A link-local address without a zone has no route.
	routed, unrouted := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("fe80::1")
	for _, tt := range []struct {
		addr netip.Addr
		err  error
		want verdict
	}{
		{routed, dialError("socket", syscall.EMFILE), unknown},
		{routed, dialError("socket", syscall.ENFILE), unknown},
		{routed, dialError("socket", syscall.EAFNOSUPPORT), unknown},
		{routed, dialError("connect", syscall.EADDRNOTAVAIL), unknown},
		{routed, dialError("connect", syscall.EPERM), unknown},
		{routed, dialError("write", syscall.ENOBUFS), unknown},
		{routed, dialError("write", syscall.ENOMEM), unknown},
		{routed, &tls.CertificateVerificationError{Err: x509.SystemRootsError{}}, unknown},
		{unrouted, dialError("connect", syscall.ENETUNREACH), unknown},
		{routed, dialError("connect", syscall.ENETUNREACH), down},
		{routed, dialError("connect", syscall.EHOSTUNREACH), down},
		{routed, dialError("connect", syscall.ECONNREFUSED), down},
		{routed, dialError("read", syscall.ECONNRESET), down},
		{routed, context.DeadlineExceeded, down},
	} {
		s := &service{check: func(context.Context, netip.Addr) error { return tt.err }}
		st := &site{cfg: &config{Timeout: opTimeout}}
		if got, _ := st.runCheck(t.Context(), s, tt.addr); got != tt.want {
			t.Errorf("%s: %v: the verdict is %q, want %q", tt.addr, tt.err, got, tt.want)
		}
	}
}

func TestCheckSendsItsPasswordAndNeverShowsIt(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "monitor" || password != "hunter2/@" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	for url, want := range map[string]string{
		"http://monitor:hunter2%2F%40@:PORT/":            "up: ok",
		"http://monitor:hunter2%2F%40@example.net:PORT/": "up: ok",
		"http://monitor:hunter2@:PORT/":                  "down: status 401",
		"https://monitor:hunter2@:PORT/":                 "down: tls",
	} {
		got := checkListener(t.Context(), t, server.Listener, url, 0, opTimeout)
		if !strings.HasPrefix(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: %q, want %q without the password", url, got, want)
		}
	}
	for _, url := range []string{
		"htp://monitor:hunter2@:80/", "http://monitor:hunter2@:0/", "http://monitor:hunter2/x@:80/", "monitor:hunter2@example.net",
		"htp://:80/?key=hunter2", "tcp://monitor:hunter2@:80", "tls://monitor:hunter2@:443",
	} {
		if _, err := newCheck(&service{Check: url}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want an error without the password", url, err)
		}
	}
}
