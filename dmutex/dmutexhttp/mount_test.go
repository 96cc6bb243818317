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
func (api *embeddedAPI) proxy() {
	backend := &url.URL{Scheme: "http", Host: api.addr}
	api.addr = api.mount(8080, &http.Server{Handler: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backend) }, Transport: api.client.Transport,
	}})
	api.client = &http.Client{Transport: &http.Transport{DialContext: api.dial}}
	api.t.Cleanup(api.client.CloseIdleConnections)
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
				withAPI(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, api *embeddedAPI) {
					protocols := new(http.Protocols)
					protocols.SetHTTP1(via != "HTTP2")
					protocols.SetUnencryptedHTTP2(via == "HTTP2")
					api.client.Transport.(*http.Transport).Protocols = protocols
					mux := http.NewServeMux()
					mux.Handle("/", wrap(api.handler))
					api.addr = api.mount(80, &http.Server{Handler: mux, Protocols: protocols, ReadTimeout: time.Second, WriteTimeout: time.Second})
					if via == "a proxy" {
						api.proxy()
					}
					checkPolls(api, name == "plain")
				})
			})
		}
	}
}

func checkPolls(api *embeddedAPI, fullTime bool) {
	const lock = "/v1/locks/dns%2F..%2Fa"
	api.want(401, "POST", lock+"/acquire", `{}`, noToken)
	lease := api.want(200, "POST", lock+"/acquire", `{"ttl_ms":60000}`)
	index := api.want(200, "GET", lock+"/holders", "").Index
	for _, poll := range []struct {
		status             int
		method, path, body string
	}{
		{200, "POST", "/watch", lease.with(`,"wait_ms":8000`)},
		{202, "POST", "/acquire", `{"secret":"0123456789abcdef","wait_ms":60000,"poll_ms":8000}`},
		{200, "GET", "/holders?wait_ms=8000&index=" + index, ""},
	} {
		began := time.Now()
		api.want(poll.status, poll.method, lock+poll.path, poll.body)
		if took := time.Since(began); took < 400*time.Millisecond || fullTime && took < 8*time.Second {
			api.t.Errorf("%s has returned after %v", poll.path, took)
		}
	}
	api.want(200, "POST", lock+"/release", `{"secret":"0123456789abcdef"}`)
	api.want(200, "POST", lock+"/release", lease.with(""))
}

func TestPageBelowAPrefix(t *testing.T) {
	for prefix, entries := range map[string][]string{
		"/ops/locks":  {"/ops/locks", "/ops/locks/", "/ops/locks/ui", "/ops/locks/ui/"},
		"/ops/locks/": {"/ops/locks/", "/ops/locks/ui", "/ops/locks/ui/"},
	} {
		withAPI(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, api *embeddedAPI) {
			api.addr = api.mount(80, &http.Server{Handler: http.StripPrefix(prefix, api.handler)})
			api.proxy()
			for _, entry := range entries {
				if page := api.want(200, "GET", entry, "", noToken); !strings.Contains(page.text, `src="ui/app.js"`) {
					t.Errorf("%s leads to %.100s", entry, page.text)
				}
			}
			// A browser sends this header for modules. It differs from the Host that the proxy sends.
			origin := "Origin: http://" + api.addr
			api.want(200, "GET", "/ops/locks/ui/app.js", "", noToken, origin)
			api.want(401, "GET", "/ops/locks/v1/cluster?cached", "", noToken)
			api.want(200, "GET", "/ops/locks/v1/cluster?cached", "")
			api.want(200, "GET", "/ops/locks/v1/locks/a%2Fb", "")
			// Middleware may add the token to the requests of a browser, which other sites can cause.
			api.want(403, "POST", "/ops/locks/v1/locks/x/acquire", `{}`, "Origin: http://example.com")
		})
	}
}
