package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

func TestForeignRequestsAreRefused(t *testing.T) {
	tests := []struct {
		headers string
		want    int
	}{
		{"Host: 127.0.0.1:7980", 200},
		{"Host: localhost:7980", 200},
		{"Host: LOCALHOST", 200},
		{"Host: [::1]:7980", 200},
		{"Host: 127.9.9.9", 200},
		{"Host: example.com", 403},
		{"Host: example.com:7980", 403},
		{"Host: localhost.example.com:7980", 403},
		{"Host: 192.0.2.1:7980", 403},
		{"Host: 127.0.0.1:7980.example.com", 403},
		{"Host: 127.0.0.1:99999", 403},
		{"Host: 0.0.0.0:7980", 403},
		{"Host: 127.0.0.1:7980\r\nOrigin: http://example.com", 403},
		{"Host: 127.0.0.1:7980\r\nOrigin: http://127.0.0.1:7980", 403},
		{"Host: 127.0.0.1:7980\r\nOrigin: null", 403},
		{"Host: 127.0.0.1:7980\r\nSec-Fetch-Site: cross-site", 403},
		{"Host: 127.0.0.1:7980\r\nSec-Fetch-Site: same-site", 403},
		{"Host: 127.0.0.1:7980\r\nSec-Fetch-Site: same-origin", 200},
		{"Host: 127.0.0.1:7980\r\nSec-Fetch-Site: none", 200},
	}
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		for _, test := range tests {
			for _, path := range []string{"GET /healthz", "GET /v1/status"} {
				status, body := s.listener.raw(path + " HTTP/1.1\r\n" + test.headers + "\r\nConnection: close\r\n\r\n")
				if status != test.want {
					t.Errorf("%s with %q: status %d %s, want %d", path, test.headers, status, body, test.want)
				}
			}
		}
		if status, _ := s.listener.raw("GET /v1/status HTTP/1.1\r\nHost: \r\nConnection: close\r\n\r\n"); status != 403 {
			t.Errorf("an empty Host: status %d, want 403", status)
		}
		status, _ := s.listener.raw(post("nightly/acquire", "{}", "Origin: http://example.com"))
		if status != 403 || s.node.locked.Load() != nil {
			t.Errorf("a web page's request for a lock: got status %d, want 403 without a call of the node", status)
		}
	})
}

func TestMalformedHTTPIsRefused(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		for request, want := range map[string]int{
			post("x/acquire", "{}", "X-Filler: "+strings.Repeat("x", 4*maxHeaderBytes)): 431,
			post("x/acquire", strings.Repeat("x", 100*maxBodyBytes)):                    413,
			strings.TrimSuffix(post("x/acquire", "{}"), "}"):                            408,
			strings.Replace(get("/v1/locks/x"), "GET", "PATCH", 1):                      405,
			post("x", "{}"):  404,
			post("", "{}"):   404,
			get("/v2/locks"): 404,
		} {
			if status, body := s.listener.raw(request); status != want || s.node.locked.Load() != nil {
				t.Errorf("%.60q: got status %d %s, want %d without a call of the node", request, status, body, want)
			}
		}
	})
}

func TestIncompleteRequestsDoNotKeepTheirConnections(t *testing.T) {
	const noBody = " HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 1000\r\n\r\n"
	for _, request := range []string{"", "POST /v1/locks/a/acquire" + noBody, "GET /healthz" + noBody, "GET /v1/status" + noBody} {
		withFakeNode(t, func(t *testing.T, s *stubbedServer) {
			s.server.SetTokens(testToken)
			conn, err := s.listener.dial(t.Context(), "tcp", "")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			began := time.Now()
			_ = conn.SetDeadline(began.Add(10 * time.Minute))
			_, _ = io.WriteString(conn, request)
			_, _ = io.Copy(io.Discard, conn)
			if took := time.Since(began); took > 2*bodyTimeout {
				t.Errorf("%q: the connection stayed open for %v, want at most %v", request, took, 2*bodyTimeout)
			}
		})
	}
}

func TestNamesSurviveTheURL(t *testing.T) {
	names := []string{
		"nightly", "dns/example.com", "/", "//", "a//b", ".", "..", "../x", "a b", "a?b=c", "a#b", "a%2Fb", "%", "ü/日本",
		"{name}", "a+b", "a;b", strings.Repeat("é", 127),
	}
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		for _, name := range names {
			_, err := s.client.TryLock(t.Context(), name, client.Options{})
			if !errors.Is(err, status.CodeBusy) || *s.node.locked.Load() != name {
				t.Errorf("%q: got %v, and the node saw %q", name, err, *s.node.locked.Load())
			}
		}
	})
}

func TestStatusAndHealth(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		get := func(path string) (int, map[string]any) {
			status, body := s.listener.raw("GET " + path + " HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
			var v map[string]any
			if err := json.Unmarshal([]byte(body), &v); err != nil {
				t.Fatalf("GET %s: %v in %q", path, err, body)
			}
			return status, v
		}
		if status, v := get("/readyz"); status != 200 || v["status"] != "ready" {
			t.Errorf("ready: %d %v", status, v)
		}
		s.node.notReady = errors.New("peers have a different configuration")
		if status, v := get("/readyz"); status != 503 || v["reason"] != "peers have a different configuration" {
			t.Errorf("not ready: %d %v, want 503 and the reason", status, v)
		}
		if status, v := get("/healthz"); status != 200 || v["status"] != "ok" {
			t.Errorf("health: %d %v", status, v)
		}
		s.server.liveness.missed.Store(int64(hangTime / probeInterval))
		if status, v := get("/healthz"); status != 503 || v["status"] != "the node hangs" {
			t.Errorf("health of a node that hangs: %d %v, want 503", status, v)
		}
		status, v := get("/v1/status")
		if status != 200 || v["node"] != "a" {
			t.Errorf("status: %d %v", status, v)
		}
	})
}

func TestErrorsOfTheNodeHaveTheirDocumentedCodes(t *testing.T) {
	for err, want := range map[error]string{
		dmutex.ErrHolderSilent: "504 holder_silent", dmutex.ErrConfigMismatch: "503 config_mismatch", dmutex.ErrOverloaded: "503 overloaded",
		dmutex.ErrStoreFull: "507 store_full",
		dmutex.ErrNoStorage: "503 no_storage", dmutex.ErrNoQuorum: "503 no_quorum", dmutex.ErrClosed: "503 closed",
		context.DeadlineExceeded: "409 busy", io.EOF: "500 internal",
	} {
		if got := fmt.Sprint(statusOf(err), " ", string(ErrorOf(err).Code)); got != want {
			t.Errorf("%v: got %s, want %s", err, got, want)
		}
	}
}
