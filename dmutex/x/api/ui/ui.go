package ui

import (
	"embed"
	"io/fs"
	"net/http"
	"path"
	"strings"
)

// Path is the URL path of the page. The other files are below this path.
const Path = "/ui"

// policy is the Content-Security-Policy. It lets the page run only its own files and contact only
// its own agent. Even if the page had a bug, a hostile lock name or label could not run as code.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

//go:embed assets
var assets embed.FS

// Handler serves the files of the page. It responds with 404 unless [Serves] accepts the path.
func Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == Path+"/" { // The relative links of the page would not work at this path.
			w.Header().Set("Location", "../ui")
			w.WriteHeader(http.StatusPermanentRedirect)
			return
		}
		name := "index.html"
		if r.URL.Path != Path {
			name = path.Base(r.URL.Path)
		}
		body, err := assets.ReadFile("assets/" + name)
		if err != nil || !Serves(r.URL.Path) {
			http.NotFound(w, r)
			return
		}
		header := w.Header()
		header.Set("Content-Type", contentType(r.URL.Path))
		header.Set("Content-Security-Policy", policy)
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cache-Control", "no-cache")
		header.Set("Cross-Origin-Opener-Policy", "same-origin")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		_, _ = w.Write(body) // An error means that the client has gone.
	})
}

// Redirect sends a request for the root of the API to the page. The target is relative, because the
// API may be mounted below a prefix.
func Redirect(w http.ResponseWriter, r *http.Request) {
	target := "." + Path
	if root, _, _ := strings.Cut(r.RequestURI, "?"); root != "" && !strings.HasSuffix(root, "/") {
		target = "./" + path.Base(root) + Path
	}
	w.Header().Set("Location", target)
	w.WriteHeader(http.StatusFound)
}

// Serves reports whether a URL path names a file of the page. It does not clean the path.
func Serves(urlPath string) bool { return contentType(urlPath) != "" }

// AllowsBrowserRequest reports whether a request that a web page has caused is one of two harmless
// kinds. The first is the status page loading its own files. The second is a user following a link
// to the page from any site, because that site can neither read nor frame the response.
func AllowsBrowserRequest(r *http.Request) bool {
	if r.Method != http.MethodGet || !Serves(r.URL.Path) {
		return false
	}
	if origins := r.Header.Values("Origin"); len(origins) > 0 {
		own := origins[0] == "http://"+r.Host || origins[0] == "https://"+r.Host // A proxy may terminate TLS.
		site := r.Header.Get("Sec-Fetch-Site")
		sameOrigin := site == "same-origin" || site == ""
		return len(origins) == 1 && own && sameOrigin
	}
	return r.URL.Path == Path && r.Header.Get("Sec-Fetch-Mode") == "navigate" &&
		r.Header.Get("Sec-Fetch-Dest") == "document"
}

// contentType returns the media type of the file at a path, or "" if there is no such file.
func contentType(urlPath string) string {
	if urlPath == Path || urlPath == Path+"/" {
		return "text/html; charset=utf-8"
	}
	name, isBelow := strings.CutPrefix(urlPath, Path+"/")
	if !isBelow {
		return ""
	}
	if _, err := fs.Stat(assets, "assets/"+name); err != nil {
		return ""
	}
	return map[string]string{
		".js":  "text/javascript; charset=utf-8",
		".css": "text/css; charset=utf-8",
		".svg": "image/svg+xml",
	}[path.Ext(name)]
}
