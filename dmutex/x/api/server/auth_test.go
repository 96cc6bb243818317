package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const testToken = "a-token-of-a-test-0123456789"

// get returns the text of a GET request.
func get(path string, headers ...string) string {
	lines := append([]string{"GET " + path + " HTTP/1.1", "Host: 127.0.0.1:7980", "Connection: close"}, headers...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

// An unauthenticated caller cannot even learn which paths exist.
func TestNothingIsServedWithoutTheToken(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.server.SetTokens(testToken)
		paths := []string{
			"/v1/status", "/v1/locks", "/v1/members", "/metrics", "/debug/pprof/", "/debug/vars", "/ui/..", "/ui/v1/status", "/ui/../v1/status", "/ui%2f..%2fv1/status", "/UI", "/uix", "/v2/locks",
			"/healthz/../v1/status", "//healthz", "/healthz%2f..", "/HEALTHZ",
		}
		wrong := []string{
			"", "Authorization: Bearer", "Authorization: Bearer ", "Authorization: " + testToken, "Authorization: Basic " + testToken,
			"Authorization: Bearer " + testToken[1:], "Authorization: Bearer " + testToken + "x", "Authorization: Bearer " + strings.ToUpper(testToken),
			"Authorization: Bearer " + testToken + "\r\nAuthorization: Bearer wrong", "X-Token: " + testToken, "Cookie: token=" + testToken,
		}
		for _, path := range paths {
			for _, header := range wrong {
				request := strings.Replace(get(path, header), "\r\n\r\n\r\n", "\r\n\r\n", 1)
				status, body := s.listener.raw(request)
				var failure dmutex.Error
				if status != 401 || json.Unmarshal([]byte(body), &failure) != nil || failure.Code != "unauthorized" ||
					!strings.Contains(failure.Message, "--api-token-file") || strings.Contains(body, testToken) {
					t.Errorf("GET %s with %q: status %d %s, want 401 and what to do", path, header, status, body)
				}
			}
		}
		if status, _ := s.listener.raw(get("/")); status != 302 {
			t.Errorf("the root: status %d, want 302, to the status page", status)
		}
		if status, _ := s.listener.raw(get("/v1/status?token="+testToken, "Origin: http://example.com")); status != 403 {
			t.Errorf("a page's request: status %d, want 403", status)
		}
		for _, header := range []string{"Authorization: Bearer " + testToken, "authorization: bearer " + testToken + " "} {
			if status, body := s.listener.raw(get("/v1/status", header)); status != 200 {
				t.Errorf("with %q: status %d %s, want 200", header, status, body)
			}
			if status, _ := s.listener.raw(get("/debug/pprof/", header)); status != 404 {
				t.Errorf("debug with the token: status %d, want 404", status)
			}
		}
	})
}

// A caller without the token learns whether the agent is ready, but no member's name.
func TestProbesNeedNoToken(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.server.SetTokens(testToken)
		s.node.notReady = errors.New("no answer from secret-member")
		if status, body := s.listener.raw(get("/healthz")); status != 200 || !strings.Contains(body, "ok") {
			t.Errorf("health: %d %s", status, body)
		}
		if status, body := s.listener.raw(get("/readyz")); status != 503 || strings.Contains(body, "secret-member") {
			t.Errorf("not ready, no token: %d %s, want 503 and no name", status, body)
		}
		if status, body := s.listener.raw(get("/readyz", "Authorization: Bearer "+testToken)); status != 503 || !strings.Contains(body, "secret-member") {
			t.Errorf("not ready, with the token: %d %s, want 503 and the reason", status, body)
		}
	})
}

func TestUnauthenticatedRequestIsRefusedBeforeItsBodyIsRead(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.server.SetTokens(testToken)
		began := s.clock()
		request := "POST /v1/locks/nightly/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n"
		if status, body := s.listener.raw(request); status != 401 || s.clock() != began {
			t.Errorf("status %d %s after %v, want 401 at once", status, body, s.clock()-began)
		}
		if status, _ := s.listener.raw(post("nightly/acquire", "{}")); status != 401 || s.node.locked.Load() != nil {
			t.Errorf("got status %d, want 401 without a call of the node", status)
		}
	})
}

