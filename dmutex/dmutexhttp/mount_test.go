package dmutexhttp_test

import (
	"context"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
)

// opaqueWriter hides all optional methods of a ResponseWriter, as much middleware does.
type opaqueWriter struct{ http.ResponseWriter }

type middleware func(http.Handler) http.Handler

func hideWriter(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(opaqueWriter{w}, r) })
}

func limitContext(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// proxy puts a reverse proxy, which changes the Host header, in front of the API.
func (s *site) proxy() {
	backend := &url.URL{Scheme: "http", Host: s.addr}
	s.addr = s.mount(8080, &http.Server{Handler: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backend) }, Transport: s.client.Transport,
	}})
	s.client = &http.Client{Transport: &http.Transport{DialContext: s.dial}}
	s.t.Cleanup(s.client.CloseIdleConnections)
}

// Every poll gets its response on a server with short timeouts. It lasts its full time unless
// middleware keeps the handler from lifting the timeouts.
func TestPollsOnTheProgramsServer(t *testing.T) {
	for name, wrap := range map[string]middleware{
		"plain":              func(h http.Handler) http.Handler { return h },
		"an opaque writer":   hideWriter,
		"a context deadline": limitContext,
		"TimeoutHandler":     func(h http.Handler) http.Handler { return http.TimeoutHandler(h, time.Second, "") },
	} {
		for _, via := range []string{"HTTP1", "HTTP2", "a proxy"} {
			t.Run(name+"/"+via, func(t *testing.T) {
				atSite(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, s *site) {
					protocols := new(http.Protocols)
					protocols.SetHTTP1(via != "HTTP2")
					protocols.SetUnencryptedHTTP2(via == "HTTP2")
					s.client.Transport.(*http.Transport).Protocols = protocols
					mux := http.NewServeMux()
					mux.Handle("/", wrap(s.handler))
					s.addr = s.mount(80, &http.Server{Handler: mux, Protocols: protocols, ReadTimeout: time.Second, WriteTimeout: time.Second})
					if via == "a proxy" {
						s.proxy()
					}
					checkPolls(s, name == "plain")
				})
			})
		}
	}
}

func checkPolls(s *site, fullTime bool) {
	const lock = "/v1/locks/dns%2F..%2Fa"
	s.want(401, "POST", lock+"/acquire", `{}`, noToken)
	lease := s.want(200, "POST", lock+"/acquire", `{"ttl_ms":60000}`)
	index := s.want(200, "GET", lock+"/holders", "").Index
	for _, poll := range []struct {
		status             int
		method, path, body string
	}{
		{200, "POST", "/watch", lease.with(`,"wait_ms":8000`)},
		{202, "POST", "/acquire", `{"secret":"0123456789abcdef","wait_ms":60000,"poll_ms":8000}`},
		{200, "GET", "/holders?wait_ms=8000&index=" + index, ""},
	} {
		began := time.Now()
		s.want(poll.status, poll.method, lock+poll.path, poll.body)
		if took := time.Since(began); took < 400*time.Millisecond || fullTime && took < 8*time.Second {
			s.t.Errorf("%s has returned after %v", poll.path, took)
		}
	}
	s.want(200, "POST", lock+"/release", `{"secret":"0123456789abcdef"}`)
	s.want(200, "POST", lock+"/release", lease.with(""))
}

func TestPageBelowAPrefix(t *testing.T) {
	for prefix, entries := range map[string][]string{
		"/ops/locks":  {"/ops/locks", "/ops/locks/", "/ops/locks/ui", "/ops/locks/ui/"},
		"/ops/locks/": {"/ops/locks/", "/ops/locks/ui", "/ops/locks/ui/"},
	} {
		atSite(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, s *site) {
			s.addr = s.mount(80, &http.Server{Handler: http.StripPrefix(prefix, s.handler)})
			s.proxy()
			for _, entry := range entries {
				if page := s.want(200, "GET", entry, "", noToken); !strings.Contains(page.text, `src="ui/app.js"`) {
					t.Errorf("%s leads to %.100s", entry, page.text)
				}
			}
			// A browser sends this header for modules. It differs from the Host that the proxy sends.
			origin := "Origin: http://" + s.addr
			s.want(200, "GET", "/ops/locks/ui/app.js", "", noToken, origin)
			s.want(401, "GET", "/ops/locks/v1/cluster?cached", "", noToken)
			s.want(200, "GET", "/ops/locks/v1/cluster?cached", "")
			s.want(200, "GET", "/ops/locks/v1/locks/a%2Fb", "")
			// Middleware may add the token to the requests of a browser, which other sites can cause.
			s.want(403, "POST", "/ops/locks/v1/locks/x/acquire", `{}`, "Origin: http://example.com")
		})
	}
}
