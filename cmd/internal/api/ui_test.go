package api

import (
	"bufio"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
)

// The page's files need no token, for they say nothing; a link to the page is followed from
// anywhere, and nothing else of another site's.
func TestStatusPage(t *testing.T) {
	const crossSite, link = "Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document"
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.server.SetToken(testToken)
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
			if status, body := w.raw(request); status != test.want {
				t.Errorf("GET %s with %q: status %d %.80s, want %d", test.path, test.headers, status, body, test.want)
			}
		}
		if status, _ := w.raw("GET /ui HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\n\r\n"); status != 403 {
			t.Errorf("the page by a foreign name: status %d, want 403", status)
		}
		if status, _ := w.raw("POST /ui HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"); status != 405 {
			t.Errorf("POST to the page: status %d, want 405", status)
		}
	})
}

// A part of a name chooses locks before the limit counts, for this listener only.
func TestMatch(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.node.show(func(s *Snapshot) {
			*s = Snapshot{Node: "a", Truncated: true, Locks: []Lock{{Name: "a/1"}, {Name: "b/1"}, {Name: "b/2"}, {Name: "b/3"}}}
		})
		for query, want := range map[string]string{
			"?limit=2": "a/1 b/1 total 4", "?match=b&limit=2": "b/1 b/2 total 3", "?match=2": "b/2 total 1", "?match=nothing": "total 0",
		} {
			lines, leave := w.listen(query)
			s := wantSnapshot(t, lines)
			leave()
			var got strings.Builder
			for i := range s.Locks {
				got.WriteString(s.Locks[i].Name + " ")
			}
			got.WriteString("total " + strconv.Itoa(s.Total))
			if got.String() != want || !s.Incomplete {
				t.Errorf("%s: %s, incomplete %v; want %s and true", query, got.String(), s.Incomplete, want)
			}
		}
		if status, body := w.raw(get("/v1/snapshot?match=b%2F&limit=1")); status != http.StatusOK || !strings.Contains(body, `"truncated":true,"obtainable":false,"total":3,"incomplete":true`) {
			t.Errorf("snapshot: %d %s", status, body)
		}
	})
}

// While a look takes long a listener still hears that the agent runs.
func TestEventsBeat(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.node.slow = true
		lines, leave := w.listen("")
		defer leave()
		began := time.Now()
		for n := 0; n < 3; {
			switch line := <-lines; {
			case line == ": alive":
				n++
			case !strings.HasPrefix(line, "retry: "):
				t.Fatalf("got %.80q before the members have answered", line)
			}
		}
		if took := time.Since(began); took != 3*aliveEvery || took >= lookTime {
			t.Errorf("three signs of life took %v, want %v", took, 3*aliveEvery)
		}
	})
}

// An agent that shuts down takes no listeners, and says so.
func TestEventsWhileClosing(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.server.Drain()
		failure := w.server.watchers.add(&listener{news: make(chan Snapshot, 1)})
		if failure == nil || ErrorOf(failure).Code != client.CodeClosed {
			t.Errorf("got %v, want code %q", failure, client.CodeClosed)
		}
	})
}

// Not even the server's own answer may be framed, sniffed or run code of others.
func TestPageHeaders(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		conn, err := w.listener.dial(t.Context(), "", "")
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
