package server

import (
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/ui"
)

// checkOrigin refuses requests that a web page could make a browser send. A page from another site
// sends an Origin header. A page that points its own host name at this machine (DNS rebinding)
// sends that name as Host, which is accepted only if anyHost returns true. The files of the status
// page are exempt from the Origin check.
func checkOrigin(next http.Handler, anyHost func() bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host == "" && isProbe(r.URL.Path): // HAProxy sends no Host by default, but every browser does.
			next.ServeHTTP(w, r)
		case !loopbackHost(r.Host) && !anyHost():
			writeError(w, status.CodeForbidden.Errorf("this Host is refused; use 127.0.0.1, [::1] or localhost"))
		case ui.AllowsBrowserRequest(r), isMountedPageFile(r):
			next.ServeHTTP(w, r)
		case len(r.Header.Values("Origin")) > 0, crossSite(r.Header.Get("Sec-Fetch-Site")):
			writeError(w, status.CodeForbidden.Errorf("requests from web pages are refused"))
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func crossSite(fetchSite string) bool {
	return fetchSite != "" && fetchSite != "none" && fetchSite != "same-origin"
}

// loopbackHost reports whether the Host header names this machine.
func loopbackHost(host string) bool {
	if name, port, err := net.SplitHostPort(host); err == nil {
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return false
		}
		host = name
	} else {
		host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	}
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
