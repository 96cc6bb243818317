package ui

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func TestAllFilesAndReferencesAreServed(t *testing.T) {
	files, err := fs.Glob(assets, "assets/*")
	if err != nil {
		t.Fatal(err)
	}
	paths := []string{"/ui", "/ui/"}
	for _, file := range files {
		if name := strings.TrimPrefix(file, "assets"); name != "/index.html" { // The index is served at /ui.
			paths = append(paths, "/ui"+name)
		}
	}
	served := make(map[string]string)
	for _, path := range paths {
		answer := httptest.NewRecorder()
		Handler().ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		if path == "/ui/" {
			if answer.Code != http.StatusPermanentRedirect || answer.Header().Get("Location") != "../ui" {
				t.Errorf("%s: %d to %q", path, answer.Code, answer.Header().Get("Location"))
			}
			continue
		}
		if answer.Code != http.StatusOK || answer.Body.Len() == 0 || answer.Header().Get("Content-Type") == "" {
			t.Errorf("%s: %d, %d bytes, %v", path, answer.Code, answer.Body.Len(), answer.Header())
		}
		served[path] = answer.Body.String()
	}
	for _, m := range regexp.MustCompile(`(?:href|src)="([^"#][^"]*)"`).FindAllStringSubmatch(served["/ui"], -1) {
		if !Serves("/" + m[1]) {
			t.Errorf("the page wants %q, which is not served", m[1])
		}
	}
	for path, body := range served {
		for _, m := range regexp.MustCompile(`from "\./([^"]+)"`).FindAllStringSubmatch(body, -1) {
			if !Serves("/ui/" + m[1]) {
				t.Errorf("%s imports %q, which is not served", path, m[1])
			}
		}
	}
}

// The files use no construct that could turn an untrusted name into markup or code, and they load
// nothing from other hosts.
func TestFilesUseNoUnsafeConstructs(t *testing.T) {
	wrong := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write|DOMParser|\beval\(|new Function|javascript:|` +
		`\sstyle=|\son[a-z]+=|<style|localStorage|document\.cookie|@import|url\(|` +
		`\bDate\b(?:[^.]|\.now)`) // The browser's wall clock may be wrong. Date.parse does not read it.
	address := regexp.MustCompile(`(?:https?:)?//[a-z0-9.-]+\.[a-z]+`)
	files, err := fs.Glob(assets, "assets/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		body, err := assets.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if m := wrong.FindString(string(body)); m != "" {
			t.Errorf("%s has %q", name, m)
		}
		for _, m := range address.FindAllString(string(body), -1) {
			if !strings.HasPrefix(m, "http://www.w3.org") { // This is the SVG namespace, which is never fetched.
				t.Errorf("%s names the address %q", name, m)
			}
		}
	}
}
