package lock

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMonitor(t *testing.T) {
	// A script has one letter for each check: it passes, fails or hangs. Later checks pass.
	for _, test := range []struct {
		name, script string
		startPeriod  time.Duration
		unhealthyAt  time.Duration // Zero means never.
		reason       string
	}{
		{name: "healthy", script: "ppp"},
		{name: "failures", script: "pfff", unhealthyAt: 40 * time.Second, reason: "broken"},
		{name: "a success resets the count", script: "ffpffpff"},
		{name: "hangs", script: "phhh", unhealthyAt: 50 * time.Second, reason: "no result within 10s"},
		{name: "a slow start", script: "fffff", startPeriod: 35 * time.Second},
		{name: "no start", script: "ffffff", startPeriod: 35 * time.Second, unhealthyAt: time.Minute, reason: "no check has ever passed; broken"},
		{name: "a check that begins in the start period", script: "hff", startPeriod: 15 * time.Second},
		{name: "a success ends the start period", script: "pfff", startPeriod: time.Hour, unhealthyAt: 40 * time.Second, reason: "broken"},
		{name: "a canceled check", script: "pppppppffh"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				script := strings.NewReader(test.script)
				m := healthMonitor{Interval: 10 * time.Second, Retries: 3, StartPeriod: test.startPeriod, Report: func(int, error) {}}
				m.Check = func(ctx context.Context) error {
					switch step, _ := script.ReadByte(); step {
					case 'f':
						return errors.New("broken")
					case 'h':
						<-ctx.Done()
						return ctx.Err()
					}
					return nil
				}
				ctx, cancel := context.WithTimeout(t.Context(), 105*time.Second)
				defer cancel()
				began := time.Now()
				err := m.Run(ctx)
				if err == nil && test.unhealthyAt == 0 {
					return
				}
				if took := time.Since(began); err == nil || err.Error() != test.reason || took != test.unhealthyAt {
					t.Errorf("got %v after %v, want %q after %v", err, took, test.reason, test.unhealthyAt)
				}
			})
		})
	}
}

func TestURLCheck(t *testing.T) {
	t.Setenv("http_proxy", "http://127.0.0.1:1")
	t.Setenv("no_proxy", "none.invalid")
	cancels := make(chan context.CancelFunc, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/redirect":
			http.Redirect(w, r, "/broken", http.StatusFound)
		case "/broken":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/missing":
			w.WriteHeader(http.StatusNotFound)
		case "/endless":
			for r.Context().Err() == nil {
				_, _ = w.Write(make([]byte, 1024))
			}
		case "/stalled":
			w.WriteHeader(http.StatusBadGateway)
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		case "/truncated":
			w.Header().Set("Content-Length", "10")
		case "/hang":
			(<-cancels)()
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	server.URL = strings.Replace(server.URL, "127.0.0.1", "0.0.0.0", 1) // A proxy never applies to loopback.
	for path, want := range map[string]string{
		"/": "", "/redirect": "", "/endless": "", "/broken": "HTTP status 503 Service Unavailable",
		"/missing": "HTTP status 404 Not Found", "/truncated": "unexpected EOF", "/hang": "context canceled",
		"/stalled": "HTTP status 502 Bad Gateway",
	} {
		var m healthMonitor
		if err := m.SetURL(server.URL + path + "?token=secret"); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		if path == "/hang" {
			cancels <- cancel
		}
		got := ""
		if err := m.Check(ctx); err != nil {
			got = err.Error()
		}
		cancel()
		if got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestURLCheckSendsItsPasswordAndNeverShowsIt(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "hunter2" {
			http.Error(w, password+" in "+r.Header.Get("Authorization")+" is wrong", http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	for password, want := range map[string]string{
		"hunter2":   "",
		"hunter%33": "GET " + server.URL + ": HTTP status 401 Unauthorized: ... in Basic ... is wrong",
	} {
		m := healthMonitor{Interval: time.Minute}
		if err := m.SetURL(strings.Replace(server.URL, "//", "//monitor:"+password+"@", 1)); err != nil {
			t.Fatal(err)
		}
		got := ""
		if err := m.check(t.Context()); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", password, got, want)
		}
	}
}
