package server

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"
)

// The page's files need no token, for they say nothing; a link to the page is followed from
// anywhere, and nothing else of another site's.
func TestStatusPage(t *testing.T) {
	const crossSite, link = "Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document"
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.server.SetTokens(testToken)
		for _, test := range []struct {
			path, headers string
			want          int
		}{
			{"/ui", "", 200},
			{"/ui/", "", 308},
			{"/ui/app.js", "Sec-Fetch-Site: same-origin", 200},
			{"/ui/app.js", "Sec-Fetch-Site: same-origin\r\nOrigin: http://127.0.0.1:7980", 200}, // as Chromium asks for modules
			{"/ui/app.js", "Origin: https://127.0.0.1:7980", 200},                               // behind a proxy
			{"/ui/app.js", "Sec-Fetch-Site: same-site\r\nOrigin: http://127.0.0.1:7980", 403},
			{"/ui/app.js", "Origin: http://127.0.0.1:7981", 403},
			{"/ui/app.js", "Origin: null", 403},
			{"/ui/app.js", "Origin: http://127.0.0.1:7980\r\nOrigin: http://127.0.0.1:7980", 403},
			{"/v1/status", "Sec-Fetch-Site: same-origin\r\nOrigin: http://127.0.0.1:7980", 403},
			{"/ui", crossSite + "\r\n" + link, 200},
			{"/ui", crossSite, 403},
			{"/ui", crossSite + "\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: iframe", 403},
			{"/ui", "Origin: http://example.com\r\n" + link, 403},
			{"/ui/app.js", crossSite, 403},
			{"/ui/app.js", crossSite + "\r\n" + link, 403},
			{"/v1/status", crossSite + "\r\n" + link, 403},
			{"/healthz", crossSite + "\r\n" + link, 403},
			{"/ui/index.html", "", 401},
			{"/ui/assets/app.js", "", 401},
			{"/v1/watch", "", 401},
			{"/v1/events", "", 401},
		} {
			request := strings.Replace(get(test.path, test.headers), "\r\n\r\n\r\n", "\r\n\r\n", 1)
			if status, body := s.listener.raw(request); status != test.want {
				t.Errorf("GET %s with %q: status %d %.80s, want %d", test.path, test.headers, status, body, test.want)
			}
		}
		if status, _ := s.listener.raw("GET /ui HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\n\r\n"); status != 403 {
			t.Errorf("the page by a foreign name: status %d, want 403", status)
		}
		if status, _ := s.listener.raw("POST /ui HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"); status != 405 {
			t.Errorf("POST to the page: status %d, want 405", status)
		}
	})
}

// Not even the server's own answer may be framed, sniffed or run code of others.
func TestPageHeaders(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		conn, err := s.listener.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		go func() { _, _ = io.WriteString(conn, get("/ui")) }()
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		for name, want := range map[string]string{
			"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
				"base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
			"X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-cache",
			"Content-Type": "text/html; charset=utf-8",
		} {
			if got := response.Header.Get(name); got != want {
				t.Errorf("%s is %q, want %q", name, got, want)
			}
		}
	})
}
