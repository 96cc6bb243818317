package server

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// anonymousHeaders are attempts to pass for a trusted caller without a token.
var anonymousHeaders = []http.Header{
	{},
	{"Authorization": {""}},
	{"Authorization": {"Bearer "}},
	{"Authorization": {"Bearer " + testToken + "x"}},
	{"Authorization": {"Basic " + testToken}},
	{"X-Forwarded-For": {"127.0.0.1"}, "X-Real-Ip": {"127.0.0.1"}, "Forwarded": {"for=127.0.0.1"}},
	{"X-Http-Method-Override": {"GET"}, "X-Original-Url": {"/healthz"}},
	{"Sec-Fetch-Site": {"same-origin"}, "Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"}},
	{wire.ValueSecretHeader: {"0123456789abcdef0123~0123"}},
}

// spellings returns paths that a router might take for the given one.
func spellings(path string) []string {
	path = strings.Replace(path, "{name}", "x", 1)
	return []string{path, path + "/", "/" + path, "/ui/.." + path, "/ui/%2E%2E" + path, "/healthz/.." + path, path + "?/ui"}
}

// The test takes its routes from the server's table, so it also covers routes that are added later.
// Its list of public paths is its own.
func TestMountedServerAlwaysNeedsAToken(t *testing.T) {
	public := []string{"/", "/ui", "/ui/", "/healthz", "/readyz", "/leaderz"}
	methods := []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "get"}
	local := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 80})
	for _, tokens := range [][]string{nil, {testToken}} {
		inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
			c.server.SetTokens(tokens...)
			try := func(method, target string, header http.Header) (code int, path string) {
				r := httptest.NewRequestWithContext(context.WithoutCancel(local), method, "http://localhost"+target, nil)
				r.RemoteAddr = "127.0.0.1:1"
				r.Header = header
				w := httptest.NewRecorder()
				c.server.ServeMounted(w, r)
				return w.Code, r.URL.Path
			}
			for _, to := range c.server.routes {
				for _, target := range spellings(to.path) {
					for _, method := range methods {
						for _, header := range anonymousHeaders {
							code, path := try(method, target, header)
							badSecret := to.reach == auth.OneValue && header[wire.ValueSecretHeader] != nil && code >= 400
							if code != http.StatusUnauthorized && !badSecret && !slices.Contains(public, path) {
								t.Fatalf("%d tokens: %s %s with %v: status %d, want 401", len(tokens), method, target, header, code)
							}
						}
					}
				}
				code, path := try(to.method, spellings(to.path)[0], http.Header{"Authorization": {"Bearer " + testToken}})
				if permitted := tokens != nil || slices.Contains(public, path); permitted == (code == http.StatusUnauthorized) {
					t.Errorf("%d tokens: %s %s with a token: status %d", len(tokens), to.method, path, code)
				}
			}
		})
	}
}