func TestReplacedTokenIsValidOnlyForExistingLeases(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		c.server.SetTokens(testToken)
		if _, err := c.client.Lock(t.Context(), "x", client.Options{}); status.CodeOf(err) != "unauthorized" {
			t.Errorf("without a token: got %v, want unauthorized", err)
		}
		c.client = client.New(client.Config{Dial: c.dial, Token: testToken})
		holder := c.lock(client.Options{})
		waiter := inBackground(func() *client.Lease { return c.lock(client.Options{}) })
		c.server.SetTokens("another-token-for-the-next-callers")
		synctest.Sleep(3 * testTTL)
		if _, err := c.client.Lock(t.Context(), "y", client.Options{}); status.CodeOf(err) != "unauthorized" {
			t.Errorf("a new lease with the replaced token: got %v, want unauthorized", err)
		}
		if _, err := c.client.ForceUnlock(t.Context(), "x", "", "ops"); status.CodeOf(err) != "unauthorized" {
			t.Errorf("a forced unlock with the replaced token: got %v, want unauthorized", err)
		}
		if _, err := c.client.SetValue(t.Context(), "y", client.Write{}, 0); status.CodeOf(err) != "unauthorized" {
			t.Errorf("a write without a lease and with the replaced token: got %v, want unauthorized", err)
		}
		_, valueErr := holder.Value(t.Context())
		if err := errors.Join(valueErr, holder.ForgetJob(t.Context())); err != nil {
			t.Errorf("the holder with the replaced token: %v", err)
		}
		c.unlock(holder)
		c.unlock(<-waiter)
	})
}

func TestRefusedRequestsCannotFloodTheLog(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		var out bytes.Buffer
		log := logrus.New()
		log.SetOutput(&out)
		s.server.cfg.Log = log
		s.server.SetTokens(testToken)
		for range 100 {
			s.listener.raw(get("/v1/status", "Authorization: Bearer guess-number-one"))
		}
		synctest.Sleep(firstLogInterval)
		s.listener.raw(get("/v1/status", "Authorization: Bearer guess-number-two"))
		lines := strings.Count(out.String(), "\n")
		if lines != 2 || !strings.Contains(out.String(), "requests=100") || strings.Contains(out.String(), "guess") {
			t.Errorf("101 refusals in %v wrote %d lines, want 2 that count them and show no token:\n%s", firstLogInterval, lines, out.String())
		}
		for range 4 * 60 * 3 { // A scraper with an old token polls for three hours.
			synctest.Sleep(15 * time.Second)
			s.listener.raw(get("/metrics", "Authorization: Bearer an-old-token"))
		}
		if lines := strings.Count(out.String(), "\n"); lines > 12 {
			t.Errorf("three hours of refusals wrote %d lines, want 12 at most", lines)
		}
	})
}

func TestOnlyWrongTokensAndRefusedChangesAreLogged(t *testing.T) {
	const limited = "read:night:a-token-of-a-test-0123456789"
	for _, test := range []struct {
		method, path, token string
		logged              bool
	}{
		{"GET", "/v1/cluster?cached", "", false}, // This is the first request of the status page.
		{"GET", "/v1/events", limited, false},    // The page polls this path with any token.
		{"GET", "/favicon.ico", "", false},
		{"GET", "/v1/status", "", false},
		{"HEAD", "/health", "", false},
		{"OPTIONS", "/", "", false},
		{"GET", "/v1/cluster?cached", "a-wrong-token", true},
		{"POST", "/v1/locks/x/acquire", "", true},
		{"POST", "/v1/locks/x/force", limited, true},
	} {
		withFakeNode(t, func(t *testing.T, s *stubbedServer) {
			var out bytes.Buffer
			log := logrus.New()
			log.SetOutput(&out)
			s.server.cfg.Log = log
			s.server.SetTokens(testToken, limited)
			request := httptest.NewRequest(test.method, "http://127.0.0.1:7980"+test.path, nil)
			if test.token != "" {
				request.Header.Set("Authorization", "Bearer "+test.token)
			}
			response := httptest.NewRecorder()
			s.server.dispatch(response, request)
			if refused := response.Code == 401 || response.Code == 403; !refused || test.logged != (out.Len() > 0) {
				t.Errorf("%+v: got the status %d and the log %q", test, response.Code, out.String())
			}
		})
	}
}

func TestAnyHostNeedsAToken(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		request := strings.Replace(get("/healthz"), "127.0.0.1", "example.com", 1)
		want := func(what string, want int) {
			t.Helper()
			if status, body := s.listener.raw(request); status != want {
				t.Errorf("%s: status %d %s, want %d", what, status, body, want)
			}
		}
		want("neither", 403)
		s.server.cfg.AnyHost = true
		want("no token", 403)
		s.server.SetTokens(testToken)
		want("both", 200)
		s.server.cfg.AnyHost = false
		want("the token alone", 403)
	})
}
